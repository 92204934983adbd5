//! Replicas that lack the first entry behind their purge point, as release d5f08dd could leave them.

use meridian_api::{Origins, ReadOrigin};
use meridian_geo_protocol::SkipReason;
use meridian_geo_protocol::shipper::Piece;
use meridian_machine::command::{SettlePart, SubscriptionCommand};
use meridian_model::subscription::{DeadLetter, Settlement};
use meridian_model::{NodeId, Offset, OffsetRange, letter};
use meridian_sdk::admin::{NewSubscription, TopicInfo};
use meridian_sdk::{Item, Start};
use meridian_storage::keys::{log, meta};
use meridian_storage::{Engine, Family, WriteSet};

use crate::cluster::{NODES, Region};
use crate::ledger::{agreed, replica_holds};
use crate::origins::replicate;
use crate::producer::Sender;
use crate::trimming::{SMALL_SEGMENT_BYTES, propose, small_segments, trim};
use crate::wait::{PATIENCE, until};

/// Messages in a batch, and so in an entry.
const BATCH: u64 = 4;

/// A trimmed topic.
struct Trimmed {
    region: Region,
    topic: TopicInfo,
    sender: Sender,
    /// The index of the first entry that is kept, and the offsets in it.
    index: u64,
    offsets: OffsetRange,
}

impl Trimmed {
    async fn new() -> Self {
        let region = Region::start().await;
        let topic = region.topic("t").await;
        small_segments(&region, &topic).await;
        replicate(&region, &topic).await;
        let sender = Sender::open(&region.address(1), &topic.name.resource(), "").await.expect("opens");
        let mut trimmed = Self { region, topic, sender, index: 0, offsets: OffsetRange::one(Offset(0)) };
        trimmed.publish(30).await;
        let (region, topic) = (&trimmed.region, &trimmed.topic);
        trim(region, topic, 2 * SMALL_SEGMENT_BYTES).await;
        let start = agreed(region, topic).await.start;
        for node in NODES {
            let purged = async || Some(region.group(node, topic)?.positions().2).filter(|index| *index > 0);
            trimmed.index = until("the replica has purged", purged).await + 1;
        }
        trimmed.offsets = OffsetRange::new(start, start.plus(BATCH));
        trimmed
    }

    async fn publish(&mut self, batches: u64) {
        let addresses: Vec<_> =
            self.region.running().into_iter().map(|node| self.region.address(node)).collect();
        for _ in 0..batches {
            let batch = self.sender.batch(BATCH as _, 1_024);
            self.sender.publish_surely(&addresses, batch).await;
        }
    }

    /// Stops all nodes, deletes the first entry that is kept on those that are `hit`, and starts the `restarted` ones.
    async fn drop_first_entry(&mut self, hit: &[u64], restarted: &[u64]) {
        let key = log::encode(self.topic.partitions[0].group, self.index);
        for node in NODES {
            // Waits until the purge is on the disk.
            self.region.group(node, &self.topic).expect("a replica").state_digest().await.expect("reads");
            self.region.kill(node).await;
        }
        for node in hit {
            let mut set = WriteSet::default();
            set.delete(Family::Log, key.clone());
            self.region.disk(*node).write(&[set], true).expect("writes");
        }
        for node in restarted {
            self.region.start_node(*node).await;
        }
        agreed(&self.region, &self.topic).await;
    }

    /// What a reader of one replica gets from the earliest offset on: the skipped ranges, and the offsets of the
    /// messages.
    async fn read(&self, node: u64) -> (Vec<OffsetRange>, Vec<u64>) {
        let reader =
            self.region.client().reader("t").partition(0).start(Start::Earliest).replica(NodeId(node));
        let mut reader = reader.patience(PATIENCE).open().await.expect("opens");
        let (mut skipped, mut offsets) = (Vec::new(), Vec::new());
        while let Some(item) = reader.next().await {
            match item.expect("reads") {
                Item::Record(record) => offsets.push(record.offset.0),
                Item::Skipped { from, to, .. } => skipped.push(OffsetRange::new(from, to)),
            }
        }
        (skipped, offsets)
    }

