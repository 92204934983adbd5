//! Tests that invalid requests are refused with the right reason, have no effect and leave the stream open.

use meridian_api::{CursorError, CursorState, LogBounds, SeekTo, SubscriptionRefusal};
use meridian_consume_core::subscription::{
    Action, BatchMeta, ConsumerRequest, Delivery, DispatchBounds, Dispatcher, Epochs, Event, Join, KeyRange,
    MessageMeta, Refusal, Stopped, Token,
};
use meridian_model::subscription::{DelayedRange, SubscriptionKind, SubscriptionRules};
use meridian_model::{ConsumerId, Offset, OffsetRange, Place, UnixMs};

const ALICE: ConsumerId = ConsumerId::from_u128(1);
const BOB: ConsumerId = ConsumerId::from_u128(2);
const MESSAGES: u64 = 6;
const LEASE_MS: u64 = 1_000;
const START: u64 = 1_000_000;

fn one(position: Place) -> DelayedRange {
    DelayedRange { deliver_at: position.deliver_at, range: OffsetRange::one(position.offset) }
}

/// A dispatcher over a log of six messages, and its latest actions.
struct Fixture {
    dispatcher: Dispatcher,
    now: u64,
    done: Vec<Action>,
}

impl Fixture {
    fn new(kind: SubscriptionKind) -> Self {
        let rules = SubscriptionRules { kind, lease_ms: LEASE_MS, ..SubscriptionRules::default() };
        let cursor = CursorState { rules, dispatch_epoch: 5, seek_epoch: 2, ..CursorState::default() };
        let log = LogBounds { end: Offset(MESSAGES), ..LogBounds::default() };
        let dispatcher = Dispatcher::new(cursor, log, DispatchBounds::default(), UnixMs(START), false);
        Self { dispatcher, now: START, done: Vec::new() }
    }

    /// Alice holds two of the six messages. In a shared subscription Bob has joined and holds none.
    fn begun(kind: SubscriptionKind) -> (Self, Vec<Delivery>) {
        let mut fixture = Self::new(kind);
        fixture.join(ALICE, kind, &[]);
        if kind.is_owned() {
            fixture.keep(Event::Owned(fixture.asked(), 1));
        }
        let Some(Action::Fetch { fetch, .. }) =
            fixture.first(|action| matches!(action, Action::Fetch { .. }))
        else {
            panic!("nothing is fetched: {:?}", fixture.done)
        };
        let messages =
            (0..MESSAGES).map(|key| MessageMeta { key_hash: key << 60, bytes: 10, acked: false }).collect();
        let zero = UnixMs(0);
        let batch = BatchMeta {
            base: Offset(0),
            appended_at: UnixMs(1),
            deliver_at: zero,
            expire_at: zero,
            messages,
        };
        fixture.keep(Event::Fetched { fetch, batches: vec![batch] });
        fixture.handle(Event::Credit { consumer: ALICE, messages: 2, bytes: 100 });
        let deliveries = fixture.done.iter().filter_map(|action| match action {
            Action::Deliver(delivery) => Some(*delivery),
            _ => None,
        });
        let deliveries: Vec<Delivery> = deliveries.collect();
        assert_eq!(deliveries.len(), 2);
        if kind == SubscriptionKind::Shared {
            fixture.join(BOB, kind, &[]);
        }
        (fixture, deliveries)
    }

    fn handle(&mut self, event: Event) {
        self.done.clear();
        self.keep(event);
    }

    fn keep(&mut self, event: Event) {
        self.dispatcher.handle(UnixMs(self.now), event, &mut self.done);
    }

    fn first(&self, which: impl Fn(&Action) -> bool) -> Option<Action> {
        self.done.iter().find(|action| which(action)).cloned()
    }

    fn asked(&self) -> Token {
        let token = self.done.iter().find_map(|action| match action {
            Action::Own { token, .. } | Action::Settle { token, .. } => Some(*token),
            _ => None,
        });
        token.unwrap_or_else(|| panic!("nothing is to be committed: {:?}", self.done))
    }

    fn join(&mut self, consumer: ConsumerId, kind: SubscriptionKind, ranges: &[KeyRange]) {
        let (ranges, holds) = (ranges.to_vec(), Vec::new());
        let keep = std::mem::take(&mut self.done);
        self.handle(Event::Joined(Join {
            consumer,
            kind,
            priority: 0,
            ranges,
            holds,
            seek_epoch: 2,
            batches: false,
        }));
        self.done.splice(0..0, keep);
    }

