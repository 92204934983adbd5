//! A handle for acking, nacking and extending messages from any task.

use std::sync::Arc;

use tokio::time::Instant;

use super::credit::Amount;
use super::delivery::Delivery;
use super::outbox::ActionKind;
use super::settings::start_to_wire;
use super::settling::Settling;
use super::sources::Lag;
use super::state::{ConsumerState, SharedState};
use crate::Start;

/// Acks, nacks and extends the messages of one consumer. It is cheap to clone, and concurrent calls are coalesced into
/// few requests.
#[derive(Clone, Debug)]
pub struct Settler {
    shared_state: Arc<SharedState>,
}

impl Settler {
    pub(super) fn new(shared_state: Arc<SharedState>) -> Self {
        Self { shared_state }
    }

    /// Acknowledges the message. Once the future resolves, no consumer of the subscription gets the message again,
    /// except after a seek. The ack is resent if its response is lost.
    pub fn ack(&self, delivery: &Delivery) -> Settling {
        self.submit(ActionKind::Ack, delivery)
    }

    /// Acknowledges the message and every earlier message of its partition that the application has received and not
    /// nacked. Messages still in the prefetch queue are not included, and earlier acks keep their own results.
    pub fn ack_cumulative(&self, delivery: &Delivery) -> Settling {
        self.update(|state| state.ack_up_to(&delivery.hold))
    }

    /// Reports a failed attempt, so that the message is redelivered after the backoff.
    ///
    /// If the response is lost, the future fails with [`crate::Error::Indeterminate`]: the attempt may or may not be
    /// counted, but the message is redelivered either way.
    pub fn nack(&self, delivery: &Delivery) -> Settling {
        self.submit(ActionKind::Nack, delivery)
    }

    /// Renews the message's lease for its full length.
    pub fn extend(&self, delivery: &Delivery) -> Settling {
        self.submit(ActionKind::Extend, delivery)
    }

    fn submit(&self, kind: ActionKind, delivery: &Delivery) -> Settling {
        self.update(|state| state.submit(kind, &delivery.hold))
    }

    /// Updates the state, and wakes the stream task only if it has something to send, not for every ack.
    fn update(&self, submit: impl FnOnce(&mut ConsumerState) -> Settling) -> Settling {
        let mut state = self.shared_state.state.lock();
        let settling = submit(&mut state);
        let wakeup = state.needs_wakeup();
        drop(state);
        if wakeup {
            self.shared_state.wakeup.notify_one();
        }
        settling
    }

    pub(super) fn seek(&self, only: Option<(&str, u32)>, to: Start) -> Settling {
        let settling = self.shared_state.state.lock().seek(only, start_to_wire(to));
        self.shared_state.wakeup.notify_one();
        settling
    }

    pub(super) fn drain(&self) -> Settling {
        let settling = self.shared_state.state.lock().drain();
        self.shared_state.wakeup.notify_one();
        settling
    }

    pub(super) fn close(&self) {
        self.shared_state.state.lock().close();
        self.shared_state.wakeup.notify_one();
    }

    pub(super) fn lag(&self) -> Vec<Lag> {
        self.shared_state.state.lock().lag()
    }

    pub(super) fn last_heard(&self) -> Instant {
        self.shared_state.state.lock().last_heard()
    }

    /// Records that the application has taken messages from the queue.
    pub(super) fn taken(&self, gone: Amount) {
        let due = self.shared_state.state.lock().taken(gone);
        if due {
            self.shared_state.wakeup.notify_one();
        }
    }
}
