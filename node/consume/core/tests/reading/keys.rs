//! SUB-5: a key moves only after its earlier messages are settled.

use meridian_api::{CursorState, LogBounds};
use meridian_consume_core::subscription::{
    Action, BatchMeta, ConsumerRequest, DispatchBounds, Dispatcher, Epochs, Event, Join, MessageMeta,
};
use meridian_model::subscription::{DelayedRange, SubscriptionKind, SubscriptionRules};
use meridian_model::{ConsumerId, Offset, OffsetRange, UnixMs};

const ALICE: ConsumerId = ConsumerId::from_u128(1);
const NOW: UnixMs = UnixMs(1_000_000);
const KIND: SubscriptionKind = SubscriptionKind::KeyShared;

/// Six messages of one key.
fn dispatcher() -> Dispatcher {
    let rules = SubscriptionRules { kind: KIND, ..SubscriptionRules::default() };
    let cursor = CursorState { rules, dispatch_epoch: 5, ..CursorState::default() };
    let log = LogBounds { end: Offset(6), ..LogBounds::default() };
    Dispatcher::new(cursor, log, DispatchBounds::default(), NOW, false)
}

fn handle(dispatcher: &mut Dispatcher, event: Event) -> Vec<Action> {
    let mut out = Vec::new();
    dispatcher.handle(NOW, event, &mut out);
    out
}

fn fetched_from(actions: &[Action]) -> Option<Offset> {
    actions.iter().find_map(|action| match action {
        Action::Fetch { from, .. } => Some(*from),
        _ => None,
    })
}

fn batch(base: u64, count: usize) -> BatchMeta {
    BatchMeta {
        base: Offset(base),
        appended_at: UnixMs(1),
        deliver_at: UnixMs(0),
        expire_at: UnixMs(0),
        messages: vec![MessageMeta { key_hash: 9, bytes: 10, acked: false }; count],
    }
}

/// Regression from a random schedule: a message that is not read cannot block its key.
#[test]
fn message_acked_before_its_fetch_is_still_fetched() {
    let mut dispatcher = dispatcher();
    let (ranges, holds) = (Vec::new(), Vec::new());
    let join =
        Join { consumer: ALICE, kind: KIND, priority: 0, ranges, holds, seek_epoch: 0, batches: false };
    let asked = handle(&mut dispatcher, Event::Joined(join));
    let fetch = asked.iter().find_map(|action| match action {
        Action::Fetch { fetch, .. } => Some(*fetch),
        _ => None,
    });
    let target = vec![DelayedRange { deliver_at: UnixMs(0), range: OffsetRange::new(Offset(3), Offset(4)) }];
    let epochs = Epochs { dispatch: 4, owner: 0, seek: 0 };
    let late =
        handle(&mut dispatcher, Event::Ack(ConsumerRequest { consumer: ALICE, request: 1, epochs, target }));
    assert!(late.iter().any(|action| matches!(action, Action::Settle { .. })), "{late:?}");
    let batches = vec![batch(0, 3)];
    let next = handle(&mut dispatcher, Event::Fetched { fetch: fetch.expect("a fetch"), batches });
    assert_eq!(fetched_from(&next), Some(Offset(3)), "{next:?}");
}