    fn ack(&mut self, consumer: ConsumerId, offset: u64, epochs: Epochs) {
        let target = vec![one(Place::main(Offset(offset)))];
        self.handle(Event::Ack(ConsumerRequest { consumer, request: 7, epochs, target }));
    }

    #[track_caller]
    fn refused(&self) -> Refusal {
        let refusals = self.done.iter().filter_map(|action| match action {
            Action::Refuse { refusal, .. } => Some(*refusal),
            _ => None,
        });
        let refusals: Vec<Refusal> = refusals.collect();
        assert_eq!(refusals.len(), 1, "{:?}", self.done);
        let settles = self.done.iter().any(|action| matches!(action, Action::Settle { .. }));
        assert!(!settles, "nothing comes of it: {:?}", self.done);
        refusals[0]
    }
}

#[test]
fn ack_of_a_message_not_held_is_refused() {
    let (mut fixture, deliveries) = Fixture::begun(SubscriptionKind::Shared);
    let (offset, epochs) = (deliveries[0].position.offset, deliveries[0].epochs);
    fixture.ack(ALICE, 4, epochs);
    assert_eq!(fixture.refused(), Refusal::NotHeld { offset: Offset(4) });
    fixture.ack(BOB, offset.0, epochs);
    assert_eq!(fixture.refused(), Refusal::Foreign { offset });
    fixture.ack(ConsumerId::from_u128(3), offset.0, epochs);
    assert_eq!(fixture.refused(), Refusal::UnknownConsumer);
    fixture.ack(ALICE, offset.0, epochs);
    fixture.asked();
}

#[test]
fn request_with_one_message_that_is_not_held_has_no_effect() {
    let (mut fixture, deliveries) = Fixture::begun(SubscriptionKind::Shared);
    let (epochs, bad) = (deliveries[0].epochs, Place::main(Offset(4)));
    let positions = vec![deliveries[0].position, bad, deliveries[1].position];
    let incoming = ConsumerRequest { consumer: ALICE, request: 7, epochs, target: positions.clone() };
    let ack = ConsumerRequest {
        consumer: ALICE,
        request: 7,
        epochs,
        target: positions.into_iter().map(one).collect(),
    };
    for event in [Event::Extend(incoming.clone()), Event::Nack(incoming), Event::Ack(ack)] {
        fixture.handle(event);
        assert_eq!(fixture.refused(), Refusal::NotHeld { offset: bad.offset });
        assert!(
            !fixture.done.contains(&Action::Confirm { consumer: ALICE, request: 7 }),
            "{:?}",
            fixture.done
        );
    }
}

/// An ordinary message is not held under a delayed position.
#[test]
fn request_with_a_wrong_delivery_time_is_refused() {
    let (mut fixture, deliveries) = Fixture::begun(SubscriptionKind::Shared);
    let (offset, epochs) = (deliveries[0].position.offset, deliveries[0].epochs);
    let wrong = Place { deliver_at: UnixMs(5), offset };
    let incoming = |target| ConsumerRequest { consumer: ALICE, request: 7, epochs, target };
    fixture.handle(Event::Ack(ConsumerRequest {
        consumer: ALICE,
        request: 7,
        epochs,
        target: vec![one(wrong)],
    }));
    assert_eq!(fixture.refused(), Refusal::NotHeld { offset });
    fixture.handle(Event::Nack(incoming(vec![wrong])));
    assert_eq!(fixture.refused(), Refusal::NotHeld { offset });
    fixture.handle(Event::Extend(incoming(vec![wrong])));
    assert_eq!(fixture.refused(), Refusal::NotHeld { offset });
}

#[test]
fn lease_extension_is_confirmed_at_once_and_only_for_held_messages() {
    let (mut fixture, deliveries) = Fixture::begun(SubscriptionKind::Shared);
    let [first, second] = [deliveries[0].position, deliveries[1].position];
    let epochs = deliveries[0].epochs;
    let confirmed = Action::Confirm { consumer: ALICE, request: 7 };
    let longer = |target| Event::Extend(ConsumerRequest { consumer: ALICE, request: 7, epochs, target });
    fixture.handle(longer(vec![first, second]));
    assert!(fixture.done.contains(&confirmed), "{:?}", fixture.done);
    fixture.ack(ALICE, first.offset.0, epochs);
    fixture.handle(longer(vec![first]));
    assert_eq!(fixture.refused(), Refusal::NotHeld { offset: first.offset });
    assert!(!fixture.done.contains(&confirmed), "{:?}", fixture.done);
}

