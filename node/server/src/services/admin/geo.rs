//! `GeoAdminService`: manages links, routes, home regions and the regions of namespaces.

mod audit;
mod homes;
mod links;
mod namespaces;
mod routes;
mod status;

use meridian_access::Caller;
use meridian_geo_replicator::{ActiveLinks, Auditor};
use meridian_model::{Region, RegionSet, limits};
use meridian_proto::admin as pb;
use meridian_proto::admin::geo_admin_service_server::GeoAdminService;
use meridian_proto::v1::Failure;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

use super::{Admin, paging};

/// Handles `GeoAdminService`.
#[derive(Clone)]
pub(crate) struct GeoAdmin {
    pub(crate) admin: Admin,
    pub(crate) links: watch::Receiver<Option<ActiveLinks>>,
    pub(crate) auditor: Auditor,
}

fn region(field: &str, name: &str) -> Result<Region, Failure> {
    Region::parse(name).ok_or_else(|| Failure::invalid(field, meridian_model::region::NotARegion))
}

/// Parses at most [`limits::REGIONS_MAX`] region names.
fn regions(field: &str, names: &[String]) -> Result<Vec<Region>, Failure> {
    if names.len() > limits::REGIONS_MAX {
        return Err(Failure::invalid(field, format!("must list at most {} regions", limits::REGIONS_MAX)));
    }
    names.iter().map(|name| region(field, name)).collect()
}

fn region_set(field: &str, names: &[String]) -> Result<RegionSet, Failure> {
    Ok(RegionSet::only(&regions(field, names)?))
}

/// The names in a set, or `None` for all regions.
fn names(set: &RegionSet) -> Option<Vec<String>> {
    match set {
        RegionSet::Everywhere => None,
        RegionSet::Only(named) => Some(named.iter().map(ToString::to_string).collect()),
    }
}

#[tonic::async_trait]
impl GeoAdminService for GeoAdmin {
    async fn add_link(
        &self,
        request: Request<pb::AddLinkRequest>,
    ) -> Result<Response<pb::AddLinkResponse>, Status> {
        Ok(Response::new(self.add(request.into_inner()).await?))
    }

    async fn list_links(
        &self,
        _request: Request<pb::ListLinksRequest>,
    ) -> Result<Response<pb::ListLinksResponse>, Status> {
        Ok(Response::new(self.list().await?))
    }

    async fn update_link(
        &self,
        request: Request<pb::UpdateLinkRequest>,
    ) -> Result<Response<pb::UpdateLinkResponse>, Status> {
        Ok(Response::new(self.update(request.into_inner()).await?))
    }

    async fn remove_link(
        &self,
        request: Request<pb::RemoveLinkRequest>,
    ) -> Result<Response<pb::RemoveLinkResponse>, Status> {
        Ok(Response::new(self.remove(request.into_inner()).await?))
    }

    async fn set_region_lost(
        &self,
        request: Request<pb::SetRegionLostRequest>,
    ) -> Result<Response<pb::SetRegionLostResponse>, Status> {
        Ok(Response::new(self.set_lost(request.into_inner()).await?))
    }

    async fn set_routes(
        &self,
        request: Request<pb::SetRoutesRequest>,
    ) -> Result<Response<pb::SetRoutesResponse>, Status> {
        Ok(Response::new(self.route(request.into_inner()).await?))
    }

    async fn get_routes(
        &self,
        _request: Request<pb::GetRoutesRequest>,
    ) -> Result<Response<pb::GetRoutesResponse>, Status> {
        Ok(Response::new(self.routes().await?))
    }

    async fn set_namespace_regions(
        &self,
        request: Request<pb::SetNamespaceRegionsRequest>,
    ) -> Result<Response<pb::SetNamespaceRegionsResponse>, Status> {
        Ok(Response::new(self.replicate(request.into_inner()).await?))
    }

    async fn get_namespace_regions(
        &self,
        request: Request<pb::GetNamespaceRegionsRequest>,
    ) -> Result<Response<pb::GetNamespaceRegionsResponse>, Status> {
        Ok(Response::new(self.replicated(request.into_inner()).await?))
    }

    async fn get_geo_status(
        &self,
        request: Request<pb::GetGeoStatusRequest>,
    ) -> Result<Response<pb::GetGeoStatusResponse>, Status> {
        Ok(Response::new(paging::geo_status(self.status(), &request.get_ref().page_token)))
    }

    async fn list_homes(
        &self,
        request: Request<pb::ListHomesRequest>,
    ) -> Result<Response<pb::ListHomesResponse>, Status> {
        let caller = Caller::of(&request);
        Ok(Response::new(paging::homes(self.homes(&caller).await?, &request.get_ref().page_token)))
    }

    async fn move_home(
        &self,
        request: Request<pb::MoveHomeRequest>,
    ) -> Result<Response<pb::MoveHomeResponse>, Status> {
        Ok(Response::new(self.transfer_home(request.into_inner()).await?))
    }

    async fn promote_home(
        &self,
        request: Request<pb::PromoteHomeRequest>,
    ) -> Result<Response<pb::PromoteHomeResponse>, Status> {
        Ok(Response::new(self.promote(request.into_inner()).await?))
    }

    async fn settle_orphaned_topic(
        &self,
        request: Request<pb::SettleOrphanedTopicRequest>,
    ) -> Result<Response<pb::SettleOrphanedTopicResponse>, Status> {
        Ok(Response::new(self.settle(request.into_inner()).await?))
    }

    async fn compare_logs(
        &self,
        request: Request<pb::CompareLogsRequest>,
    ) -> Result<Response<pb::CompareLogsResponse>, Status> {
        Ok(Response::new(self.compare(request.into_inner()).await?))
    }

    async fn scrub_log(
        &self,
        request: Request<pb::ScrubLogRequest>,
    ) -> Result<Response<pb::ScrubLogResponse>, Status> {
        Ok(Response::new(self.scrub(request.into_inner()).await?))
    }
}
