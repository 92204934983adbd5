//! Dead letters arrive exactly once in one topic, whatever happens to their destination while they wait (SUB-6).

use std::ops::Range;

use meridian_machine::command::{SettlePart, SubscriptionCommand};
use meridian_machine::partition::{PartitionReply, SettleOutcome};
use meridian_model::limits::{DEAD_LETTER_DESTINATIONS_MAX, DEAD_LETTERS_MAX};
use meridian_model::subscription::{DeadLetter, Settlement};
use meridian_model::{LogId, Offset, SubscriptionId};
use meridian_replica::AsPartition;
use meridian_sdk::Client;
use meridian_sdk::admin::{SubscriptionSettings, TopicInfo};

use crate::cluster::{NODES, Region, Settings};
use crate::queue::{self, NAME, numbers, one_attempt, unlimited};
use crate::wait::{PATIENCE, until};

const JOBS: &str = "jobs";

/// A topic of numbered messages whose subscription dead-letters to `dead`.
struct Jobs {
    region: Region,
    client: Client,
    topic: TopicInfo,
    dead: TopicInfo,
    subscription: SubscriptionId,
}

impl Jobs {
    async fn new(region: Region, messages: u64) -> Self {
        let client = region.client();
        let (topic, dead) = (region.topic(JOBS).await, region.topic("dead").await);
        let subscription = queue::subscribe(&client, JOBS, one_attempt("dead")).await;
        queue::publish(&client, JOBS, messages).await;
        Self { region, client, topic, dead, subscription }
    }

    /// Commits letters for a destination of the test's choice, as a dispatcher does that has not seen a change yet.
    async fn enqueue(&self, letters: impl Iterator<Item = (u64, LogId)>) {
        let dead = letters.map(|(offset, destination)| DeadLetter { offset: Offset(offset), destination });
        let settlement = Settlement { dead: dead.collect(), ..Settlement::default() };
        let part = SettlePart { id: self.subscription, seek_epoch: 0, owner_epoch: None, settlement };
        let reply = until("the letters are committed", async || {
            let group = self.region.group(self.region.leader(&self.topic).await, &self.topic)?;
            let settle = SubscriptionCommand::Settle { stamp: group.stamp(), parts: vec![part.clone()] };
            group.partition().propose_subscription(settle, PATIENCE).await.ok()
        });
        assert_eq!(reply.await, PartitionReply::Settled(vec![SettleOutcome::Applied]));
    }

    async fn enqueue_for(&self, offsets: Range<u64>, to: &TopicInfo) {
        self.enqueue(offsets.map(|offset| (offset, to.partitions[0].log))).await;
    }

    async fn update(&self, settings: &SubscriptionSettings) {
        self.client.admin().update_subscription(JOBS, NAME, settings, None).await.expect("updated");
    }

    async fn delete_destination(&self) {
        let admin = self.client.admin();
        admin.delete_topic("dead").await.expect("deleted");
        until("the topic is gone", async || {
            let topics = admin.list_topics("", "").await.ok()?;
            topics.iter().all(|topic| topic.name.topic() != "dead").then_some(())
        })
        .await;
    }

