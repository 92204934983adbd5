//! Tests a dispatcher over in-memory logs, from publishing to confirmed acks and across leader changes.

use std::sync::Arc;

use futures::executor::block_on;
use meridian_api::memory::MemoryLog;
use meridian_api::{Append, CursorFence, Cursors, ReadCommitted, SubscriptionRefusal};
use meridian_consume_core::subscription::{
    Action, BatchMeta, ConsumerRequest, Delivery, DispatchBounds, Dispatcher, Event, Join, MessageMeta,
    Refusal,
};
use meridian_model::subscription::{DelayedRange, Settlement, SubscriptionKind, SubscriptionRules};
use meridian_model::{
    Batch, BatchBuilder, Codec, ConsumerId, GroupId, LogId, Message, Offset, OffsetRange, Place,
};
use meridian_model::{SubscriptionId, UnixMs, batch::decode_messages, hash::key_hash};

const GROUP: GroupId = GroupId(3);
const SUBSCRIPTION: SubscriptionId = SubscriptionId(11);
const NOW: UnixMs = UnixMs(1_000_000_000_000);
const ALICE: ConsumerId = ConsumerId::from_u128(1);
const BOB: ConsumerId = ConsumerId::from_u128(2);

/// Executes a dispatcher's actions against an in-memory log.
struct Driver {
    log: Arc<MemoryLog>,
    dispatcher: Dispatcher,
    now: UnixMs,
    delivered: Vec<Delivery>,
    confirmed: Vec<(ConsumerId, u64)>,
    /// Offsets whose acks were refused by the limit on acked ranges.
    over_limit: Vec<Offset>,
}

impl Driver {
    fn begin(log: &Arc<MemoryLog>, now: UnixMs) -> Self {
        Self::begin_within(DispatchBounds::default(), log, now)
    }

    fn begin_within(within: DispatchBounds, log: &Arc<MemoryLog>, now: UnixMs) -> Self {
        let awaits = log.cursor_state(GROUP, SUBSCRIPTION).expect("is here").dispatch_epoch > 0;
        block_on(log.begin_dispatch(GROUP)).expect("begins");
        let cursor = log.cursor_state(GROUP, SUBSCRIPTION).expect("is here");
        let bounds = log.bounds(GROUP).expect("is here");
        let dispatcher = Dispatcher::new(cursor, bounds, within, now, awaits);
        let (delivered, confirmed, over_limit) = (Vec::new(), Vec::new(), Vec::new());
        let mut driver = Self { log: Arc::clone(log), dispatcher, now, delivered, confirmed, over_limit };
        driver.handle(Event::Outbox { capacity: 10, to: Some(LogId::from_u128(5)) });
        driver
    }

    /// Handles an event and all events that result from it.
    fn handle(&mut self, event: Event) {
        let mut events = vec![event];
        while let Some(event) = events.pop() {
            let mut actions = Vec::new();
            self.dispatcher.handle(self.now, event, &mut actions);
            events.extend(actions.into_iter().filter_map(|action| self.act(action)));
        }
    }

    fn pass(&mut self, ms: u64) {
        self.log.pass(ms);
        self.now = self.now.plus_ms(ms);
        self.handle(Event::Tick);
    }

    fn act(&mut self, action: Action) -> Option<Event> {
        let log = Arc::clone(&self.log);
        match action {
            Action::Fetch { fetch, from, bytes } => {
                let read = block_on(log.read(GROUP, from, bytes)).expect("reads");
                let batches = read.iter().map(|b| described(b.base, b.appended_at, &b.bytes)).collect();
                Some(Event::Fetched { fetch, batches })
            }
            Action::FetchDelayed { fetch, from, through, bytes } => {
                let page = block_on(log.delayed(GROUP, from, through, bytes)).expect("reads");
                let batches =
                    page.batches.iter().map(|b| described(b.base, b.appended_at, &b.bytes)).collect();
                Some(Event::Due { fetch, batches, next: page.next, due_next: page.due_next })
            }
            Action::Settle { token, fence, settlement } => {
                let done = block_on(log.settle(GROUP, vec![(fence, *settlement)]));
                Some(match done.map(|outcomes| outcomes[0]) {
                    Ok(Ok(done)) => {
                        Event::Committed { token, stamp: done.stamp, outbox_room: done.outbox_room }
                    }
                    Ok(Err(refusal)) => Event::CommitFailed(token, refusal.into()),
                    Err(error) => Event::CommitFailed(token, error),
                })
            }
            Action::Own { token, consumer } => {
                Some(match block_on(log.own(GROUP, SUBSCRIPTION, Some(consumer))) {
                    Ok(epoch) => Event::Owned(token, epoch),
                    Err(error) => Event::OwnFailed(token, error),
                })
            }
            Action::Deliver(delivery) => {
                self.delivered.push(delivery);
                None
            }
            Action::Confirm { consumer, request } => {
                self.confirmed.push((consumer, request));
                None
            }
            Action::Refuse { refusal: Refusal::TooManyAckRanges { offset }, .. } => {
                self.over_limit.push(offset);
                None
            }
            Action::WakeAt(_) => None,
            other => panic!("nobody asked for {other:?}"),
        }
    }

