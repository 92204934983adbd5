//! Requeues the dead letters of a deleted destination for the subscription's current one.
//!
//! The choice is committed in the source partition before a dead letter is sent, so neither a later leader nor a later
//! change of the settings can send it to a second topic.

use meridian_cluster::failures::catch_up;
use meridian_control::ControlMachine;
use meridian_machine::command::SubscriptionCommand;
use meridian_model::LogId;
use meridian_model::feature::Feature;
use meridian_proto::v1::{ErrorReason, Failure};

use super::route::route;
use super::{DeadLetters, Outbox, propose};
use crate::dead_letters::resolver::current_destination;

impl DeadLetters {
    /// Redirects an outbox whose destination this node does not know. Every failure is retryable, so that the dead
    /// letters move soon after an operator has provided a destination.
    pub(super) async fn redirect(&self, outbox: &Outbox) -> Result<(), Failure> {
        self.replacement(outbox)?;
        // A destination that is missing from this node's stale metadata also looks deleted.
        catch_up(&self.control).await?;
        let to = self.replacement(outbox)?;
        let (group, id) = (&outbox.group, outbox.subscription);
        let redirect =
            SubscriptionCommand::Redirect { stamp: group.stamp(), id, from: outbox.destination, to };
        let proposed = propose(group, redirect).await;
        // The dispatcher counts destinations against their limit, and must recount.
        self.dispatch.settled_elsewhere(group.id(), id).await;
        proposed
    }

    fn replacement(&self, outbox: &Outbox) -> Result<LogId, Failure> {
        let waits = |why: &str| Failure::new(ErrorReason::Unavailable, why);
        let look = |machine: &ControlMachine| {
            if route(machine, outbox).is_some() {
                return Err(waits("this node's metadata did not include the destination yet"));
            }
            current_destination(machine, outbox.group.id(), outbox.subscription).ok_or_else(|| {
                waits("the destination topic was deleted; recreate it or set another in the subscription")
            })
        };
        let to = self
            .control
            .with_state(look)
            .ok_or_else(|| waits("this node does not know the cluster yet"))??;
        match self.control.feature_level().allows(Feature::DeadLetterRedirect) {
            true => Ok(to),
            false => {
                Err(waits("the destination topic was deleted; redirecting needs `meridian upgrade finalize`"))
            }
        }
    }
}
