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
    pub(crate) fn wait(&mut self, input: PartitionInput) -> Option<PartitionInput> {
        match &mut self.state {
            State::Dispatching(_) => Some(input),
            // The buffer is full. Dropping an attach closes its response channel, and the consumer attaches again.
            State::Beginning(waiting) if waiting.len() >= WAITING_MAX => None,
            State::Beginning(waiting) => {
                waiting.push(input);
                None
            }
        }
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
