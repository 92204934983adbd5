//! Converts the state machine's types to those of the `Cursors` trait, field by field.

use meridian_api::CursorState;
use meridian_machine::PartitionMachine;
use meridian_machine::partition::SubscriptionView;
use meridian_model::subscription::DelayedRange;

pub(super) fn cursor_state(
    view: &SubscriptionView<'_>,
    machine: &PartitionMachine,
    outbox_room: usize,
) -> CursorState {
    let delayed_settled = view
        .delayed_settled()
        .flat_map(|(deliver_at, set)| set.iter().map(move |range| DelayedRange { deliver_at, range }));
    CursorState {
        subscription: view.id(),
        rules: view.rules().clone(),
        dispatch_epoch: machine.dispatch_epoch(),
        owner: view.owner(),
        owner_epoch: view.owner_epoch(),
        seek_epoch: view.seek_epoch(),
        kept_from: view.kept_from(),
        floor: view.floor(),
        settled: view.settled().iter().collect(),
        delayed_from: view.delayed_from(),
        delayed_floor: view.delayed_floor(),
        delayed_settled: delayed_settled.collect(),
        attempts: view.attempts().collect(),
        outbox_room,
        destinations: view.outbox().map(|(destination, _)| destination).collect(),
        stamp: machine.last_stamp(),
    }
}
