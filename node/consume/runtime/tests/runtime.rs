//! Tests the dispatch runtime over in-memory logs: what consumers receive and what is settled.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use meridian_api::memory::MemoryLog;
use meridian_api::{Append, CursorFence, Cursors, SeekTo};
use meridian_consume_core::subscription::{DispatchBounds, Join};
use meridian_consume_runtime::{Attach, Attached, BatchCacheBudget, DeadLetterResolver, DispatchRuntime};
use meridian_model::subscription::{Settlement, SubscriptionKind, SubscriptionRules};
use meridian_model::topology::DeliveryPolicy;
use meridian_model::{
    Batch, BatchBuilder, Clock, Codec, ConsumerId, GroupId, LogId, Message, Offset, SubscriptionId, UnixMs,
};
use meridian_proto::v1::subscribe_request::Request;
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::{
    DeliveredRange, DeliveryEpochs, ErrorReason, SourceState, SubscribeAck, SubscribeCredit,
};

use tokio::time::Instant;

const GROUP: GroupId = GroupId(3);
const SHARED: SubscriptionId = SubscriptionId(11);
const EXCLUSIVE: SubscriptionId = SubscriptionId(12);
const NOW: UnixMs = UnixMs(1_000_000_000_000);
const ALICE: ConsumerId = ConsumerId::from_u128(1);
const BOB: ConsumerId = ConsumerId::from_u128(2);

/// A wall clock that follows the paused runtime's time, plus an adjustable jump in milliseconds.
struct TestClock {
    since: tokio::time::Instant,
    ahead_ms: AtomicI64,
}

impl Clock for TestClock {
    fn now(&self) -> UnixMs {
        let now = NOW.plus_ms(self.since.elapsed().as_millis() as u64);
        UnixMs(now.0.saturating_add_signed(self.ahead_ms.load(Ordering::Relaxed)))
    }
}

struct NoDeadLetters;

impl DeadLetterResolver for NoDeadLetters {
    fn destination(&self, _: GroupId, _: SubscriptionId) -> Option<LogId> {
        None
    }
}

struct Fixture {
    log: Arc<MemoryLog>,
    runtime: Arc<DispatchRuntime>,
    clock: Arc<TestClock>,
}

impl Fixture {
    fn new(kept_bytes: usize) -> Self {
        let log = Arc::new(MemoryLog::new(NOW));
        log.create(GROUP);
        let of = |kind| SubscriptionRules { kind, lease_ms: 5_000, ..SubscriptionRules::default() };
        log.subscribe(GROUP, SHARED, of(SubscriptionKind::Shared));
        log.subscribe(GROUP, EXCLUSIVE, of(SubscriptionKind::Exclusive));
        let clock = Arc::new(TestClock { since: tokio::time::Instant::now(), ahead_ms: AtomicI64::new(0) });
        let (reads, cursors) = (Arc::clone(&log) as _, Arc::clone(&log) as _);
        let budget = BatchCacheBudget::new(kept_bytes);
        let wall = Arc::clone(&clock) as _;
        let runtime = DispatchRuntime::new(
            reads,
            cursors,
            wall,
            Arc::new(NoDeadLetters),
            DispatchBounds::default(),
            budget,
        );
        Self { log, runtime, clock }
    }

    async fn publish(&self, bodies: std::ops::Range<u64>) {
        let mut builder = BatchBuilder::new(Codec::Lz4);
        bodies.for_each(|body| builder.push(&Message::new(body.to_string())));
        let batch: Batch = builder.build().expect("a batch");
        let ticket = self.log.append(GROUP, batch, NOW, Box::new(())).await.expect("is led here");
        ticket.await.expect("is stored");
    }

    async fn attach(
        &self,
        subscription: SubscriptionId,
        consumer: ConsumerId,
        batches: bool,
    ) -> TestConsumer {
        self.attach_as(subscription, consumer, batches, false).await
    }

    /// With `places_only`, frames carry only positions.
    async fn attach_as(
        &self,
        subscription: SubscriptionId,
        consumer: ConsumerId,
        batches: bool,
        places_only: bool,
    ) -> TestConsumer {
        let kind =
            if subscription == SHARED { SubscriptionKind::Shared } else { SubscriptionKind::Exclusive };
        let (priority, ranges, holds) = (0, Vec::new(), Vec::new());
        let join = Join { consumer, kind, priority, ranges, holds, seek_epoch: 0, batches };
        let attach = Attach { group: GROUP, subscription, join, source: 7, batches, places_only };
        let attached = self.runtime.attach(attach);
        let credit = SubscribeCredit { messages: 10_000, bytes: 1 << 30 };
        assert!(attached.sender().send(Request::Credit(credit)).await);
        TestConsumer { attached, epochs: None, requests: 0 }
    }