    async fn assert_gap_is_reported(&self, node: u64) {
        let rest: Vec<u64> = (self.offsets.to.0..self.sender.next).collect();
        assert_eq!(self.read(node).await, (vec![self.offsets], rest), "node {node}");
    }

    async fn assert_same_tables(&self) {
        let digests = until("all replicas have applied the same entries", async || {
            let mut found = Vec::new();
            for node in NODES {
                found.push(self.region.group(node, &self.topic)?.state_digest().await.ok()??);
            }
            found.iter().all(|digest| digest.index == found[0].index).then_some(found)
        })
        .await;
        assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
    }
}

/// LOG-1: one replica with the entry is enough, also if it is down when the others start.
#[tokio::test(flavor = "multi_thread")]
async fn missing_entry_is_restored_from_the_only_replica_that_has_it() {
    let mut trimmed = Trimmed::new().await;
    trimmed.drop_first_entry(&[1, 2], &[1, 2]).await;
    trimmed.publish(1).await;
    let group = trimmed.region.group(1, &trimmed.topic).expect("a replica");
    group.repair_gap().await.expect("asks");
    assert_eq!(group.view().lost_messages(), None, "node 3 has not answered");
    assert!(group.view().read(trimmed.offsets.from, 1).await.is_err());
    drop(group);

    trimmed.region.start_node(3).await;
    agreed(&trimmed.region, &trimmed.topic).await;
    let (_, intact) = replica_holds(&trimmed.region, &trimmed.topic, 3).await;
    for node in [1, 2] {
        assert_eq!(
            trimmed.read(node).await,
            (vec![], (trimmed.offsets.from.0..trimmed.sender.next).collect())
        );
        let (_, healed) = replica_holds(&trimmed.region, &trimmed.topic, node).await;
        assert_eq!(healed[0].body, intact[0].body);
    }
    trimmed.assert_same_tables().await;

    trimmed.region.kill(3).await;
    trimmed.region.lose_power(1).await;
    trimmed.region.start_node(1).await;
    agreed(&trimmed.region, &trimmed.topic).await;
    assert_eq!(trimmed.read(1).await.0, [], "the restored entry survives a restart");
}

/// LOG-8: the gap is reported, by a replica that is built later too, until retention passes it.
#[tokio::test(flavor = "multi_thread")]
async fn entry_missing_on_all_replicas_is_reported_as_skipped() {
    let mut trimmed = Trimmed::new().await;
    trimmed.drop_first_entry(&NODES, &NODES).await;
    trimmed.publish(2).await;
    trimmed.region.kill(3).await;
    trimmed.region.replace_disk(3);
    trimmed.region.start_node(3).await;
    agreed(&trimmed.region, &trimmed.topic).await;
    for node in NODES {
        trimmed.assert_gap_is_reported(node).await;
    }
    trimmed.assert_same_tables().await;

    let placement = &trimmed.topic.partitions[0];
    let own = trimmed.region.group(1, &trimmed.topic).expect("a replica").identity().history;
    let read = ReadOrigin { session: 1, from: trimmed.offsets.from, bytes: usize::MAX, expired_before: None };
    let shipped = trimmed.region.registry(1).read_origin(placement.group, own, read).await.expect("reads");
    let [Piece::Hole(skip), Piece::Batch { base, .. }, ..] = &shipped.pieces[..] else {
        panic!("{shipped:?}")
    };
    assert_eq!((skip.range, skip.reason, *base), (trimmed.offsets, SkipReason::Trimmed, trimmed.offsets.to));

    trim(&trimmed.region, &trimmed.topic, 1).await;
    assert!(agreed(&trimmed.region, &trimmed.topic).await.start > trimmed.offsets.to);
    for node in NODES {
        replica_holds(&trimmed.region, &trimmed.topic, node).await;
    }
}

