//! Queues the letters of a deleted destination for the subscription's current one.
//!
//! The choice is committed in the source partition before a letter is sent, so a later leader, or a later change of the
//! settings, cannot send the same letter to a second topic.

use meridian_machine::command::SubscriptionCommand;
use meridian_machine::control::ControlMachine;
use meridian_model::LogId;
use meridian_model::feature::Feature;
use meridian_proto::v1::{ErrorReason, Failure};

use super::route::route;
use super::{DeadLetters, Outbox, propose};
use crate::letterbox::current_destination;
use crate::services::answers::catch_up;

impl DeadLetters {
    /// Redirects an outbox whose destination this node does not know. Every failure is retryable, so that the letters
    /// move soon after an operator has provided a destination.
    pub(super) async fn redirect(&self, outbox: &Outbox) -> Result<(), Failure> {
        self.replacement(outbox)?;
        // A destination that this node has not heard of yet looks deleted too.
        catch_up(&self.control).await?;
        let to = self.replacement(outbox)?;
        let (group, id) = (&outbox.group, outbox.subscription);
        let redirect =
            SubscriptionCommand::Redirect { stamp: group.stamp(), id, from: outbox.destination, to };
        let proposed = propose(group, redirect).await;
        // The dispatcher counts destinations against their bound, and must count again.
        self.room.settled_elsewhere(group.id(), id).await;
        proposed
    }

    fn replacement(&self, outbox: &Outbox) -> Result<LogId, Failure> {
        let waits = |why: &str| Failure::new(ErrorReason::Unavailable, why);
        let look = |machine: &ControlMachine| {
            if route(machine, outbox).is_some() {
                return Err(waits("this node had not heard of their destination yet"));
            }
            current_destination(machine, outbox.group.id(), outbox.subscription).ok_or_else(|| {
                waits("their topic was deleted: create it again, or name another one in the subscription")
            })
        };
        let to =
            self.control.look(look).ok_or_else(|| waits("this node does not know the cluster yet"))??;
        match self.control.feature_level().allows(Feature::DeadLetterRedirect) {
            true => Ok(to),
            false => Err(waits("their topic was deleted: they move after `meridian upgrade finalize`")),
        }
    }
}