    fn join(&mut self, consumer: ConsumerId, kind: SubscriptionKind, holds: Vec<Place>) {
        self.handle(Event::Joined(Join {
            consumer,
            kind,
            priority: 0,
            ranges: Vec::new(),
            holds,
            seek_epoch: 0,
            batches: false,
        }));
        self.handle(Event::Credit { consumer, messages: 1_000, bytes: 1_000_000 });
    }

    fn ack(&mut self, delivery: &Delivery, request: u64) {
        let (consumer, epochs) = (delivery.consumer, delivery.epochs);
        let position = delivery.position;
        let target =
            vec![DelayedRange { deliver_at: position.deliver_at, range: OffsetRange::one(position.offset) }];
        self.handle(Event::Ack(ConsumerRequest { consumer, request, epochs, target }));
    }

    fn floor(&self) -> Offset {
        self.log.cursor_state(GROUP, SUBSCRIPTION).expect("is here").floor
    }
}

fn described(base: Offset, appended_at: UnixMs, bytes: &bytes::Bytes) -> BatchMeta {
    let batch = Batch::verify(bytes.clone()).expect("a batch");
    let meta = |message: &Message| MessageMeta {
        key_hash: message.key.as_deref().map_or(0, key_hash),
        bytes: message.body.len() as u32,
        acked: false,
    };
    BatchMeta {
        base,
        appended_at,
        deliver_at: batch.header().deliver_at,
        expire_at: batch.header().expire_at,
        messages: decode_messages(&batch).expect("messages").iter().map(meta).collect(),
    }
}

/// A batch of `count` messages with a delivery time; zero means immediately.
fn batch(count: u64, deliver_at: UnixMs) -> Batch {
    let mut builder = BatchBuilder::new(Codec::None);
    (0..count).for_each(|number| builder.push(&Message::new(format!("message {number}"))));
    let plain = builder.build().expect("a batch");
    let mut header = plain.header().clone();
    header.deliver_at = deliver_at;
    let mut bytes = Vec::new();
    header.encode(&mut bytes);
    bytes.extend_from_slice(&plain.bytes()[plain.header().header_bytes()..]);
    Batch::verify(bytes.into()).expect("a batch")
}

fn append(log: &MemoryLog, batch: Batch) {
    block_on(async { log.append(GROUP, batch, NOW, Box::new(())).await?.await }).expect("stored");
}

fn log(kind: SubscriptionKind) -> Arc<MemoryLog> {
    let log = Arc::new(MemoryLog::new(NOW));
    log.create(GROUP);
    let rules = SubscriptionRules { kind, attempts_max: Some(3), ..SubscriptionRules::default() };
    log.subscribe(GROUP, SUBSCRIPTION, rules);
    log
}

/// SUB-1, SUB-2.
#[test]
fn acks_are_confirmed_and_advance_the_floor() {
    let log = log(SubscriptionKind::Shared);
    (0..3).for_each(|_| append(&log, batch(4, UnixMs(0))));
    let mut driver = Driver::begin(&log, NOW);
    driver.join(ALICE, SubscriptionKind::Shared, Vec::new());
    driver.join(BOB, SubscriptionKind::Shared, Vec::new());
    let offsets: Vec<u64> = driver.delivered.iter().map(|delivery| delivery.position.offset.0).collect();
    assert_eq!(offsets, (0..12).collect::<Vec<_>>(), "all of them, once");
    for (delivery, request) in driver.delivered.clone().iter().rev().zip(1..) {
        driver.ack(delivery, request);
    }
    assert_eq!((driver.confirmed.len(), driver.floor()), (12, Offset(12)));
}

