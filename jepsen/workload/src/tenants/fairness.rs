//! The scenario of TEN-2: two tenants of different weights flood a node, beside a light one.

use std::time::Duration;

use anyhow::{Context, Result};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use meridian_history::{Done, Load, Offer, Pending, Quota};
use tokio::time::sleep;

use super::publish::Publisher;
use super::{Account, Tenants, while_running};
use crate::region::Region;

/// The unanswered batches of a stream. A flood keeps about eight times the fair queue's smallest window waiting.
const WINDOW: usize = 1_000;
/// The pace of the light tenant.
const LIGHT_PAUSE: Duration = Duration::from_millis(20);
/// How long the light tenant publishes before it is measured, and how long it is measured alone.
const WARM_UP: Duration = Duration::from_secs(1);
const BASELINE: Duration = Duration::from_secs(3);
/// How long it goes on after the flood, so that its last batches get their acks.
const COOL_DOWN: Duration = Duration::from_secs(2);

/// A tenant with one partition and its own connection to the shared node.
struct Neighbour<R> {
    account: Account,
    topic: String,
    region: R,
    node: u64,
}

impl<R: Region> Tenants<R> {
    /// Creates the tenants, drains all nodes but one, measures the light tenant alone, and then floods for `lasting`.
    ///
    /// # Errors
    /// If a step of the operator does not succeed within a minute.
    pub async fn fairness(&self, lasting: Duration) -> Result<()> {
        let [heavy, plain, light] = self.prepare_neighbours().boxed_local().await?;
        let flood = async {
            let offers = [&heavy, &plain].map(|tenant| self.offer(tenant, Load::Backlog));
            sleep(lasting).await;
            offers.into_iter().for_each(|offer| offer.ok(Done {}));
        };
        // The tenant of lower weight has more streams, so serving in order of arrival reverses the shares.
        let floods = [&heavy, &plain, &plain, &plain].map(|tenant| self.load(tenant, Duration::ZERO)).into();
        let script = async {
            sleep(WARM_UP).await;
            let offer = self.offer(&light, Load::Light);
            sleep(BASELINE).await;
            while_running(floods, flood.boxed_local()).await;
            sleep(COOL_DOWN).await;
            offer.ok(Done {});
        };
        while_running(vec![self.load(&light, LIGHT_PAUSE)], script.boxed_local()).await;
        Ok(())
    }

    async fn prepare_neighbours(&self) -> Result<[Neighbour<R>; 3]> {
        let nodes = (self.connect)().nodes();
        let (&node, others) = nodes.split_first().context("the region has no nodes")?;
        let heavy = self.create_neighbour("heavy", 3, node).await?;
        let plain = self.create_neighbour("plain", 1, node).await?;
        let light = self.create_neighbour("light", 1, node).await?;
        for other in others {
            self.set_drained(*other, true).await?;
        }
        for tenant in [&heavy, &plain, &light] {
            self.await_leaders(&tenant.topic, "to move to one node", |leaders| leaders == [node]).await?;
        }
        Ok([heavy, plain, light])
    }

    async fn create_neighbour(&self, tenant: &'static str, weight: u64, node: u64) -> Result<Neighbour<R>> {
        let (account, topic) = (self.create_account(tenant, "admin").await?, format!("{tenant}/main/events"));
        self.set_quota(tenant, Quota::Weight(weight)).await?;
        self.create_topic(&topic, 1).await?;
        Ok(Neighbour { account, topic, region: (self.connect)(), node })
    }

    fn load<'a>(&'a self, tenant: &'a Neighbour<R>, pause: Duration) -> LocalBoxFuture<'a, ()> {
        let Neighbour { account, topic, region, node } = tenant;
        let publisher = Publisher { account, node: *node, topic, partitions: 0..1, pause };
        self.publish_by_stream(region, publisher, WINDOW).boxed_local()
    }

    fn offer(&self, tenant: &Neighbour<R>, load: Load) -> Pending<Offer> {
        let node = Some(tenant.region.name(tenant.node));
        self.invoke(Offer { tenant: tenant.account.tenant.into(), load, node, ended: None })
    }
}
