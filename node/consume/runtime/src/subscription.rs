//! The runtime state of one subscription in one partition: its dispatcher and its consumers' channels.

use std::collections::BTreeMap;

use meridian_consume_core::subscription::Dispatcher;
use meridian_model::{ConsumerId, LogId, UnixMs};
use meridian_proto::v1::subscribe_response::Response;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::attached::{AttachmentId, PartitionInput};
use crate::frames::FrameFormat;

/// Maximum inputs buffered while a dispatcher starts.
const WAITING_MAX: usize = 1_024;

/// An attached consumer and its response channel.
pub(crate) struct Consumer {
    pub(crate) attachment: AttachmentId,
    pub(crate) format: FrameFormat,
    pub(crate) responses: mpsc::Sender<Response>,
}

/// Whether the dispatcher has started.
pub(crate) enum State {
    /// The command that begins the dispatch epoch is not committed yet. Inputs are buffered.
    Beginning(Vec<PartitionInput>),
    Dispatching(Box<Dispatcher>),
}

/// A subscription that a partition's task serves.
pub(crate) struct ServedSubscription {
    /// Distinguishes this dispatcher from earlier ones of the same subscription.
    pub(crate) generation: u64,
    pub(crate) state: State,
    pub(crate) consumers: BTreeMap<ConsumerId, Consumer>,
    pub(crate) wake_at: Option<UnixMs>,
    /// The control index of the settings that the dispatcher started with.
    pub(crate) rules_at: u64,
    /// Whether messages go to a dead-letter topic after their last attempt.
    pub(crate) has_dead_letters: bool,
    /// The backlog last reported to consumers, and when.
    pub(crate) reported_lag: Option<u64>,
    pub(crate) lag_reported_at: Option<Instant>,
    /// Since when the subscription has had no consumers.
    pub(crate) idle_since: Option<UnixMs>,
}

impl ServedSubscription {
    pub(crate) fn new(generation: u64) -> Self {
        Self {
            generation,
            state: State::Beginning(Vec::new()),
            consumers: BTreeMap::new(),
            wake_at: None,
            rules_at: 0,
            has_dead_letters: false,
            reported_lag: None,
            lag_reported_at: None,
            idle_since: None,
        }
    }

    /// Buffers the input while the dispatcher starts; otherwise returns it.
    ///
    /// If the buffer is full, the input's attachment is closed and none of its inputs takes effect. The consumer's
    /// session then refuses its pending requests as retryable, and attaches again.
    pub(crate) fn wait(&mut self, input: PartitionInput) -> Option<PartitionInput> {
        let State::Beginning(waiting) = &mut self.state else { return Some(input) };
        let attachment = input.attachment();
        let is_same = |other: &PartitionInput| other.attachment() == attachment;
        if waiting.len() >= WAITING_MAX {
            // Dropping the attach closes the response channel.
            waiting.retain(|other| !is_same(other));
        } else if matches!(input, PartitionInput::Attach { .. }) || waiting.iter().any(is_same) {
            // Inputs of a closed attachment would be ignored later, so they take no space.
            waiting.push(input);
        }
        None
    }

    /// The id of the log, or `None` while the dispatcher starts.
    pub(crate) fn log(&self) -> Option<LogId> {
        match &self.state {
            State::Dispatching(dispatcher) => Some(dispatcher.log()),
            State::Beginning(_) => None,
        }
    }

    /// The consumer, if this is its current attachment.
    pub(crate) fn attached(&self, attachment: AttachmentId) -> Option<&Consumer> {
        self.consumers.get(&attachment.consumer).filter(|consumer| consumer.attachment == attachment)
    }

    /// Schedules a tick no later than `at`.
    pub(crate) fn wake(&mut self, at: UnixMs) {
        self.wake_at = Some(self.wake_at.map_or(at, |before| before.min(at)));
    }
}

#[cfg(test)]
mod tests {
    use meridian_consume_core::subscription::Join;
    use meridian_model::subscription::SubscriptionKind;
    use meridian_model::{GroupId, SubscriptionId};
    use meridian_proto::v1::SubscribeHeartbeat;
    use meridian_proto::v1::subscribe_request::Request;

    use super::*;
    use crate::attached::Attach;

    fn attach(served: &mut ServedSubscription, number: u64) -> (AttachmentId, mpsc::Receiver<Response>) {
        let (subscription, consumer) = (SubscriptionId(1), ConsumerId::from_u128(u128::from(number)));
        let attachment = AttachmentId { subscription, consumer, number };
        let (kind, ranges, holds) = (SubscriptionKind::Shared, Vec::new(), Vec::new());
        let join = Join { consumer, kind, priority: 0, ranges, holds, seek_epoch: 0, batches: false };
        let attach =
            Attach { group: GroupId(3), subscription, join, source: 1, batches: false, places_only: false };
        let (responses, receiver) = mpsc::channel(1);
        let input = PartitionInput::Attach { attachment, attach: Box::new(attach), responses };
        assert!(served.wait(input).is_none());
        (attachment, receiver)
    }

    #[test]
    fn starting_dispatcher_closes_the_attachment_that_overflows_its_buffer() {
        let mut served = ServedSubscription::new(1);
        let (quiet, quiet_responses) = attach(&mut served, 1);
        let (busy, busy_responses) = attach(&mut served, 2);
        for _ in 0..WAITING_MAX {
            let request = Box::new(Request::Heartbeat(SubscribeHeartbeat {}));
            assert!(served.wait(PartitionInput::Request { attachment: busy, request }).is_none());
        }
        assert!(busy_responses.is_closed());
        assert!(!quiet_responses.is_closed());
        let State::Beginning(waiting) = &served.state else { panic!("the dispatcher has not started") };
        assert_eq!(waiting.iter().map(PartitionInput::attachment).collect::<Vec<_>>(), [Some(quiet)]);
    }
}
