//! Counts the log reads and settlement rounds that dispatching causes.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use meridian_api::memory::MemoryLog;
use meridian_api::{
    Append, CursorError, CursorFence, CursorState, CursorSummary, Cursors, DelayedPage, FollowGuard,
    LogBounds, PartitionTail, ReadCommitted, ReadError, SeekTo, Settled, StoredBatch, SubscriptionRefusal,
};
use meridian_consume_core::subscription::{DispatchBounds, Join};
use meridian_consume_runtime::{Attach, Attached, BatchCacheBudget, DeadLetterResolver, DispatchRuntime};
use meridian_model::subscription::{Settlement, SubscriptionKind, SubscriptionRules};
use meridian_model::{
    BatchBuilder, Clock, Codec, ConsumerId, GroupId, LogId, Message, Offset, Place, SubscriptionId, UnixMs,
};
use meridian_proto::v1::subscribe_request::Request;
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::{DeliveredRange, SubscribeAck, SubscribeCredit};
use tokio::time::Instant;

const GROUP: GroupId = GroupId(3);
const NOW: UnixMs = UnixMs(1_000_000_000_000);
/// How long a round of the log takes.
const ROUND: Duration = Duration::from_millis(2);

/// An in-memory log that counts and delays reads and settlement rounds.
struct Counted {
    log: Arc<MemoryLog>,
    reads: AtomicUsize,
    rounds: AtomicUsize,
    /// Cloned by `follow`, so that its reference count shows the followers.
    following: Arc<()>,
}

#[async_trait]
impl ReadCommitted for Counted {
    fn bounds(&self, group: GroupId) -> Result<LogBounds, ReadError> {
        self.log.bounds(group)
    }

    async fn read(&self, group: GroupId, from: Offset, bytes: usize) -> Result<Vec<StoredBatch>, ReadError> {
        self.log.read(group, from, bytes).await
    }

    async fn read_kept(
        &self,
        group: GroupId,
        from: Offset,
        bytes: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(ROUND).await;
        self.log.read_kept(group, from, bytes).await
    }

    async fn offset_at(&self, group: GroupId, time: UnixMs) -> Result<Offset, ReadError> {
        self.log.offset_at(group, time).await
    }

    async fn wait_beyond(&self, group: GroupId, end: Offset) -> Result<(), ReadError> {
        self.log.wait_beyond(group, end).await
    }

    fn follow(&self, _: GroupId) -> FollowGuard {
        Arc::clone(&self.following) as _
    }
}

#[async_trait]
impl Cursors for Counted {
    fn tail(&self, group: GroupId) -> Result<PartitionTail, CursorError> {
        self.log.tail(group)
    }

    fn cursor_summary(
        &self,
        group: GroupId,
        subscription: SubscriptionId,
    ) -> Result<CursorSummary, CursorError> {
        self.log.cursor_summary(group, subscription)
    }

    fn cursor_state(&self, group: GroupId, subscription: SubscriptionId) -> Result<CursorState, CursorError> {
        self.log.cursor_state(group, subscription)
    }

    async fn begin_dispatch(&self, group: GroupId) -> Result<u64, CursorError> {
        self.log.begin_dispatch(group).await
    }

    async fn settle(
        &self,
        group: GroupId,
        parts: Vec<(CursorFence, Settlement)>,
    ) -> Result<Vec<Result<Settled, SubscriptionRefusal>>, CursorError> {
        self.rounds.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(ROUND).await;
        self.log.settle(group, parts).await
    }

    async fn own(
        &self,
        group: GroupId,
        subscription: SubscriptionId,
        owner: Option<ConsumerId>,
    ) -> Result<u64, CursorError> {
        self.log.own(group, subscription, owner).await
    }

    async fn seek(
        &self,
        group: GroupId,
        subscription: SubscriptionId,
        to: SeekTo,
    ) -> Result<CursorState, CursorError> {
        self.log.seek(group, subscription, to).await
    }

    async fn delayed(
        &self,
        group: GroupId,
        from: Place,
        through: UnixMs,
        bytes: usize,
    ) -> Result<DelayedPage, CursorError> {
        self.log.delayed(group, from, through, bytes).await
    }
}

/// A wall clock that follows the paused runtime's time.
struct TestClock(Instant);

impl Clock for TestClock {
    fn now(&self) -> UnixMs {
        NOW.plus_ms(self.0.elapsed().as_millis() as u64)
    }
}

struct NoDeadLetters;

impl DeadLetterResolver for NoDeadLetters {
    fn destination(&self, _: GroupId, _: SubscriptionId) -> Option<LogId> {
        None
    }
}