/// SUB-1: consumers keep the messages that they claim, and the rest is redelivered after the grace period.
#[test]
fn consumers_keep_their_messages_across_a_leader_change() {
    let log = log(SubscriptionKind::Shared);
    append(&log, batch(6, UnixMs(0)));
    let mut driver = Driver::begin(&log, NOW);
    driver.join(ALICE, SubscriptionKind::Shared, Vec::new());
    let before = driver.delivered.clone();
    driver.ack(&before[0], 1);

    let mut driver = Driver::begin(&log, NOW);
    driver.join(ALICE, SubscriptionKind::Shared, vec![Place::main(Offset(1)), Place::main(Offset(2))]);
    driver.join(BOB, SubscriptionKind::Shared, Vec::new());
    assert!(driver.delivered.is_empty(), "there is grace");
    driver.pass(2_000);
    let again: Vec<u64> = driver.delivered.iter().map(|delivery| delivery.position.offset.0).collect();
    assert_eq!(again, [3, 4, 5]);
    driver.ack(&before[1], 2);
    driver.ack(&before[5], 3);
    driver.confirmed.sort_unstable();
    assert_eq!(driver.confirmed, [(ALICE, 2), (ALICE, 3)], "late acks count, whoever has the message now");
    let cursor = log.cursor_state(GROUP, SUBSCRIPTION).expect("is here");
    assert_eq!((cursor.floor, cursor.settled), (Offset(2), vec![OffsetRange::one(Offset(5))]));
}

/// SUB-1: a consumer may claim more than its unacked limit, because its claims include uncommitted acks.
#[test]
fn claims_may_exceed_the_unacked_limit() {
    const HELD: u64 = 16_000;
    let log = log(SubscriptionKind::Shared);
    assert!(HELD as usize > DispatchBounds::default().unacked_consumer_max);
    (0..4).for_each(|_| append(&log, batch(HELD / 4 + 1, UnixMs(0))));
    Driver::begin(&log, NOW);
    let mut driver = Driver::begin(&log, NOW);
    driver.join(
        ALICE,
        SubscriptionKind::Shared,
        (0..HELD).map(|offset| Place::main(Offset(offset))).collect(),
    );
    driver.join(BOB, SubscriptionKind::Shared, Vec::new());
    driver.pass(2_000);
    let others: Vec<u64> = driver.delivered.iter().map(|delivery| delivery.position.offset.0).collect();
    assert_eq!(others, (HELD..HELD + 4).collect::<Vec<_>>());
}

/// SUB-1: a settlement that the partition refuses for too many ranges would block all later ones. Covers ordinary
/// and delayed messages.
#[test]
fn acks_of_claimed_messages_respect_the_range_limit() {
    for deliver_at in [UnixMs(0), NOW.plus_ms(1)] {
        let log = log(SubscriptionKind::Shared);
        append(&log, batch(8, deliver_at));
        let mut driver = Driver::begin(&log, NOW);
        driver.join(ALICE, SubscriptionKind::Shared, Vec::new());
        driver.pass(1);
        let kept: Vec<Delivery> = driver.delivered.iter().copied().skip(1).step_by(2).collect();

        let two = DispatchBounds { settled_ranges_max: 2, settled_delayed_max: 2, ..Default::default() };
        let mut driver = Driver::begin_within(two, &log, driver.now);
        driver.join(ALICE, SubscriptionKind::Shared, kept.iter().map(|delivery| delivery.position).collect());
        driver.pass(2_000);
        kept.iter().zip(1..).for_each(|(delivery, request)| driver.ack(delivery, request));
        let cursor = log.cursor_state(GROUP, SUBSCRIPTION).expect("is here");
        assert_eq!(cursor.settled.len() + cursor.delayed_settled.len(), 2, "{cursor:?}");
        assert_eq!(driver.over_limit, [Offset(5), Offset(7)]);

        let mut request = 4;
        while let Some(delivery) = driver.delivered.pop() {
            request += 1;
            driver.ack(&delivery, request);
        }
        kept[2..].iter().zip(request + 1..).for_each(|(delivery, request)| driver.ack(delivery, request));
        assert_eq!(driver.confirmed.len(), 8, "the acks succeed once the gaps are closed");
    }
}

