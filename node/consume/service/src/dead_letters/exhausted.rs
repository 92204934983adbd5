//! Puts messages that have used up their attempts into the outbox while no consumer is attached.
//!
//! A last attempt that fails while the destination is missing, or the outbox is full, is only counted. A dispatcher
//! dead-letters the message later, but there is none without consumers.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::StreamExt;
use meridian_api::ActiveRegion;
use meridian_machine::command::{SettlePart, SubscriptionCommand};
use meridian_machine::partition::{PartitionMachine, SubscriptionView};
use meridian_model::limits::{DEAD_LETTER_DESTINATIONS_MAX, DEAD_LETTERS_MAX, SETTLE_ITEMS_MAX};
use meridian_model::subscription::{DeadLetter, Settlement};
use meridian_model::{GroupId, LogId, Place, SubscriptionId};
use meridian_raft::Group;
use meridian_replica::AsPartition;

use super::{CONCURRENCY, DeadLetters, propose};
use crate::dead_letters::resolver::current_destination;

/// Subscriptions that had exhausted messages and no consumer at the last sweep.
pub(super) type Unattended = BTreeSet<(GroupId, SubscriptionId)>;

impl DeadLetters {
    /// Acts only on subscriptions that the previous sweep found too: consumers detach briefly whenever the rules or the
    /// leader change, and may still hold such a message.
    pub(super) async fn sweep_exhausted(&self, before: &Unattended) -> Unattended {
        let mut found = Vec::new();
        for group in self.registry.all().into_iter().filter(|group| group.is_leader()) {
            let ids = group.view().partition(|machine| {
                let waiting = machine.subscriptions().filter(|view| exhausted(view).next().is_some());
                waiting.map(|view| view.id()).collect::<Vec<_>>()
            });
            for id in ids.unwrap_or_default() {
                let is_active =
                    matches!(group.partition().active_region(id), None | Some(ActiveRegion::Here));
                if is_active && self.dispatch.presence(group.id(), id).consumers == 0 {
                    found.push((Arc::clone(&group), id));
                }
            }
        }
        let unattended = found.iter().map(|(group, id)| (group.id(), *id)).collect();
        found.retain(|(group, id)| before.contains(&(group.id(), *id)));
        futures::stream::iter(found)
            .for_each_concurrent(CONCURRENCY, |(group, id)| self.dead_letter_exhausted(group, id))
            .await;
        unattended
    }

    async fn dead_letter_exhausted(&self, group: Arc<Group>, id: SubscriptionId) {
        let to = self.control.with_state(|machine| current_destination(machine, group.id(), id)).flatten();
        let part = to.and_then(|to| group.view().partition(|machine| settlement(machine, id, to))).flatten();
        let Some(part) = part else { return };
        let settle = SubscriptionCommand::Settle { stamp: group.stamp(), parts: vec![part] };
        if let Err(failure) = propose(&group, settle).await {
            let (source, why) = (self.label(group.id(), id), failure.message);
            tracing::debug!(source, why, "failed to dead-letter messages that have used up their attempts");
        }
        self.dispatch.settled_elsewhere(group.id(), id).await;
    }
}

fn exhausted<'a>(view: &SubscriptionView<'a>) -> impl Iterator<Item = Place> + use<'a> {
    let limited = view.rules().attempts_max.map(|max| {
        view.attempts().filter(move |(_, attempts)| attempts.count >= max).map(|(place, _)| place)
    });
    limited.into_iter().flatten()
}

/// Dead-letters as many exhausted messages as fit into the outbox. Returns `None` if there are none or it is full.
fn settlement(machine: &PartitionMachine, id: SubscriptionId, destination: LogId) -> Option<SettlePart> {
    let view = machine.subscription(id)?;
    if view.outbox().filter(|(other, _)| *other != destination).count() >= DEAD_LETTER_DESTINATIONS_MAX {
        return None;
    }
    let queued: usize = view.outbox().map(|(_, to)| to.letters.len()).sum();
    let mut settlement = Settlement::default();
    for place in exhausted(&view).take(DEAD_LETTERS_MAX.saturating_sub(queued).min(SETTLE_ITEMS_MAX)) {
        let letter = DeadLetter { offset: place.offset, destination };
        match place.is_delayed() {
            true => settlement.delayed.dead.push((place.deliver_at, letter)),
            false => settlement.dead.push(letter),
        }
    }
    let (seek_epoch, owner_epoch) = (view.seek_epoch(), Some(view.owner_epoch()));
    (settlement.items() > 0).then_some(SettlePart { id, seek_epoch, owner_epoch, settlement })
}
