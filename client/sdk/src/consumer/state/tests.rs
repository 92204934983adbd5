//! Step-by-step tests of the consumer's state machine.

use futures::FutureExt;
use meridian_proto::v1::subscribe_request::Request;
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::*;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::ConsumerState;
use crate::Error;
use crate::consumer::credit::Amount;
use crate::consumer::delivery::Delivery;
use crate::consumer::hold::Revoked;
use crate::consumer::outbox::ActionKind;

const WALL_MS: u64 = 1_000_000;

fn range(from: u64, to: u64) -> DeliveredRange {
    DeliveredRange { from, to, deliver_at_ms: 0 }
}

struct Fixture {
    state: ConsumerState,
    ready: mpsc::UnboundedReceiver<Result<Vec<Delivery>, Error>>,
    now: Instant,
}

impl Fixture {
    fn new(extends: bool) -> Self {
        let (now, (out, ready)) = (Instant::now(), mpsc::unbounded_channel());
        let capacity = Amount { messages: 100, bytes: 100_000 };
        let mut state = ConsumerState::new(out, capacity, 1_000, extends, now);
        state.begin(now);
        let mut fixture = Self { state, ready, now };
        fixture.name(1, 0, SourceState::Attached);
        fixture
    }

    fn apply(&mut self, response: Response) {
        self.state.apply(response, self.now, WALL_MS).expect("makes sense");
    }

    fn name(&mut self, source: u32, partition: u32, state: SourceState) {
        let (topic, log_id) = ("t".into(), vec![partition as u8 + 1; 16].into());
        let source = SubscribeSource { source, topic, partition, state: state.into(), log_id, failure: None };
        self.apply(Response::Source(source));
    }

    fn deliver(&mut self, source: u32, offsets: std::ops::Range<u64>) -> Vec<Delivery> {
        let messages = offsets.map(|offset| DeliveredMessage {
            message: Some(StoredMessage { offset, body: "body".into(), ..Default::default() }),
            attempt: 1,
            lease_until_ms: WALL_MS + 20_000,
            deliver_at_ms: 0,
        });
        let epochs = Some(DeliveryEpochs { dispatch: 5, owner: 0, seek: 1 });
        self.apply(Response::Messages(DeliveredMessages {
            source,
            epochs,
            messages: messages.collect(),
            credit_bytes: 40,
        }));
        let mut came = Vec::new();
        while let Ok(block) = self.ready.try_recv() {
            for delivery in block.expect("messages") {
                self.state.taken(Amount::one(delivery.cost_bytes));
                assert!(delivery.hold.give());
                came.push(delivery);
            }
        }
        came
    }

    fn next(&mut self) -> Option<Request> {
        self.state.next_request(self.now)
    }

    fn next_ack(&mut self) -> (u64, Vec<(u64, u64)>) {
        match self.next() {
            Some(Request::Ack(ack)) => {
                assert_eq!(ack.epochs, Some(DeliveryEpochs { dispatch: 5, owner: 0, seek: 1 }));
                (ack.request, ack.ranges.iter().map(|range| (range.from, range.to)).collect())
            }
            other => panic!("{other:?}"),
        }
    }

    fn confirm(&mut self, request: u64) {
        self.apply(Response::Confirmed(SubscribeConfirmed { requests: vec![request] }));
    }

    fn refuse(&mut self, request: u64, reason: ErrorReason) {
        let failure = Some(Failure::new(reason, "no"));
        self.apply(Response::Refused(SubscribeRefused { request, failure }));
    }
}

#[tokio::test]
async fn acks_coalesce_and_resolve_on_confirmation() {
    let mut fixture = Fixture::new(false);
    let came = fixture.deliver(1, 0..6);
    let first = fixture.state.submit(ActionKind::Ack, &came[2].hold);
    let (request, ranges) = fixture.next_ack();
    assert_eq!(ranges, [(2, 3)]);
    let rest = [5, 3, 4, 0].map(|at: usize| fixture.state.submit(ActionKind::Ack, &came[at].hold));
    assert!(fixture.next().is_none(), "one at a time");
    assert!(first.now_or_never().is_none());
    fixture.confirm(request);
    let (request, ranges) = fixture.next_ack();
    assert_eq!(ranges, [(0, 1), (3, 6)]);
    fixture.confirm(request);
    for settling in rest {
        settling.now_or_never().expect("known").expect("durable");
    }
    assert_eq!((came[5].revoked(), came[1].is_revoked()), (Some(Revoked::Settled), false));
    let again = fixture.state.submit(ActionKind::Ack, &came[5].hold).now_or_never().expect("known at once");
    assert_eq!(again.expect_err("settled").refusal(), Some(ErrorReason::NotHeld));
}

