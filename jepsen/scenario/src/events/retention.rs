//! Retention changed during publishing: it must remove something, and nothing that the settings keep.

use anyhow::{Context, Result, ensure};
use meridian_sdk::{Client, NodeId, Retention, Start};
use meridian_workload::Region;

use crate::deployment::Deployment;
use crate::ledger::Ledger;
use crate::operator::{HOME, Operator};
use crate::publisher::Sender;
use crate::retry::retry;

const LARGE_MESSAGE_BYTES: u64 = 1_000_000;
const LARGE_MESSAGES: u64 = 162;
/// Large messages that each step gives up: a segment, so that each step removes one.
const STEP_MESSAGES: u64 = 9;

impl<D: Deployment> Operator<'_, D> {
    pub(crate) async fn retain_by_size(&mut self) -> Result<()> {
        let (ledger, client) = (self.create_topic("sized", 1).await?, self.client(HOME)?);
        let mut sender = Sender::open(&ledger, &client, HOME).await?;
        // With no other writes, table files hold only this partition's rows, and retention can delete them whole.
        self.stop_load(HOME).await?;
        for _ in 0..LARGE_MESSAGES {
            sender.send(1, LARGE_MESSAGE_BYTES as usize).await?;
        }
        self.start_load(HOME).await?;
        self.during_fault(HOME, async |operator| operator.lower_retention(ledger, sender).await).await
    }

    async fn lower_retention(&mut self, ledger: Ledger, mut sender: Sender) -> Result<()> {
        let (topic, client) = (ledger.topic(), self.client(HOME)?);
        let mut start = 0;
        for step in 1..LARGE_MESSAGES / STEP_MESSAGES {
            let kept = (LARGE_MESSAGES - step * STEP_MESSAGES) * LARGE_MESSAGE_BYTES;
            set_retention(&client, topic, Retention { bytes: Some(kept), age_ms: None }).await?;
            sender.send(1, 0).await?;
            start = await_trim(&client, topic, start).await?;
            let log = retry("the log's bounds", async || Ok(client.get_log(topic, 0, true).await?)).await?;
            ensure!(log.bytes >= kept, "retention of {kept} bytes left {}", log.bytes);
            for node in self.region(HOME).nodes() {
                retry(&format!("the oldest message on node {node}"), async || {
                    let reader = client.reader(topic).replica(NodeId(node)).start(Start::Offset(log.start));
                    Ok(reader.clamp(true).limit(1).open().await?.next().await.context("there is none")??)
                })
                .await?;
            }
        }
        set_retention(&client, topic, Retention::default()).await?;
        ledger.trim(await_trim(&client, topic, 0).await?);
        self.close_topic(ledger, vec![HOME]).await
    }

    pub(crate) async fn change_retention_by_age(&mut self) -> Result<()> {
        let (ledger, client) = (self.create_topic("aged", 1).await?, self.client(HOME)?);
        let topic = ledger.topic();
        let mut publisher = self.start_publisher(&ledger, HOME).await?;
        publisher.await_acks(10).await?;
        set_retention(&client, topic, Retention { age_ms: Some(500), bytes: None }).await?;
        // The open segment is removed only once its newest message is too old.
        publisher.stop().await?;
        await_trim(&client, topic, 0).await?;

        let publisher = self.start_publisher(&ledger, HOME).await?;
        set_retention(&client, topic, Retention::default()).await?;
        publisher.stop().await?;
        let lifted = ledger.acked();
        self.publish(&ledger, HOME, 20).await?;
        let first_kept = ledger.since(lifted).first().context("nothing was acked")?.offset;
        // Long enough for the earlier setting to remove these messages, if it still applied.
        self.pause(1_600, 2_000).await;
        let start = await_trim(&client, topic, 0).await?;
        ensure!(
            start <= first_kept,
            "the log starts at {start}, but retention was lifted before {first_kept}"
        );
        ledger.trim(start);
        self.close_topic(ledger, vec![HOME]).await
    }
}

/// Returns once the setting is in force in the partition.
async fn set_retention(client: &Client, topic: &str, retention: Retention) -> Result<()> {
    retry("the retention to change", async || {
        let changed = client.admin().update_topic(topic, retention, None).await?;
        ensure!(changed.pending_partitions.is_empty(), "the partition does not follow yet");
        Ok(())
    })
    .await
}

/// Waits until the log starts above `start`, and returns where.
async fn await_trim(client: &Client, topic: &str, start: u64) -> Result<u64> {
    retry("retention to remove messages", async || {
        let now = client.get_log(topic, 0, true).await?.start.0;
        ensure!(now > start, "the log still starts at {now}");
        Ok(now)
    })
    .await
}