/// A late ack of a delayed message that no dispatcher can have delivered.
#[test]
fn late_ack_of_a_message_not_due_is_refused() {
    let (mut fixture, deliveries) = Fixture::begun(SubscriptionKind::Shared);
    let epochs = Epochs { dispatch: 4, ..deliveries[0].epochs };
    let early = Place { deliver_at: UnixMs(START), offset: Offset(5) };
    fixture.handle(Event::Ack(ConsumerRequest {
        consumer: ALICE,
        request: 7,
        epochs,
        target: vec![one(early)],
    }));
    assert_eq!(fixture.refused(), Refusal::NotDue { offset: Offset(5) });
}

/// The partition refuses a command that was valid by the dispatcher's state, so the dispatcher must be replaced.
#[test]
fn dispatcher_stops_when_the_partition_refuses_a_settlement() {
    let (mut fixture, deliveries) = Fixture::begun(SubscriptionKind::Shared);
    fixture.ack(ALICE, deliveries[0].position.offset.0, deliveries[0].epochs);
    let gone = SubscriptionRefusal::Unknown;
    fixture.handle(Event::CommitFailed(fixture.asked(), gone.into()));
    assert_eq!(fixture.done, [Action::Stop(Stopped::Refused(gone))]);
    fixture.handle(Event::Tick);
    assert_eq!(fixture.done, [], "and does nothing more");
}

/// An epoch begun for another subscription does not resolve the settlement in flight here.
#[test]
fn epoch_of_another_subscription_does_not_resolve_an_unknown_outcome() {
    let (mut fixture, deliveries) = Fixture::begun(SubscriptionKind::Shared);
    fixture.ack(ALICE, deliveries[0].position.offset.0, deliveries[0].epochs);
    let token = fixture.asked();
    let begun = |dispatch_epoch, token| {
        let rules = SubscriptionRules { lease_ms: LEASE_MS, ..SubscriptionRules::default() };
        let cursor = CursorState { rules, dispatch_epoch, seek_epoch: 2, ..CursorState::default() };
        Event::Begun { token, cursor: Box::new(cursor) }
    };
    fixture.handle(begun(9, None));
    assert_eq!(
        (fixture.dispatcher.epochs().dispatch, &fixture.done[..]),
        (9, &[][..]),
        "it is still in flight"
    );
    fixture.handle(Event::CommitFailed(token, CursorError::Indeterminate("a test".into())));
    let Some(Action::Begin(asked)) = fixture.first(|action| matches!(action, Action::Begin(_))) else {
        panic!("{:?}", fixture.done)
    };
    fixture.handle(begun(10, None));
    assert!(fixture.first(|action| matches!(action, Action::Settle { .. })).is_none(), "not its own");
    fixture.handle(begun(11, Some(asked)));
    assert!(
        fixture.first(|action| matches!(action, Action::Settle { .. })).is_some(),
        "it looked, and repeats"
    );
}

#[test]
fn ack_after_lease_expiry_is_refused() {
    let (mut fixture, deliveries) = Fixture::begun(SubscriptionKind::Shared);
    let (offset, epochs) = (deliveries[0].position.offset, deliveries[0].epochs);
    fixture.now += LEASE_MS;
    fixture.handle(Event::Tick);
    fixture.ack(ALICE, offset.0, epochs);
    assert_eq!(fixture.refused(), Refusal::LeaseEnded { offset });
}

#[test]
fn ack_with_a_wrong_epoch_is_refused() {
    let (mut fixture, deliveries) = Fixture::begun(SubscriptionKind::Exclusive);
    let epochs = deliveries[0].epochs;
    assert_eq!(epochs, Epochs { dispatch: 5, owner: 1, seek: 2 });
    fixture.ack(ALICE, 0, Epochs { dispatch: 6, ..epochs });
    assert_eq!(fixture.refused(), Refusal::UnknownEpoch { got: 6, current: 5 });
    fixture.ack(ALICE, 0, Epochs { owner: 0, ..epochs });
    assert_eq!(fixture.refused(), Refusal::StaleOwner { got: 0, current: 1 });
    fixture.ack(ALICE, 0, Epochs { seek: 1, ..epochs });
    assert_eq!(fixture.refused(), Refusal::StaleSeek { got: 1, current: 2 });
}

