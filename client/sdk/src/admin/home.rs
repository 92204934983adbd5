//! Which region decides what tenants share.

use futures::FutureExt;
use meridian_model::Region;
use meridian_proto::admin as wire;

use super::geo_types::region;
use super::{Admin, paged};
use crate::Error;

/// Which region decides what a tenant shares with others, and how much of it is known where it was asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HomeInfo {
    /// The tenant.
    pub tenant: String,
    /// The region that decides.
    pub home: Region,
    /// Counts the homes that the tenant had.
    pub epoch: u64,
    /// What of the home's changes is known, by its control index.
    pub version: u64,
    /// To whom the home hands over. Until that one has everything, nobody changes what is shared.
    pub heir: Option<Region>,
    /// What the home says and does not fit there, in words.
    pub misfits: Vec<String>,
    /// Topics that were created there while another region became the home.
    pub orphaned_topics: Vec<String>,
}

/// The homes that a region knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Homes {
    /// The region that answered. `None`: a cluster in no region.
    pub here: Option<Region>,
    /// Of the tenants that share something, by name.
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
        home.ok_or_else(|| Error::nonsense("the answer names no home")).and_then(Self::from_wire)
    }
}

impl Admin {
    /// Which region decides what each tenant shares, as the region that is asked knows it.
    pub async fn list_homes(&self) -> Result<Homes, Error> {
        let response = self.of_regions("list homes", (), |client, ()| paged::homes(client).boxed());
        let response = response.await?;
        let here = Some(response.region.as_str()).filter(|name| !name.is_empty());
        let homes = response.homes.into_iter().map(HomeInfo::from_wire).collect::<Result<_, _>>()?;
        Ok(Homes { here: here.map(region).transpose()?, homes })
    }

    /// Hands what a tenant shares over to another region, which begins once it has everything. Asked of the present home.
    pub async fn move_home(&self, tenant: &str, to: &Region) -> Result<HomeInfo, Error> {
        let (tenant, to_region, request_id) = (tenant.into(), to.to_string(), self.request_id());
        let request = wire::MoveHomeRequest { tenant, to_region, request_id };
        let response = self.of_regions("move a home", request, |mut client, request| {
            async move { client.move_home(request).await }.boxed()
        });
        HomeInfo::present(response.await?.home)
    }

    /// Makes the region that is asked the home of what a tenant shares, whatever the present home does: for one that is
    /// lost.
    pub async fn promote_home(&self, tenant: &str) -> Result<HomeInfo, Error> {
        let request = wire::PromoteHomeRequest { tenant: tenant.into(), request_id: self.request_id() };
        let response = self.of_regions("promote a home", request, |mut client, request| {
            async move { client.promote_home(request).await }.boxed()
        });
        HomeInfo::present(response.await?.home)
    }

    /// Says what becomes of an orphaned topic: it is offered to the home, or it is deleted with its messages. Returns the
    /// control index at which that took effect.
    pub async fn settle_orphaned_topic(&self, topic: &str, adopt: bool) -> Result<u64, Error> {
        let (topic, request_id) = (topic.into(), self.request_id());
        let request = wire::SettleOrphanedTopicRequest { topic, adopt, request_id };
        let response = self.of_regions("settle an orphaned topic", request, |mut client, request| {
            async move { client.settle_orphaned_topic(request).await }.boxed()
        });
        Ok(response.await?.control_index)
    }
}
