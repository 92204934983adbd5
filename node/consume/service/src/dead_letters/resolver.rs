//! Chooses the destination of a partition's dead letters.
//!
//! It is the retry or dead-letter topic's partition with the same number, modulo that topic's partition count.

use std::sync::Arc;

use meridian_cluster::control_plane::ControlPlane;
use meridian_consume_runtime::DeadLetterResolver;
use meridian_control::ControlMachine;
use meridian_model::{GroupId, LogId, SubscriptionId};

/// Resolves destinations from the control state applied on this node.
pub struct ControlStateResolver {
    /// The control plane.
    pub control: Arc<ControlPlane>,
}

/// Returns the log that receives a partition's new dead letters, or `None` if the settings name no existing topic.
pub(crate) fn current_destination(
    machine: &ControlMachine,
    group: GroupId,
    id: SubscriptionId,
) -> Option<LogId> {
    let (topic, number) = machine.group(group)?;
    let subscription = machine.subscriptions_of(&topic.name).find(|known| known.id == id)?;
    let to = subscription.settings.letters_to(&subscription.topic)?;
    let to = machine.topic(to).filter(|topic| !topic.deleting)?;
    Some(to.partitions.get(number as usize % to.partitions.len().max(1))?.log)
}

impl DeadLetterResolver for ControlStateResolver {
    fn destination(&self, group: GroupId, subscription: SubscriptionId) -> Option<LogId> {
        self.control.with_state(|machine| current_destination(machine, group, subscription)).flatten()
    }
}