#[tokio::test]
async fn cumulative_ack_does_not_repeat_earlier_acks() {
    let mut fixture = Fixture::new(false);
    let came = fixture.deliver(1, 0..7);
    let first = fixture.state.ack_up_to(&came[2].hold);
    let (request, ranges) = fixture.next_ack();
    assert_eq!(ranges, [(0, 3)]);
    let again = fixture.state.ack_up_to(&came[2].hold);
    let second = fixture.state.ack_up_to(&came[5].hold);
    fixture.confirm(request);
    first.now_or_never().expect("known").expect("durable");
    assert!(again.now_or_never().is_none(), "it was asked once more");
    let (request, ranges) = fixture.next_ack();
    assert_eq!(ranges, [(2, 6)], "only the last one is named again");
    fixture.confirm(request);
    second.now_or_never().expect("known").expect("durable");
    assert!(!came[6].is_revoked());
}

#[tokio::test]
async fn revoked_message_does_not_fail_other_acks() {
    let mut fixture = Fixture::new(false);
    let came = fixture.deliver(1, 0..4);
    let settling: Vec<_> = came.iter().map(|one| fixture.state.submit(ActionKind::Ack, &one.hold)).collect();
    let (mut refused, mut confirmed) = (0, 0);
    while let Some(Request::Ack(ack)) = fixture.next() {
        match ack.ranges.iter().any(|range| (range.from..range.to).contains(&2)) {
            true => fixture.refuse(ack.request, ErrorReason::LeaseEnded),
            false => fixture.confirm(ack.request),
        }
        match ack.ranges.iter().any(|range| (range.from..range.to).contains(&2)) {
            true => refused += 1,
            false => confirmed += 1,
        }
    }
    assert_eq!((refused, confirmed), (3, 2));
    let outcomes = settling.into_iter().map(|one| one.now_or_never().expect("known").is_ok());
    assert_eq!(outcomes.collect::<Vec<_>>(), [true, true, false, true]);
    assert_eq!(came[2].revoked(), Some(Revoked::LeaseEnded));
}

#[tokio::test]
async fn retryable_rejection_is_resent_later() {
    let mut fixture = Fixture::new(false);
    let came = fixture.deliver(1, 0..2);
    let settling = fixture.state.ack_up_to(&came[1].hold);
    let (request, ranges) = fixture.next_ack();
    assert_eq!(ranges, [(0, 2)]);
    fixture.refuse(request, ErrorReason::Unavailable);
    assert!(fixture.next().is_none());
    fixture.now = fixture.state.next_due(fixture.now);
    let (request, ranges) = fixture.next_ack();
    assert_eq!(ranges, [(0, 2)]);
    fixture.confirm(request);
    settling.now_or_never().expect("known").expect("durable");
}