    /// Asserts that these topics together hold messages `0..count` once each, when nothing is left to move.
    async fn arrived(&self, count: u64, topics: &[&TopicInfo]) {
        let what = "every message has left the subscription";
        queue::standing(&self.client, JOBS, what, |now| now.dead_letters + now.backlog_messages == 0).await;
        assert_eq!(numbers(&self.region, topics).await, (0..count).collect::<Vec<_>>());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_letters_reach_a_topic_that_the_settings_no_longer_name() {
    let jobs = Jobs::new(Region::start().await, 1_000).await;
    jobs.region.topic("other").await;
    jobs.update(&one_attempt("other")).await;
    jobs.enqueue_for(0..100, &jobs.dead).await;
    jobs.client.admin().add_partitions("dead", 2).await.expect("grown");
    jobs.enqueue_for(100..1_000, &jobs.dead).await;
    jobs.update(&unlimited()).await;
    jobs.arrived(1_000, &[&jobs.dead]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_letters_reach_a_recreated_topic_beside_new_ones() {
    let jobs = Jobs::new(Region::start().await, 150).await;
    jobs.delete_destination().await;
    jobs.enqueue_for(0..100, &jobs.dead).await;
    let recreated = jobs.region.topic("dead").await;
    queue::fail(&jobs.client, JOBS, 50).await;
    jobs.arrived(150, &[&recreated]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn letters_arrive_once_while_settings_and_leaders_change() {
    const ROUNDS: u64 = 6;
    const EACH: u64 = 300;
    let jobs = Jobs::new(Region::start().await, ROUNDS * EACH).await;
    let topics = [jobs.region.topic("left").await, jobs.region.topic("right").await];
    jobs.delete_destination().await;
    for round in 0..ROUNDS {
        let (from, named) = (round * EACH, &topics[round as usize % 2]);
        jobs.enqueue_for(from..from + EACH / 2, &jobs.dead).await;
        jobs.enqueue_for(from + EACH / 2..from + EACH, &topics[0]).await;
        jobs.update(&one_attempt(named.name.topic())).await;
        let what = "the letters are being moved";
        queue::standing(&jobs.client, JOBS, what, |now| now.dead_letters < EACH).await;
        jobs.region.make_leader(NODES[round as usize % NODES.len()], &jobs.topic).await;
    }
    jobs.arrived(ROUNDS * EACH, &[&topics[0], &topics[1]]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_fail_while_the_destination_is_missing_arrive_without_a_consumer() {
    let jobs = Jobs::new(Region::start().await, 20).await;
    jobs.delete_destination().await;
    queue::fail(&jobs.client, JOBS, 20).await;
    // The next leader has no dispatcher that remembers them.
    let leader = jobs.region.leader(&jobs.topic).await;
    jobs.region.make_leader(leader % 3 + 1, &jobs.topic).await;
    let recreated = jobs.region.topic("dead").await;
    jobs.arrived(20, &[&recreated]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_fail_while_the_outbox_is_full_follow_when_it_drains() {
    let full = DEAD_LETTERS_MAX as u64;
    let jobs = Jobs::new(Region::start().await, full + 10).await;
    jobs.delete_destination().await;
    jobs.enqueue_for(0..full, &jobs.dead).await;
    let mut consumer = jobs.client.consumer([JOBS]).subscription(NAME).open().await.expect("opens");
    for _ in 0..10 {
        let next = tokio::time::timeout(PATIENCE, consumer.next()).await.expect("a message comes");
        consumer.nack(&next.expect("goes on").expect("a message")).await.expect("nacked");
    }
    let recreated = jobs.region.topic("dead").await;
    jobs.arrived(full + 10, &[&recreated]).await;
    consumer.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_destinations_do_not_count_against_the_bound_on_destinations() {
    let bound = DEAD_LETTER_DESTINATIONS_MAX as u64;
    let jobs = Jobs::new(Region::start().await, bound + 1).await;
    jobs.enqueue((0..bound).map(|offset| (offset, LogId::from_u128(u128::from(offset) + 1)))).await;
    queue::fail(&jobs.client, JOBS, 1).await;
    jobs.arrived(bound + 1, &[&jobs.dead]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn letters_for_a_deleted_topic_wait_until_the_upgrade_is_finalized() {
    let region = Region::start_with(Settings { feature_level: Some(1), ..Settings::default() }).await;
    let jobs = Jobs::new(region, 30).await;
    jobs.delete_destination().await;
    let recreated = jobs.region.topic("dead").await;
    jobs.enqueue_for(0..10, &jobs.dead).await;
    // Each of these is moved in a round in which the first letters are looked at too.
    for offsets in [10..20, 20..30] {
        jobs.enqueue_for(offsets, &recreated).await;
        queue::standing(&jobs.client, JOBS, "later letters are moved", |now| now.dead_letters <= 10).await;
    }
    assert_eq!(numbers(&jobs.region, &[&recreated]).await, (10..30).collect::<Vec<_>>());
    jobs.client.admin().finalize_upgrade().await.expect("finalized");
    jobs.arrived(30, &[&recreated]).await;
}
