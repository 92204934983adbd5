//! Where the dead letters of a partition go: to the partition of the same number of the retry topic or the dead-letter
//! topic, as far as that has so many.

use std::sync::Arc;

use meridian_dispatch::Letterbox;
use meridian_machine::control::ControlMachine;
use meridian_model::{GroupId, LogId, SubscriptionId};

use crate::control_plane::ControlPlane;

/// By the control state applied here.
pub(crate) struct Letterboxes {
    pub(crate) control: Arc<ControlPlane>,
}

/// The history that takes new dead letters of a partition. `None`: the settings name no topic that exists.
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

impl Letterbox for Letterboxes {
    fn destination(&self, group: GroupId, subscription: SubscriptionId) -> Option<LogId> {
        self.control.look(|machine| current_destination(machine, group, subscription)).flatten()
    }
}
