//! A region loses all its disks and is restored from the backup of one, while the other region goes on.

use std::time::Duration;

use anyhow::{Result, bail};
use meridian_workload::wait;

use crate::deployment::Deployment;
use crate::health::await_healed;
use crate::ledger::read;
use crate::operator::{HOME, Operator};
use crate::retry::retry;

/// How many topics a restored home creates at most before one must reach the other region.
const NEW_TOPICS_MAX: u64 = 15;
/// How long it waits for each.
const APPEARS_MAX: Duration = Duration::from_secs(2);

/// When the link is cut. From then until the restore, nothing is shipped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cut {
    BeforeBackup,
    AfterBackup,
    Never,
}

impl<D: Deployment> Operator<'_, D> {
    pub(crate) async fn restore_region(&mut self, region: usize) -> Result<()> {
        let (deployment, other) = (self.deployment, 1 - region);
        let nodes = self.shuffled_nodes(region);
        let cut = self.chance.pick(&[Cut::BeforeBackup, Cut::AfterBackup, Cut::AfterBackup, Cut::Never]);
        deployment.cut_link(cut == Cut::BeforeBackup).await;
        self.await_load(10).await?;
        let backed_up = self.load.acked();
        self.back_up(region, nodes[0]).await?;

        // A topic that the backup does not know, with messages of the surviving region.
        let mut late = None;
        if cut != Cut::BeforeBackup {
            let ledger = late.insert(self.create_topic("after-backup", 1).await?);
            self.publish(ledger, other, 30).await?;
        }
        deployment.cut_link(cut != Cut::Never).await;
        self.await_load(10).await?;

        // A producer does not outlive the log that held its sequence numbers.
        self.stop_load(region).await?;
        let (client, load) = (self.client(other)?, self.load.clone());
        let shipped = retry("the shipped messages", async || read(&client, load.topic(), None).await).await?;
        load.excuse(region, backed_up, other, &shipped);

        self.stop_nodes(region, &nodes).await?;
        nodes.iter().try_for_each(|node| deployment.wipe(region, *node))?;
        deployment.restore(region, nodes[0])?;
        deployment.recover_alone(region, nodes[0])?;
        deployment.cut_link(false).await;
        if self.chance.percent(50) {
            self.start_all(region).await?;
        } else {
            self.start_recovered_first(region, &nodes).await?;
        }
        self.start_load(region).await?;
        let target = self.chance.pick(&[region, other]);
        self.inject_fault(target).await?;
        await_healed(self.region(region)).await?;

        self.create_topics_until_shared().await?;
        // A topic that a restored home has forgotten stays in the other region, as an orphan.
        let holders = if region == HOME { vec![other] } else { self.all_regions() };
        match late {
            Some(late) => self.close_topic(late, holders).await,
            None => Ok(()),
        }
    }

    /// Starts the recovered node, and the lost ones only after a topic was created, with replicas on their lost disks.
    async fn start_recovered_first(&mut self, region: usize, nodes: &[u64]) -> Result<()> {
        self.deployment.start(region, nodes[0]).await?;
        let created = self.create_in_home("while-alone", 1).await?;
        self.await_partitions(created.topic(), region, 1).await?;
        self.pause(200, 2_000).await;
        for node in &nodes[1..] {
            self.deployment.start(region, *node).await?;
        }
        Ok(())
    }

    /// Everyday work in the home, until the other region is seen to follow it again.
    async fn create_topics_until_shared(&mut self) -> Result<()> {
        let follower = self.client(1 - HOME)?.admin();
        for _ in 0..NEW_TOPICS_MAX {
            let created = self.create_in_home("after-restore", 1).await?;
            let appeared = async || follower.get_topic(created.topic()).await.ok();
            if wait::until("the topic to appear", APPEARS_MAX, appeared).await.is_ok() {
                return Ok(());
            }
        }
        bail!(
            "none of {NEW_TOPICS_MAX} topics created in the home after the restore reached the other region"
        )
    }
}
