//! Administers home regions, which own the replicated metadata of tenants.

use futures::FutureExt;
use meridian_model::Region;
use meridian_proto::admin as wire;

use super::geo_types::region;
use super::{Admin, paged};
use crate::Error;

/// A tenant's home, as the answering region knows it. Only the home can change the tenant's replicated namespaces and
/// topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HomeInfo {
    /// The tenant.
    pub tenant: String,
    /// The home region.
    pub home: Region,
    /// Increases each time the tenant gets a new home.
    pub epoch: u64,
    /// The home's control index up to which the answering region knows its changes.
    pub version: u64,
    /// The target of a handover in progress. Replicated metadata cannot change until that region has caught up.
    pub heir: Option<Region>,
    /// Descriptions of the home's settings that cannot be applied in the answering region.
    pub misfits: Vec<String>,
    /// Topics of the answering region that the home does not list, as after a promotion or a restore.
    pub orphaned_topics: Vec<String>,
}

/// The tenant homes that a region knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Homes {
    /// The answering region, or `None` if the cluster has no region name.
    pub here: Option<Region>,
    /// The homes of the tenants that replicate a namespace, ordered by tenant.
    pub homes: Vec<HomeInfo>,
}

impl HomeInfo {
    fn from_wire(home: wire::TenantHome) -> Result<Self, Error> {
        let heir = Some(home.heir.as_str()).filter(|name| !name.is_empty());
        Ok(Self {
            tenant: home.tenant,
            home: region(&home.home)?,
            epoch: home.epoch,
            version: home.version,
            heir: heir.map(region).transpose()?,
            misfits: home.misfits,
            orphaned_topics: home.orphaned_topics,
        })
    }

    fn present(home: Option<wire::TenantHome>) -> Result<Self, Error> {
        home.ok_or_else(|| Error::internal("the response lacks the tenant's home")).and_then(Self::from_wire)
    }
}

impl Admin {
    /// Lists each tenant's home, as this region knows it.
    pub async fn list_homes(&self) -> Result<Homes, Error> {
        let response = self.geo_call("list homes", (), |client, ()| paged::homes(client).boxed());
        let response = response.await?;
        let here = Some(response.region.as_str()).filter(|name| !name.is_empty());
        let homes = response.homes.into_iter().map(HomeInfo::from_wire).collect::<Result<_, _>>()?;
        Ok(Homes { here: here.map(region).transpose()?, homes })
    }

    /// Hands a tenant's home over to region `to`, which takes over once it has caught up. Call it in the current home.
    pub async fn move_home(&self, tenant: &str, to: &Region) -> Result<HomeInfo, Error> {
        let what = format!("move the home of tenant {tenant} to region {to}");
        let (tenant, to_region, request_id) = (tenant.into(), to.to_string(), self.request_id());
        let request = wire::MoveHomeRequest { tenant, to_region, request_id };
        let response = self.geo_call(&what, request, |mut client, request| {
            async move { client.move_home(request).await }.boxed()
        });
        HomeInfo::present(response.await?.home)
    }

    /// Makes this region the tenant's home without the current home's cooperation. Use it when that region is lost.
    pub async fn promote_home(&self, tenant: &str) -> Result<HomeInfo, Error> {
        let what = format!("promote the home of tenant {tenant}");
        let request = wire::PromoteHomeRequest { tenant: tenant.into(), request_id: self.request_id() };
        let response = self.geo_call(&what, request, |mut client, request| {
            async move { client.promote_home(request).await }.boxed()
        });
        HomeInfo::present(response.await?.home)
    }

    /// Resolves an orphaned topic. With `adopt` it is offered to the home; otherwise it is deleted with its messages.
    /// Returns the control index at which this took effect.
    pub async fn settle_orphaned_topic(&self, topic: &str, adopt: bool) -> Result<u64, Error> {
        let what = format!("resolve orphaned topic {topic}");
        let (topic, request_id) = (topic.into(), self.request_id());
        let request = wire::SettleOrphanedTopicRequest { topic, adopt, request_id };
        let response = self.geo_call(&what, request, |mut client, request| {
            async move { client.settle_orphaned_topic(request).await }.boxed()
        });
        Ok(response.await?.control_index)
    }
}
