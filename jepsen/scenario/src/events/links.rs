//! Events on the link between two regions: new endpoints, and a topic recreated while the link is cut.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use meridian_sdk::Reason;
use meridian_sdk::admin::{LinkChange, NewTopic};

use crate::deployment::Deployment;
use crate::health::await_healed;
use crate::operator::{HOME, Operator};
use crate::retry::retry;

/// How long the old endpoints must be idle while the new ones carry the load.
const IDLE_FOR: Duration = Duration::from_millis(500);

impl<D: Deployment> Operator<'_, D> {
    /// Changes the endpoints at which the other region reaches `region`.
    pub(crate) async fn change_endpoints(&mut self, region: usize) -> Result<()> {
        let (deployment, admin) = (self.deployment, self.client(1 - region)?.admin());
        retry("the link to carry traffic", async || {
            let bytes = deployment.route_bytes(region);
            ensure!(bytes.newest > 0, "it has carried nothing");
            Ok(())
        })
        .await?;
        let endpoints = Some(deployment.new_endpoints(region).await?);
        retry("the link to be updated", async || {
            let link = admin.list_links().await?.links.pop().context("there is no link")?;
            let change = LinkChange { endpoints: endpoints.clone(), ..LinkChange::default() };
            Ok(admin.update_link(&link.region, change).await?)
        })
        .await?;
        retry("the traffic to move to the new endpoints", async || {
            let before = deployment.route_bytes(region);
            tokio::time::sleep(IDLE_FOR).await;
            let after = deployment.route_bytes(region);
            ensure!(
                after.older == before.older && after.newest > before.newest,
                "{before:?}, then {after:?}"
            );
            Ok(())
        })
        .await?;
        // The fault comes last: by breaking connections it would move them.
        self.inject_fault(region).await
    }

    pub(crate) async fn recreate_while_cut(&mut self) -> Result<()> {
        let other = 1 - HOME;
        let (partitions, new_partitions) =
            (self.chance.between(1, 3) as u32, self.chance.between(1, 3) as u32);
        let ledger = self.create_topic("recreated", partitions).await?;
        for region in [HOME, other] {
            self.publish(&ledger, region, 40).await?;
        }
        self.verify(&ledger, &[HOME, other]).await?;

        self.deployment.cut_link(true).await;
        self.publish(&ledger, other, 20).await?;
        self.recreate(ledger.topic(), new_partitions).await?;
        ledger.clear();
        // Fewer or more messages than the deleted topic had shipped.
        let count = self.chance.pick(&[10, 60]);
        self.publish(&ledger, HOME, count).await?;
        self.pause(0, 1_500).await;
        self.deployment.cut_link(false).await;

        self.verify(&ledger, &[other, HOME]).await?;
        self.publish(&ledger, other, 10).await?;
        self.close_topic(ledger, vec![HOME, other]).await
    }

    async fn recreate(&mut self, topic: &str, partitions: u32) -> Result<()> {
        let admin = self.client(HOME)?.admin();
        retry("the topic to be deleted", async || match admin.delete_topic(topic).await {
            Err(error) if error.refusal() != Some(Reason::NotFound) => Err(error.into()),
            _ => Ok(()),
        })
        .await?;
        retry("the topic to be created again", async || {
            let created = admin.create_topic(NewTopic::new(topic, partitions)).await;
            // An earlier attempt may have succeeded without an answer.
            ensure!(created.is_ok() || !admin.get_topic(topic).await?.deleting, "{created:?}");
            Ok(())
        })
        .await?;
        // A node that still routes to the deleted topic would refuse the next publish.
        await_healed(self.region(HOME)).await
    }
}