/// SUB-1: a subscription gets everything behind the gap, and no backlog remains.
#[tokio::test(flavor = "multi_thread")]
async fn subscription_passes_lost_messages() {
    let mut trimmed = Trimmed::new().await;
    let earliest = NewSubscription { start: Start::Earliest, ..NewSubscription::new("t", "s") };
    trimmed.region.client().admin().create_subscription(earliest).await.expect("created");
    trimmed.drop_first_entry(&NODES, &NODES).await;
    let client = trimmed.region.client();
    let mut consumer = client.consumer(["t"]).subscription("s").open().await.expect("opens");
    let mut awaited: std::collections::BTreeSet<u64> = (trimmed.offsets.to.0..trimmed.sender.next).collect();
    while !awaited.is_empty() {
        let next = tokio::time::timeout(PATIENCE, consumer.next()).await.expect("a message comes");
        let delivery = next.expect("goes on").expect("a message");
        assert!(delivery.offset >= trimmed.offsets.to);
        consumer.ack(&delivery).await.expect("acked");
        awaited.remove(&delivery.offset.0);
    }
    until("the backlog is empty", async || {
        let found = client.admin().get_subscription("t", "s").await.ok()?;
        let standing = found.partitions.into_iter().next()?.standing.ok().flatten()?;
        (standing.backlog_messages == 0).then_some(())
    })
    .await;
    consumer.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_dead_letter_moves_without_its_content() {
    let mut trimmed = Trimmed::new().await;
    let dead = trimmed.region.topic("dead").await;
    let strict =
        trimmed.region.client().consumer(["t"]).subscription("s").kind(meridian_sdk::consumer::Kind::Shared);
    strict
        .create(true)
        .dead_letters(1, "dead")
        .start(Start::Earliest)
        .open()
        .await
        .expect("opens")
        .close()
        .await;
    let (region, topic) = (&trimmed.region, &trimmed.topic);
    let (id, seek_epoch) = until("the partition has the subscription", async || {
        let group = region.group(region.leader(topic).await, topic)?;
        group
            .view()
            .partition(|machine| machine.subscriptions().next().map(|one| (one.id(), one.seek_epoch())))?
    })
    .await;
    trimmed.drop_first_entry(&NODES, &NODES).await;
    let (region, topic) = (&trimmed.region, &trimmed.topic);
    let lost = DeadLetter { offset: trimmed.offsets.from, destination: dead.partitions[0].log };
    propose(region, topic, async |leader| {
        let settlement = Settlement { dead: vec![lost], ..Settlement::default() };
        let parts = vec![SettlePart { id, seek_epoch, owner_epoch: None, settlement }];
        let settle = SubscriptionCommand::Settle { stamp: region.group(leader, topic)?.stamp(), parts };
        Some(meridian_machine::command::PartitionCommand::Subscription(settle))
    })
    .await;
    let stored = until("the letter arrives", async || {
        region.group(region.leader(&dead).await, &dead)?.view().read(Offset(0), 1).await.ok()?.pop()
    })
    .await;
    let batch = meridian_model::Batch::verify(stored.bytes).expect("a batch");
    let messages = meridian_model::batch::decode_messages(&batch).expect("decodes");
    assert!(messages[0].properties.iter().any(|(name, _)| name == letter::UNREADABLE), "{messages:?}");
}

/// Raft itself purges an applied entry that is missing at the end of the log, without moving the snapshot boundary.
#[tokio::test(flavor = "multi_thread")]
async fn entry_purged_beyond_the_snapshot_boundary_is_restored() {
    let mut trimmed = Trimmed::new().await;
    trimmed.drop_first_entry(&[1], &[2, 3]).await;
    let key = meta::encode(trimmed.topic.partitions[0].group, meta::MetaKey::Purged);
    let purged = trimmed.region.disk(1).get(Family::Meta, &key).expect("reads").expect("a purge point");
    let (term, index) = meta::decode_position(&purged).expect("a position");
    let mut set = WriteSet::default();
    set.put(Family::Meta, key, meta::encode_position(term, index + 1));
    trimmed.region.disk(1).write(&[set], true).expect("writes");
    trimmed.region.start_node(1).await;
    agreed(&trimmed.region, &trimmed.topic).await;
    assert_eq!(trimmed.read(1).await, (vec![], (trimmed.offsets.from.0..trimmed.sender.next).collect()));
}