/// SUB-6: the local clock is not enough, and no append advances the timestamp here.
#[test]
fn delayed_message_is_delivered_once_the_applied_timestamp_reaches_it() {
    let log = log(SubscriptionKind::Shared);
    append(&log, batch(1, NOW.plus_ms(500)));
    append(&log, batch(1, UnixMs(0)));
    let mut driver = Driver::begin(&log, NOW);
    driver.join(ALICE, SubscriptionKind::Shared, Vec::new());
    assert_eq!(driver.delivered.len(), 1, "the other one");
    driver.ack(&driver.delivered[0].clone(), 1);
    assert_eq!(driver.floor(), Offset(2), "the delayed message was passed and leaves no gap");
    driver.pass(499);
    assert_eq!(driver.delivered.len(), 1);
    driver.pass(1);
    assert_eq!(driver.delivered.last().map(|delivery| delivery.position.offset), Some(Offset(0)));
    driver.ack(&driver.delivered[1].clone(), 2);
    assert_eq!(driver.confirmed.len(), 2);
    let cursor = log.cursor_state(GROUP, SUBSCRIPTION).expect("is here");
    assert!(cursor.delayed_floor > driver.delivered[1].position, "nothing is left to be remembered");
    assert_eq!(cursor.delayed_settled, []);
}

/// SUB-3: the owner is committed before its first delivery, and an earlier dispatcher's settlements are fenced.
#[test]
fn owner_is_committed_and_fences_its_predecessor() {
    let log = log(SubscriptionKind::Failover);
    append(&log, batch(2, UnixMs(0)));
    let mut driver = Driver::begin(&log, NOW);
    driver.join(ALICE, SubscriptionKind::Failover, Vec::new());
    let cursor = log.cursor_state(GROUP, SUBSCRIPTION).expect("is here");
    assert_eq!((cursor.owner, cursor.owner_epoch), (Some(ALICE), 1));
    assert!(driver.delivered.iter().all(|delivery| delivery.epochs.owner == 1));
    let old = driver.delivered[0].epochs;
    let mut driver = Driver::begin(&log, NOW);
    driver.join(BOB, SubscriptionKind::Failover, Vec::new());
    driver.pass(2_000);
    assert_eq!(driver.delivered.len(), 2, "once the owner from before had its time to come back");
    let fence =
        CursorFence { subscription: SUBSCRIPTION, seek_epoch: old.seek, owner_epoch: Some(old.owner) };
    let settlement = Settlement { acked: vec![OffsetRange::one(Offset(0))], ..Settlement::default() };
    let late = block_on(log.settle(GROUP, vec![(fence, settlement)])).expect("one round");
    assert!(matches!(late[..], [Err(SubscriptionRefusal::StaleOwner { .. })]), "{late:?}");
}

/// SUB-1. Regression from the simulation: a leader whose clock was a year ahead delayed a message by a year.
#[test]
fn backoff_from_a_fast_clock_is_capped_by_the_rules() {
    let log = log(SubscriptionKind::Shared);
    append(&log, batch(1, UnixMs(0)));
    let year_ahead = NOW.plus_ms(365 * 24 * 3_600_000);
    let mut driver = Driver::begin(&log, year_ahead);
    driver.join(ALICE, SubscriptionKind::Shared, Vec::new());
    let Delivery { consumer, position, epochs, .. } = driver.delivered[0];
    driver.handle(Event::Nack(ConsumerRequest { consumer, request: 1, epochs, target: vec![position] }));

    let mut driver = Driver::begin(&log, NOW);
    driver.join(BOB, SubscriptionKind::Shared, Vec::new());
    driver.pass(2_000);
    assert!(driver.delivered.is_empty(), "it waits all the same");
    for _ in 0..3 {
        driver.handle(Event::Heartbeat(BOB));
        driver.pass(2_000);
    }
    assert_eq!(driver.delivered.iter().map(|delivery| delivery.attempt).collect::<Vec<_>>(), [2]);
}

/// A batch is delivered to its end, and the overdrawn credit is repaid before the next one.
#[test]
fn batch_is_delivered_whole_beyond_the_credit() {
    let log = log(SubscriptionKind::Exclusive);
    (0..3).for_each(|_| append(&log, batch(5, UnixMs(0))));
    let mut driver = Driver::begin(&log, NOW);
    let (kind, ranges, holds) = (SubscriptionKind::Exclusive, Vec::new(), Vec::new());
    let join = Join { consumer: ALICE, kind, priority: 0, ranges, holds, seek_epoch: 0, batches: true };
    driver.handle(Event::Joined(join));
    let credit = |messages| Event::Credit { consumer: ALICE, messages, bytes: 1_000 };
    driver.handle(credit(2));
    assert_eq!(driver.delivered.len(), 5, "the whole batch");
    driver.handle(credit(3));
    assert_eq!(driver.delivered.len(), 5, "three were owed");
    driver.handle(credit(1));
    assert_eq!(driver.delivered.len(), 10);
}