    fn backlog(&self, subscription: SubscriptionId) -> u64 {
        self.log.cursor_summary(GROUP, subscription).expect("is led here").backlog_messages
    }
}

/// An attached consumer, and the epochs of its last delivery.
struct TestConsumer {
    attached: Attached,
    epochs: Option<DeliveryEpochs>,
    requests: u64,
}

impl TestConsumer {
    /// The next frame with messages.
    async fn frame(&mut self) -> Response {
        loop {
            let answer = self.attached.next_response().await.expect("is served");
            if matches!(answer, Response::Messages(_) | Response::Batches(_)) {
                return answer;
            }
        }
    }

    /// The bodies of the next messages, and their offsets.
    async fn messages(&mut self, count: usize) -> Vec<(u64, String)> {
        let mut messages = Vec::new();
        while messages.len() < count {
            match self.attached.next_response().await.expect("is served") {
                Response::Messages(frame) => {
                    self.epochs = frame.epochs;
                    for delivered in frame.messages {
                        let stored = delivered.message.expect("a message");
                        messages
                            .push((stored.offset, String::from_utf8(stored.body.to_vec()).expect("text")));
                    }
                }
                Response::Batches(frame) => {
                    self.epochs = frame.epochs;
                    for range in frame.ranges {
                        messages.extend((range.from..range.to).map(|offset| (offset, String::new())));
                    }
                }
                _ => {}
            }
        }
        messages
    }

    /// Acks, and waits until that is confirmed.
    async fn ack(&mut self, from: u64, to: u64) {
        self.requests += 1;
        let ack = SubscribeAck {
            request: self.requests,
            source: 7,
            epochs: self.epochs,
            ranges: vec![DeliveredRange { from, to, deliver_at_ms: 0 }],
            cumulative: None,
        };
        assert!(self.attached.sender().send(Request::Ack(ack)).await);
        loop {
            match self.attached.next_response().await.expect("is served") {
                Response::Confirmed(frame) if frame.requests.contains(&self.requests) => return,
                Response::Refused(frame) => panic!("refused: {frame:?}"),
                _ => {}
            }
        }
    }
}

fn bodies(range: std::ops::Range<u64>) -> Vec<(u64, String)> {
    range.map(|body| (body, body.to_string())).collect()
}

#[tokio::test(start_paused = true)]
async fn subscriptions_receive_and_settle_independently() {
    let fixture = Fixture::new(1 << 20);
    fixture.publish(0..50).await;
    let mut shared = fixture.attach(SHARED, ALICE, false).await;
    let mut owner = fixture.attach(EXCLUSIVE, BOB, true).await;
    assert_eq!(shared.messages(50).await, bodies(0..50));
    assert_eq!(owner.messages(50).await.len(), 50);
    fixture.publish(50..80).await;
    assert_eq!(shared.messages(30).await, bodies(50..80), "what comes later, too");
    assert_eq!((fixture.backlog(SHARED), fixture.backlog(EXCLUSIVE)), (80, 80), "nothing is acked");
    shared.ack(10, 20).await;
    shared.ack(0, 10).await;
    assert_eq!((fixture.backlog(SHARED), fixture.backlog(EXCLUSIVE)), (60, 80));
    owner.messages(30).await;
    owner.ack(0, 80).await;
    assert_eq!((fixture.backlog(SHARED), fixture.backlog(EXCLUSIVE)), (60, 0));
}

#[tokio::test(start_paused = true)]
async fn messages_of_a_closed_consumer_are_redelivered_at_once() {
    let fixture = Fixture::new(1 << 20);
    fixture.publish(0..10).await;
    let mut alice = fixture.attach(SHARED, ALICE, false).await;
    assert_eq!(alice.messages(10).await.len(), 10);
    alice.ack(3, 5).await;
    let mut bob = fixture.attach(SHARED, BOB, false).await;
    alice.attached.sender().clone().leave().await;
    let left = [bodies(0..3), bodies(5..10)].concat();
    assert_eq!(bob.messages(8).await, left);
}