#[tokio::test]
async fn reconnect_resends_acks_but_not_nacks() {
    let mut fixture = Fixture::new(false);
    let came = fixture.deliver(1, 0..5);
    let ack = fixture.state.submit(ActionKind::Ack, &came[1].hold);
    let nack = fixture.state.submit(ActionKind::Nack, &came[2].hold);
    let (_, nacked) = (fixture.next_ack(), fixture.next());
    assert!(matches!(nacked, Some(Request::Nack(nack)) if nack.ranges == [range(2, 3)]));
    fixture.state.broken();
    let error = nack.now_or_never().expect("known").expect_err("in doubt");
    assert!(matches!(error, Error::Indeterminate { .. }));
    let (holds, credit) = fixture.state.begin(Instant::now());
    let ranges: Vec<_> = holds[0].ranges.iter().map(|range| (range.from, range.to)).collect();
    assert_eq!((ranges, holds[0].seek_epoch, credit.messages), (vec![(0, 2), (3, 5)], 1, 100));
    assert!(fixture.next().is_none(), "the partition is not attached yet");
    fixture.name(8, 0, SourceState::Attached);
    let (request, ranges) = fixture.next_ack();
    assert_eq!(ranges, [(1, 2)]);
    fixture.confirm(request);
    ack.now_or_never().expect("known").expect("durable");
    fixture.apply(Response::Revoked(SubscribeRevoked {
        source: 8,
        ranges: vec![range(3, 4)],
        reason: RevokeReason::NotKept.into(),
    }));
    assert_eq!(came[3].revoked(), Some(Revoked::NotKept));
}

#[tokio::test]
async fn detached_partition_delays_only_its_own_acks() {
    let mut fixture = Fixture::new(false);
    fixture.name(2, 1, SourceState::Attached);
    let (here, there) = (fixture.deliver(1, 0..1), fixture.deliver(2, 7..8));
    let first = fixture.state.submit(ActionKind::Ack, &here[0].hold);
    let (lost, _) = fixture.next_ack();
    fixture.name(1, 0, SourceState::Detached);
    let other = fixture.state.submit(ActionKind::Ack, &there[0].hold);
    let (request, ranges) = fixture.next_ack();
    assert_eq!(ranges, [(7, 8)]);
    fixture.confirm(request);
    other.now_or_never().expect("known").expect("durable");
    fixture.confirm(lost);
    assert!(first.now_or_never().is_none(), "an answer to what was given up is no answer");
    fixture.name(1, 0, SourceState::Attached);
    assert_eq!(fixture.next_ack().1, [(0, 1)]);
}

#[tokio::test]
async fn ended_partition_reports_error_and_fails_its_acks() {
    let mut fixture = Fixture::new(false);
    let came = fixture.deliver(1, 0..2);
    let settling = fixture.state.submit(ActionKind::Ack, &came[0].hold);
    let failure = Some(Failure::new(ErrorReason::NotFound, "the topic is gone"));
    let (topic, log_id, state) = ("t".into(), vec![1; 16].into(), SourceState::Ended.into());
    fixture.apply(Response::Source(SubscribeSource {
        source: 1,
        topic,
        partition: 0,
        state,
        log_id,
        failure,
    }));
    let error = settling.now_or_never().expect("known").expect_err("gone");
    assert_eq!(error.refusal(), Some(ErrorReason::NotFound));
    assert!(came[1].is_revoked());
    assert!(matches!(fixture.ready.try_recv(), Ok(Err(_))), "the application is told");
}

#[tokio::test]
async fn revoked_queued_messages_are_skipped_and_return_credit() {
    let mut fixture = Fixture::new(false);
    let epochs = Some(DeliveryEpochs::default());
    let messages = (0..100).map(|offset| DeliveredMessage {
        message: Some(StoredMessage { offset, ..Default::default() }),
        ..Default::default()
    });
    fixture.apply(Response::Messages(DeliveredMessages {
        source: 1,
        epochs,
        messages: messages.collect(),
        credit_bytes: 101,
    }));
    assert!(fixture.next().is_none());
    let (ranges, reason) = (vec![range(0, 60)], RevokeReason::Sought.into());
    fixture.apply(Response::Revoked(SubscribeRevoked { source: 1, ranges, reason }));
    let mut seen = 0;
    while let Ok(block) = fixture.ready.try_recv() {
        for delivery in block.expect("messages") {
            fixture.state.taken(Amount::one(delivery.cost_bytes));
            seen += u32::from(delivery.hold.give());
        }
    }
    assert_eq!(seen, 40);
    assert!(
        matches!(fixture.next(), Some(Request::Credit(more)) if (more.messages, more.bytes) == (100, 101))
    );
}