#[test]
fn cumulative_ack_needs_an_owner_and_covers_only_delivered_messages() {
    let (mut fixture, deliveries) = Fixture::begun(SubscriptionKind::Shared);
    let target = |below: u64, epochs| {
        Event::AckCumulative(ConsumerRequest { consumer: ALICE, request: 7, epochs, target: Offset(below) })
    };
    fixture.handle(target(1, deliveries[0].epochs));
    assert_eq!(fixture.refused(), Refusal::CumulativeShared);
    let (mut fixture, deliveries) = Fixture::begun(SubscriptionKind::Exclusive);
    fixture.handle(target(4, deliveries[0].epochs));
    let settled = fixture.first(|action| matches!(action, Action::Settle { .. }));
    let Some(Action::Settle { settlement, .. }) = settled else { panic!("{:?}", fixture.done) };
    assert_eq!(settlement.acked, [OffsetRange::new(Offset(0), Offset(2))], "the two it has");
    let refusal =
        Action::Refuse { consumer: ALICE, request: Some(7), refusal: Refusal::NotHeld { offset: Offset(2) } };
    assert!(fixture.done.contains(&refusal), "{:?}", fixture.done);
}

#[test]
fn join_is_refused_for_a_wrong_kind_or_a_second_exclusive_consumer() {
    let (mut fixture, _) = Fixture::begun(SubscriptionKind::Exclusive);
    fixture.done.clear();
    fixture.join(BOB, SubscriptionKind::Shared, &[]);
    assert_eq!(fixture.refused(), Refusal::OtherKind { is: SubscriptionKind::Exclusive });
    fixture.done.clear();
    fixture.join(BOB, SubscriptionKind::Exclusive, &[]);
    assert_eq!(fixture.refused(), Refusal::OwnerPresent);
}

#[test]
fn key_ranges_belong_to_one_consumer() {
    let mut fixture = Fixture::new(SubscriptionKind::KeyShared);
    let range = |first, last| KeyRange { first, last };
    fixture.join(ALICE, SubscriptionKind::KeyShared, &[range(0, 100)]);
    fixture.done.clear();
    fixture.join(BOB, SubscriptionKind::KeyShared, &[range(100, 200)]);
    assert_eq!(fixture.refused(), Refusal::RangeTaken);
    fixture.done.clear();
    fixture.join(BOB, SubscriptionKind::KeyShared, &[]);
    assert_eq!(fixture.refused(), Refusal::RangesMixed);
}

#[test]
fn credit_and_seek_targets_are_bounded() {
    let (mut fixture, _) = Fixture::begun(SubscriptionKind::Shared);
    let DispatchBounds { credit_messages_max, credit_bytes_max, .. } = DispatchBounds::default();
    let overflow = Refusal::CreditOverflow { messages: credit_messages_max, bytes: credit_bytes_max };
    for (messages, bytes) in [(credit_messages_max + 1, 1), (1, credit_bytes_max + 1), (u64::MAX, u64::MAX)] {
        fixture.handle(Event::Credit { consumer: BOB, messages, bytes });
        assert_eq!(fixture.refused(), overflow);
    }
    fixture.handle(Event::Seek { consumer: ALICE, request: 7, to: SeekTo::Offset(Offset(MESSAGES + 1)) });
    let (to, start, end) = (Offset(MESSAGES + 1), Offset(0), Offset(MESSAGES));
    assert_eq!(fixture.refused(), Refusal::SeekOutside { to, start, end });
    let to = SeekTo::Offset(Offset(MESSAGES));
    fixture.handle(Event::Seek { consumer: ALICE, request: 7, to });
    assert_eq!(fixture.done.first(), Some(&Action::Seek { consumer: ALICE, request: 7, to }));
}

#[test]
fn drain_completes_once_all_acks_are_committed() {
    let (mut fixture, deliveries) = Fixture::begun(SubscriptionKind::Shared);
    fixture.handle(Event::Draining(ALICE));
    assert!(!fixture.done.contains(&Action::DrainComplete(ALICE)), "it holds two");
    let target = deliveries.iter().map(|delivery| one(delivery.position)).collect();
    fixture.handle(Event::Ack(ConsumerRequest {
        consumer: ALICE,
        request: 7,
        epochs: deliveries[0].epochs,
        target,
    }));
    let token = fixture.asked();
    assert!(!fixture.done.contains(&Action::DrainComplete(ALICE)), "its acks are not durable");
    fixture.handle(Event::Committed { token, stamp: UnixMs(START), outbox_room: 0 });
    let confirmed = Action::Confirm { consumer: ALICE, request: 7 };
    assert_eq!(fixture.done[..2], [confirmed, Action::DrainComplete(ALICE)]);
}