#[tokio::test(start_paused = true)]
async fn evicted_batches_are_read_again() {
    let fixture = Fixture::new(0);
    for batch in 0..40 {
        fixture.publish(batch * 1_000..(batch + 1) * 1_000).await;
    }
    let mut alice = fixture.attach(SHARED, ALICE, false).await;
    assert_eq!(alice.messages(10_000).await.len(), 10_000, "as much as there is credit for");
    let mut bob = fixture.attach(SHARED, BOB, false).await;
    drop(alice);
    let again = bob.messages(10_000).await;
    assert_eq!(again[0].1, again[0].0.to_string());
    assert!(again.iter().all(|(offset, body)| *body == offset.to_string()), "the bodies are the right ones");
}

/// After all consumers have left, none can hold a message, so no grace period is needed.
#[tokio::test(start_paused = true)]
async fn idle_partition_serves_a_new_consumer_without_a_grace_period() {
    let fixture = Fixture::new(1 << 20);
    fixture.publish(0..10).await;
    let mut alice = fixture.attach(SHARED, ALICE, false).await;
    assert_eq!(alice.messages(10).await.len(), 10);
    drop(alice);
    while fixture.runtime.partitions() > 0 {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let since = Instant::now();
    let mut bob = fixture.attach(SHARED, BOB, false).await;
    assert_eq!(bob.messages(10).await.len(), 10);
    assert!(since.elapsed() < Duration::from_secs(1), "he waited {:?}", since.elapsed());
}

#[tokio::test(start_paused = true)]
async fn attachment_ends_when_leadership_is_lost() {
    let fixture = Fixture::new(1 << 20);
    fixture.publish(0..10).await;
    let mut alice = fixture.attach(SHARED, ALICE, false).await;
    assert_eq!(alice.messages(10).await.len(), 10);
    fixture.log.led_elsewhere(GROUP, None);
    assert!(alice.attached.next_response().await.is_none());
    let mut again = fixture.attach(SHARED, ALICE, false).await.attached;
    assert!(again.next_response().await.is_none(), "and nobody is let in");
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(fixture.runtime.partitions(), 0, "nothing is left of it");
}

#[tokio::test(start_paused = true)]
async fn second_exclusive_consumer_is_refused_with_a_reason() {
    let fixture = Fixture::new(1 << 20);
    fixture.publish(0..1).await;
    let mut alice = fixture.attach(EXCLUSIVE, ALICE, false).await;
    let Some(Response::Source(source)) = alice.attached.next_response().await else { panic!("a welcome") };
    assert_eq!(
        (source.state(), source.failure),
        (SourceState::Attached, None),
        "the first is told that it is in"
    );
    assert_eq!(alice.messages(1).await.len(), 1);
    let mut bob = fixture.attach(EXCLUSIVE, BOB, false).await.attached;
    let Some(Response::Source(source)) = bob.next_response().await else { panic!("a refusal") };
    assert_eq!(source.state(), SourceState::Ended);
    assert_eq!(source.failure.expect("why").reason(), ErrorReason::ConsumerPresent);
    assert!(bob.next_response().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn external_seek_is_noticed() {
    let fixture = Fixture::new(1 << 20);
    fixture.publish(0..10).await;
    let mut alice = fixture.attach(SHARED, ALICE, false).await;
    assert_eq!(alice.messages(10).await.len(), 10);
    alice.ack(0, 10).await;
    fixture.log.seek(GROUP, SHARED, SeekTo::Earliest).await.expect("is led here");
    assert_eq!(alice.messages(10).await, bodies(0..10), "once more");
    alice.ack(0, 10).await;
    assert_eq!(fixture.backlog(SHARED), 0);
}

/// Leases are 5 seconds long.
#[tokio::test(start_paused = true)]
async fn clock_jump_neither_expires_nor_prolongs_leases() {
    for by_ms in [3_600_000, -3_600_000] {
        let fixture = Fixture::new(1 << 20);
        fixture.publish(0..2).await;
        let mut alice = fixture.attach(SHARED, ALICE, false).await;
        assert_eq!(alice.messages(2).await.len(), 2);
        fixture.clock.ahead_ms.store(by_ms, Ordering::Relaxed);
        while let Some(answer) = alice.attached.next_response().await {
            assert!(!matches!(answer, Response::Messages(_)), "a lease ended: {answer:?}");
        }
        let mut again = fixture.attach(SHARED, ALICE, false).await;
        again.epochs = alice.epochs;
        again.ack(0, 1).await;
        drop(again);
        let mut bob = fixture.attach(SHARED, BOB, false).await;
        let begun = tokio::time::Instant::now();
        assert_eq!(bob.messages(1).await, bodies(1..2), "what is not acked comes again");
        assert!(begun.elapsed() < Duration::from_secs(60), "and soon: {:?}", begun.elapsed());
        bob.ack(1, 2).await;
        assert_eq!(fixture.backlog(SHARED), 0);
    }
}

/// SUB-6: an expired message is never delivered.
#[tokio::test(start_paused = true)]
async fn topic_ttl_applies_to_messages_without_an_expiry() {
    let fixture = Fixture::new(1 << 20);
    let delivery = |ttl_ms| DeliveryPolicy { delay_ms_max: None, ttl_ms };
    fixture.log.set_delivery(GROUP, delivery(Some(60_000)));
    fixture.publish(0..10).await;
    tokio::time::sleep(Duration::from_millis(60_001)).await;
    fixture.log.pass(60_001);
    fixture.publish(10..12).await;
    let mut alice = fixture.attach(SHARED, ALICE, false).await;
    assert_eq!(alice.messages(2).await, bodies(10..12));
    let settled = async {
        while fixture.backlog(SHARED) > 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(5), settled).await.expect("what expired is settled");
    fixture.log.set_delivery(GROUP, delivery(None));
    let ended = async { while alice.attached.next_response().await.is_some() {} };
    tokio::time::timeout(Duration::from_secs(5), ended).await.expect("its part ends: times are others now");
    let mut again = fixture.attach(SHARED, ALICE, false).await;
    assert_eq!(again.messages(2).await, bodies(10..12), "what was settled stays so");
}

#[tokio::test(start_paused = true)]
async fn skipped_messages_are_not_delivered_even_if_already_fetched() {
    let fixture = Fixture::new(1 << 20);
    fixture.publish(0..10).await;
    let mut alice = fixture.attach(SHARED, ALICE, false).await;
    assert_eq!(alice.messages(10).await.len(), 10);
    let fence = CursorFence { subscription: SHARED, seek_epoch: 0, owner_epoch: None };
    let skipped = Settlement { cumulative: Some(Offset(8)), ..Settlement::default() };
    let settled = fixture.log.settle(GROUP, vec![(fence, skipped)]).await.expect("is led here");
    assert!(settled[0].is_ok(), "{settled:?}");
    fixture.runtime.settled_elsewhere(GROUP, SHARED).await;
    let ended = async { while alice.attached.next_response().await.is_some() {} };
    tokio::time::timeout(Duration::from_secs(5), ended).await.expect("its part ends, to begin anew");
    drop(alice);
    let mut bob = fixture.attach(SHARED, BOB, false).await;
    assert_eq!(bob.messages(2).await, bodies(8..10), "and nothing of what was skipped");
    fixture.publish(10..11).await;
    assert_eq!(bob.messages(1).await, bodies(10..11));
}

#[tokio::test(start_paused = true)]
async fn position_only_frames_are_filled_from_the_local_replica() {
    let fixture = Fixture::new(1 << 20);
    fixture.publish(0..50).await;
    let replica = fixture.runtime.local_replica(GROUP).expect("a copy");
    assert!(fixture.runtime.local_replica(GroupId(99)).is_none(), "there is none of this one");
    let mut alice = fixture.attach_as(SHARED, ALICE, false, true).await;
    let frame = alice.frame().await;
    let body = |frame: &Response, at: usize| match frame {
        Response::Messages(frame) => {
            frame.messages[at].message.as_ref().map(|message| message.body.clone()).unwrap_or_default()
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(body(&frame, 49), "");
    let frame = replica.clone().filled(frame).await.expect("it is here");
    assert_eq!((body(&frame, 0), body(&frame, 49)), ("0".into(), "49".into()));
    let mut bob = fixture.attach_as(EXCLUSIVE, BOB, true, true).await;
    let frame = bob.frame().await;
    let mut frame = replica.clone().filled(frame).await.expect("it is here");
    let Response::Batches(whole) = &mut frame else { panic!("a batch") };
    assert_eq!(Batch::verify(whole.batches[0].batch.clone()).expect("a batch").header().count, 50);
    whole.batches[0].appended_at_ms += 1;
    assert!(replica.clone().filled(frame.clone()).await.is_none(), "this one is not here");
    let Response::Batches(whole) = &mut frame else { panic!("a batch") };
    whole.batches[0].base_offset = 50;
    assert!(replica.filled(frame).await.is_none(), "nor does this one come in time");
}
