//! Administers geo-replication: links, routes and the regions of namespaces.

use futures::FutureExt;
use futures::future::BoxFuture;
use meridian_model::{Region, RegionSet, limits};
use meridian_proto::admin as wire;
use meridian_proto::admin::geo_admin_service_client::GeoAdminServiceClient;
use tonic::{Response, Status};

use super::Admin;
use super::geo_types::{
    LinkChange, LinkInfo, LinkToken, Links, NamespaceRegionsInfo, NewLink, RouteShape, RoutesInfo,
    accepted_to_wire, allowed_to_wire, begin_to_wire, names,
};
use crate::Error;
use crate::node_channel::NodeChannel;

pub(super) type Client = GeoAdminServiceClient<NodeChannel>;

impl Admin {
    /// Adds a link to another region. Returns `None` if the link was removed again concurrently.
    pub async fn add_link(&self, new: NewLink) -> Result<Option<LinkInfo>, Error> {
        let what = format!("add the link to region {}", new.region);
        let request = wire::AddLinkRequest {
            region: new.region.to_string(),
            endpoints: new.endpoints,
            token: new.token.map(LinkToken::into_text).unwrap_or_default(),
            accepted_tokens: new.accepted_tokens.into_iter().map(LinkToken::into_text).collect(),
            bytes_per_second: new.bytes_per_second,
            paused: new.paused,
            ship_from: Some(begin_to_wire(new.begin)),
            request_id: self.request_id(),
        };
        let response = self.geo_call(&what, request, |mut client, request| {
            async move { client.add_link(request).await }.boxed()
        });
        LinkInfo::changed(response.await?.link)
    }

    /// Lists the region's links, without their tokens.
    pub async fn list_links(&self) -> Result<Links, Error> {
        let request = wire::ListLinksRequest {};
        let response = self.geo_call("list links", request, |mut client, request| {
            async move { client.list_links(request).await }.boxed()
        });
        Links::from_wire(response.await?)
    }

    /// Updates a link. Returns `None` if the link was removed concurrently.
    pub async fn update_link(&self, region: &Region, change: LinkChange) -> Result<Option<LinkInfo>, Error> {
        let what = format!("update the link to region {region}");
        let request = wire::UpdateLinkRequest {
            region: region.to_string(),
            endpoints: change.endpoints.unwrap_or_default(),
            token: change.token.map(LinkToken::into_text),
            accepted_tokens: change.accepted_tokens.map(accepted_to_wire),
            bytes_per_second: change.bytes_per_second.map(|bytes| bytes.unwrap_or(0)),
            paused: change.paused,
            etag: change.etag.unwrap_or_default(),
            request_id: self.request_id(),
        };
        let response = self.geo_call(&what, request, |mut client, request| {
            async move { client.update_link(request).await }.boxed()
        });
        LinkInfo::changed(response.await?.link)
    }

    /// Removes a link that no namespace needs. Returns the control index at which it took effect.
    pub async fn remove_link(&self, region: &Region, etag: Option<&str>) -> Result<u64, Error> {
        let what = format!("remove the link to region {region}");
        let request = wire::RemoveLinkRequest {
            region: region.to_string(),
            etag: etag.unwrap_or_default().into(),
            request_id: self.request_id(),
        };
        let response = self.geo_call(&what, request, |mut client, request| {
            async move { client.remove_link(request).await }.boxed()
        });
        Ok(response.await?.control_index)
    }

    /// Sets the replication routes. `epoch` must be higher than the current one.
    pub async fn set_routes(&self, shape: &RouteShape, epoch: u64) -> Result<RoutesInfo, Error> {
        let (shape, request_id) = (Some(shape.to_wire()), self.request_id());
        let request = wire::SetRoutesRequest { epoch, shape, request_id };
        let response = self.geo_call("set routes", request, |mut client, request| {
            async move { client.set_routes(request).await }.boxed()
        });
        let response = response.await?;
        RoutesInfo::from_wire(response.epoch, false, response.legs)
    }

    /// Returns the replication routes.
    pub async fn get_routes(&self) -> Result<RoutesInfo, Error> {
        let request = wire::GetRoutesRequest {};
        let response = self.geo_call("get routes", request, |mut client, request| {
            async move { client.get_routes(request).await }.boxed()
        });
        let response = response.await?;
        RoutesInfo::from_wire(response.epoch, response.full_mesh, response.legs)
    }

    /// Sets the regions that a namespace replicates to, which must include the local one. `allowed` sets the residency
    /// rule; `None` leaves it unchanged.
    ///
    /// Returns the new settings, and the number of partitions with a replica on the answering node that have not
    /// applied them yet.
    pub async fn set_namespace_regions(
        &self,
        tenant: &str,
        namespace: &str,
        regions: &[Region],
        allowed: Option<&RegionSet>,
        etag: Option<&str>,
    ) -> Result<(NamespaceRegionsInfo, u32), Error> {
        let what = format!("set the regions of namespace {tenant}/{namespace}");
        let request = wire::SetNamespaceRegionsRequest {
            tenant: tenant.into(),
            namespace: namespace.into(),
            regions: names(regions),
            allowed: allowed.map(allowed_to_wire),
            etag: etag.unwrap_or_default().into(),
            request_id: self.request_id(),
        };
        let response = self.geo_call(&what, request, |mut client, request| {
            async move { client.set_namespace_regions(request).await }.boxed()
        });
        let response = response.await?;
        Ok((NamespaceRegionsInfo::from_wire(response.regions)?, response.pending_partitions))
    }

    /// Returns the regions that a namespace replicates to, and its residency rule.
    pub async fn get_namespace_regions(
        &self,
        tenant: &str,
        namespace: &str,
    ) -> Result<NamespaceRegionsInfo, Error> {
        let what = format!("get the regions of namespace {tenant}/{namespace}");
        let request = wire::GetNamespaceRegionsRequest { tenant: tenant.into(), namespace: namespace.into() };
        let response = self.geo_call(&what, request, |mut client, request| {
            async move { client.get_namespace_regions(request).await }.boxed()
        });
        NamespaceRegionsInfo::from_wire(response.await?.regions)
    }

    /// Makes a query, or a change with a request id, on the geo admin service.
    pub(super) async fn geo_call<R: Clone, T>(
        &self,
        what: &str,
        request: R,
        call: impl Fn(Client, R) -> BoxFuture<'static, Result<Response<T>, Status>>,
    ) -> Result<T, Error> {
        self.shared.change(what, |channel| call(service(channel), request.clone())).await
    }
}

pub(super) fn service(channel: NodeChannel) -> Client {
    GeoAdminServiceClient::new(channel).max_decoding_message_size(limits::RPC_BYTES_MAX)
}