#[tokio::test]
async fn leases_are_extended_at_half_their_time_while_messages_are_held() {
    let mut fixture = Fixture::new(true);
    let came = fixture.deliver(1, 0..3);
    let ack = fixture.state.submit(ActionKind::Ack, &came[1].hold);
    let (request, _) = fixture.next_ack();
    fixture.confirm(request);
    ack.now_or_never().expect("known").expect("durable");
    let due = fixture.state.held.next_extension().expect("held");
    assert_eq!((due - fixture.now).as_secs(), 10);
    fixture.now = due;
    let extended = std::iter::from_fn(|| fixture.next()).find_map(|request| match request {
        Request::Extend(extend) => Some(extend.ranges),
        _ => None,
    });
    assert_eq!(extended, Some(vec![range(0, 1), range(2, 3)]));
}

#[tokio::test]
async fn heartbeats_are_sent_and_node_silence_is_detected() {
    let mut fixture = Fixture::new(false);
    let opened =
        SubscribeOpened { consumer_id: vec![1; 16].into(), silence_ms_max: 9_000, heartbeat_ms: 1_000 };
    fixture.apply(Response::Opened(opened));
    assert!(fixture.next().is_none());
    let begun = fixture.now;
    let due = fixture.state.next_due(begun);
    assert_eq!((due - begun).as_secs(), 3);
    fixture.now = due;
    assert!(matches!(fixture.next(), Some(Request::Heartbeat(_))));
    assert!(fixture.next().is_none());
    assert_eq!((fixture.state.silent_at() - begun).as_secs(), 3, "three heartbeats of the node");
}

#[tokio::test]
async fn drain_stops_credit_and_ends_on_confirmation() {
    let mut fixture = Fixture::new(false);
    let came = fixture.deliver(1, 0..2);
    let drained = fixture.state.drain();
    assert!(matches!(fixture.next(), Some(Request::Drain(_))));
    assert!(fixture.next().is_none());
    let acked = fixture.state.ack_up_to(&came[1].hold);
    let (request, _) = fixture.next_ack();
    fixture.state.broken();
    let (_, credit) = fixture.state.begin(Instant::now());
    assert_eq!(credit.messages, 0, "it does not ask for more on another stream either");
    assert!(matches!(fixture.next(), Some(Request::Drain(_))), "which is told anew");
    fixture.name(4, 0, SourceState::Attached);
    let (again, _) = fixture.next_ack();
    assert!(again > request);
    fixture.confirm(again);
    acked.now_or_never().expect("known").expect("durable");
    fixture.apply(Response::Drained(SubscribeDrained {}));
    drained.now_or_never().expect("known").expect("nothing is held");
    assert!(fixture.state.is_drained());
}

#[tokio::test]
async fn ended_consumer_fails_pending_and_new_requests() {
    let mut fixture = Fixture::new(false);
    let came = fixture.deliver(1, 0..2);
    let (sent, waiting) = (
        fixture.state.submit(ActionKind::Ack, &came[0].hold),
        fixture.state.seek(None, SubscriptionStart::default()),
    );
    fixture.next_ack();
    fixture.state.end(Some(Error::internal("it was enough")));
    for settling in [sent, waiting] {
        let outcome = settling.now_or_never().expect("known");
        assert!(matches!(outcome, Err(Error::Indeterminate { .. })));
    }
    assert!(matches!(fixture.ready.try_recv(), Ok(Err(Error::Refused(_)))));
    let late = fixture.state.submit(ActionKind::Ack, &came[1].hold).now_or_never().expect("known at once");
    assert!(matches!(late, Err(Error::Refused(_))));
}

#[tokio::test]
async fn invalid_responses_are_rejected() {
    let mut fixture = Fixture::new(false);
    let lag = SubscribeLag { source: 99, backlog_messages: 1 };
    assert!(fixture.state.apply(Response::Lag(lag), Instant::now(), WALL_MS).is_err());
    let messages = (0..66_000).map(|offset| DeliveredMessage {
        message: Some(StoredMessage { offset, ..Default::default() }),
        ..Default::default()
    });
    let flood = DeliveredMessages { source: 1, epochs: None, messages: messages.collect(), credit_bytes: 0 };
    assert!(fixture.state.apply(Response::Messages(flood), Instant::now(), WALL_MS).is_err());
}
