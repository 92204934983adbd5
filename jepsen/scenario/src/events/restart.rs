//! Full restarts of a region: with a wiped disk, with a rolled-back disk, and with new addresses.

use anyhow::{Context, Result, ensure};
use meridian_workload::Region;

use crate::deployment::Deployment;
use crate::health::{await_healed, status};
use crate::operator::Operator;
use crate::retry::retry;

impl<D: Deployment> Operator<'_, D> {
    /// In half of the runs a second node has missed a new topic, so that only the third still holds its messages.
    pub(crate) async fn wipe_disk(&mut self, region: usize) -> Result<()> {
        let mut running = self.shuffled_nodes(region);
        let wiped = running[0];
        await_healed(self.region(region)).await?;
        if self.chance.percent(50) {
            self.deployment.stop(region, running.pop().context("the region has no nodes")?).await?;
        }
        let late = self.create_topic("before-wipe", 1).await?;
        self.publish(&late, region, 30).await?;
        self.stop_nodes(region, &running).await?;
        self.deployment.wipe(region, wiped)?;
        self.start_all(region).await?;
        self.inject_fault(region).await?;
        self.close_topic(late, self.all_regions()).await
    }

    pub(crate) async fn roll_back_disk(&mut self, region: usize) -> Result<()> {
        let nodes = self.shuffled_nodes(region);
        let (deployment, rolled_back) = (self.deployment, nodes[0]);
        self.back_up(region, rolled_back).await?;
        let late = self.create_topic("after-image", 1).await?;
        self.publish(&late, region, 30).await?;
        // Both peers see the node in a state later than its image.
        await_healed(self.region(region)).await?;
        self.pause(1_000, 2_000).await;
        self.stop_nodes(region, &nodes).await?;
        deployment.restore(region, rolled_back)?;
        self.start_all(region).await?;
        retry("the rollback to be noticed", async || {
            ensure!(
                deployment.has_discarded_image(region, rolled_back)?,
                "node {rolled_back} uses its image"
            );
            status(self.region(region), rolled_back).await.map(drop)
        })
        .await?;
        self.inject_fault(region).await?;
        self.close_topic(late, self.all_regions()).await
    }

    pub(crate) async fn change_addresses(&mut self, region: usize) -> Result<()> {
        let nodes = self.shuffled_nodes(region);
        self.stop_nodes(region, &nodes).await?;
        let addresses = self.deployment.change_peer_addresses(region)?;
        self.start_all(region).await?;
        self.inject_fault(region).await?;
        retry("every node to list the new addresses", async || {
            for node in &nodes {
                let members = status(self.region(region), *node).await?.nodes;
                let listed: Vec<String> = members.into_iter().map(|member| member.raft_address).collect();
                ensure!(listed == addresses, "node {node} lists {listed:?}");
            }
            Ok(())
        })
        .await
    }

    /// Takes an image of a node's disk that holds everything acked in its region before the call.
    pub(crate) async fn back_up(&mut self, region: usize, node: u64) -> Result<()> {
        await_healed(self.region(region)).await?;
        // A replica applies an entry once a quorum has it, which can be before its own write ends.
        self.pause(500, 800).await;
        self.deployment.stop(region, node).await?;
        self.deployment.back_up(region, node)?;
        self.deployment.start(region, node).await?;
        await_healed(self.region(region)).await
    }

    pub(crate) fn shuffled_nodes(&mut self, region: usize) -> Vec<u64> {
        let mut nodes = self.region(region).nodes();
        self.chance.shuffle(&mut nodes);
        nodes
    }

    pub(crate) async fn stop_nodes(&mut self, region: usize, nodes: &[u64]) -> Result<()> {
        for node in nodes {
            self.deployment.stop(region, *node).await?;
        }
        Ok(())
    }

    /// Starts the nodes in any order, together or far enough apart for two of them to elect a leader.
    pub(crate) async fn start_all(&mut self, region: usize) -> Result<()> {
        for node in self.shuffled_nodes(region) {
            let gap_ms_max = self.chance.pick(&[0, 200, 3_000]);
            self.pause(0, gap_ms_max).await;
            self.deployment.start(region, node).await?;
        }
        Ok(())
    }
}