/// A runtime over a log with this many shared subscriptions.
fn fixture(subscriptions: u64) -> (Arc<Counted>, Arc<DispatchRuntime>) {
    let log = Arc::new(MemoryLog::new(NOW));
    log.create(GROUP);
    let rules = SubscriptionRules { kind: SubscriptionKind::Shared, ..SubscriptionRules::default() };
    (0..subscriptions).for_each(|id| log.subscribe(GROUP, SubscriptionId(id), rules.clone()));
    let (reads, rounds, following) = (AtomicUsize::new(0), AtomicUsize::new(0), Arc::new(()));
    let counted = Arc::new(Counted { log, reads, rounds, following });
    let (reads, cursors) = (Arc::clone(&counted) as _, Arc::clone(&counted) as _);
    let (clock, letters) = (Arc::new(TestClock(Instant::now())), Arc::new(NoDeadLetters));
    let budget = BatchCacheBudget::new(1 << 20);
    (counted, DispatchRuntime::new(reads, cursors, clock, letters, DispatchBounds::default(), budget))
}

async fn attach(runtime: &Arc<DispatchRuntime>, subscription: u64) -> Attached {
    let join = Join {
        consumer: ConsumerId::from_u128(u128::from(subscription) + 1),
        kind: SubscriptionKind::Shared,
        priority: 0,
        ranges: Vec::new(),
        holds: Vec::new(),
        seek_epoch: 0,
        batches: false,
    };
    let subscription = SubscriptionId(subscription);
    let attached = runtime.attach(Attach {
        group: GROUP,
        subscription,
        join,
        source: 7,
        batches: false,
        places_only: false,
    });
    let credit = SubscribeCredit { messages: 10_000, bytes: 1 << 30 };
    assert!(attached.sender().send(Request::Credit(credit)).await);
    attached
}

async fn publish(log: &MemoryLog, messages: usize) {
    let mut builder = BatchBuilder::new(Codec::None);
    (0..messages).for_each(|_| builder.push(&Message::new("m")));
    let batch = builder.build().expect("a batch");
    log.append(GROUP, batch, NOW, Box::new(())).await.expect("is led here").await.expect("is stored");
}

/// Waits for `count` messages.
async fn receive(attached: &mut Attached, mut count: usize) {
    while count > 0 {
        if let Response::Messages(frame) = attached.next_response().await.expect("is served") {
            count -= frame.messages.len();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn subscriptions_at_the_log_end_share_one_read_per_append() {
    let (counted, runtime) = fixture(100);
    let mut consumers = Vec::new();
    for subscription in 0..100 {
        consumers.push(attach(&runtime, subscription).await);
    }
    publish(&counted.log, 5).await;
    for consumer in &mut consumers {
        receive(consumer, 5).await;
    }
    let before = counted.reads.load(Ordering::Relaxed);
    for _ in 0..10 {
        publish(&counted.log, 5).await;
        for consumer in &mut consumers {
            receive(consumer, 5).await;
        }
    }
    assert_eq!(counted.reads.load(Ordering::Relaxed) - before, 10);
}

#[tokio::test(start_paused = true)]
async fn local_replica_follows_commits_while_it_has_readers() {
    let (counted, runtime) = fixture(1);
    let following = || Arc::strong_count(&counted.following) - 1;
    let replica = runtime.local_replica(GROUP).expect("is here");
    let another = replica.clone();
    drop(replica);
    assert!(following() > 0, "or it hears of each commit too late");
    drop(another);
    assert_eq!(following(), 0);
}

#[tokio::test(start_paused = true)]
async fn acks_under_load_share_settlement_rounds() {
    const BATCHES: usize = 150;
    const MESSAGES: usize = 50;
    let (counted, runtime) = fixture(1);
    let mut consumer = attach(&runtime, 0).await;
    let log = Arc::clone(&counted.log);
    let publishing = tokio::spawn(async move {
        for _ in 0..BATCHES {
            publish(&log, MESSAGES).await;
            tokio::time::sleep(ROUND).await;
        }
    });
    let (mut request, mut confirmed) = (0, 0);
    while confirmed < BATCHES * MESSAGES {
        match consumer.next_response().await.expect("is served") {
            Response::Messages(frame) => {
                for message in frame.messages.into_iter().filter_map(|delivered| delivered.message) {
                    request += 1;
                    let ranges = vec![DeliveredRange {
                        from: message.offset,
                        to: message.offset + 1,
                        deliver_at_ms: 0,
                    }];
                    let ack =
                        SubscribeAck { request, source: 7, epochs: frame.epochs, ranges, cumulative: None };
                    assert!(consumer.sender().send(Request::Ack(ack)).await);
                }
            }
            Response::Confirmed(frame) => confirmed += frame.requests.len(),
            Response::Refused(frame) => panic!("refused: {frame:?}"),
            _ => {}
        }
    }
    publishing.await.expect("published");
    let rounds = counted.rounds.load(Ordering::Relaxed);
    println!("{} acks in {rounds} rounds, beside {BATCHES} of publishing", BATCHES * MESSAGES);
    assert!(rounds <= BATCHES / 4, "{rounds}");
}
