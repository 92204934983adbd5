//! The link state machine, which tracks health, detects stalls and schedules reconnects.
//!
//! Every stall has a reason. The sender reports events, and a watchdog infers a reason when the expected events do not
//! occur. A link is healthy only while probes make the round trip to the destination's applied state. In contrast,
//! RabbitMQ's federation showed "running" while its upstream was gone (#10), and Pulsar's replicators hang after bursts
//! (#25097).

mod backoff;
mod lag;
mod reason;
#[cfg(test)]
mod tests;

pub use self::backoff::Backoff;
pub use self::lag::{Heartbeat, Lag, LagMeter};
pub use self::reason::StallReason;

/// A link is stalled after this many milliseconds without progress while a reply is outstanding.
pub const STALL_MS: u64 = 5_000;
/// A link reconnects after it has been stalled for this many milliseconds.
pub const RECONNECT_MS: u64 = 30_000;
/// How often a probe is sent, in milliseconds.
pub const PROBE_EVERY_MS: u64 = 1_000;
/// A link is unhealthy after this many milliseconds without a probe reply.
pub const PROBE_FRESH_MS: u64 = 5_000;

const _: () = assert!(PROBE_EVERY_MS < PROBE_FRESH_MS && STALL_MS < RECONNECT_MS);

/// The state of a link, as operators see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkState {
    /// Waiting to connect, or for the connection.
    Connecting,
    /// Connected, and waiting for the destination's watermarks.
    Syncing,
    /// Replicating normally.
    Shipping,
    /// Not making progress, for the given reason.
    Stalled(StallReason),
    /// The histories differ. Only an operator can end this state.
    Diverged,
    /// An operator paused the link.
    Paused,
}

/// An input to the link state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The stream is established.
    Connected,
    /// The stream broke, or could not be opened.
    Lost,
    /// The destination reported its watermark.
    Synced,
    /// Something was sent and is not confirmed yet.
    Sent,
    /// The destination's watermark advanced.
    Progress {
        /// Whether anything is still unconfirmed.
        outstanding: bool,
    },
    /// One side reported why it cannot continue.
    Blocked(StallReason),
    /// A probe was answered.
    Probed {
        /// The probe's id.
        probe: u64,
    },
    /// The histories differ.
    Diverged,
    /// An operator pauses the link.
    Pause,
    /// An operator resumes the link, after a pause or a resolved divergence.
    Resume,
    /// The periodic tick.
    Tick,
}

/// An action for the caller to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Connect now.
    Connect,
    /// Close the stream.
    Close,
    /// Request the destination's watermarks again: [`crate::shipper::Event::Silence`].
    Resync,
    /// Send a probe, to be answered from the destination's applied state.
    Probe {
        /// An id that the reply echoes.
        probe: u64,
    },
}

/// One link from one region to another. Times are of one monotonic clock, in milliseconds.
#[derive(Clone, Debug)]
pub struct Link {
    state: LinkState,
    backoff: Backoff,
    /// When to connect; `None` while connected or connecting.
    connect_at: Option<u64>,
    /// Since when a frame or a request has been unanswered.
    waiting_since: Option<u64>,
    stalled_since: Option<u64>,
    probe: u64,
    probe_sent: Option<u64>,
    probe_answered: Option<u64>,
}

impl Link {
    /// Creates a link that connects on the first tick.
    pub fn new(now_ms: u64, backoff: Backoff) -> Self {
        Self {
            state: LinkState::Connecting,
            backoff,
            connect_at: Some(now_ms),
            waiting_since: None,
            stalled_since: None,
            probe: 0,
            probe_sent: None,
            probe_answered: None,
        }
    }

    /// Returns the current state.
    pub fn state(&self) -> LinkState {
        self.state
    }

    /// Whether the link is replicating and a probe was answered recently.
    pub fn is_healthy(&self, now_ms: u64) -> bool {
        let fresh = self.probe_answered.is_some_and(|at| now_ms.saturating_sub(at) <= PROBE_FRESH_MS);
        self.state == LinkState::Shipping && fresh
    }

    /// Handles an event. `jitter` is a random number in `0.0..1.0`, drawn by the caller.
    pub fn handle(&mut self, now_ms: u64, jitter: f64, event: Event) -> Vec<Action> {
        match (self.state, event) {
            (_, Event::Pause) => self.leave(LinkState::Paused),
            (LinkState::Paused | LinkState::Diverged, Event::Resume) => {
                self.state = LinkState::Connecting;
                self.connect_at = Some(now_ms);
                self.tick(now_ms)
            }
            // Only an operator ends these two states, so other events are ignored.
            (LinkState::Paused | LinkState::Diverged, _) | (_, Event::Resume) => Vec::new(),
            (_, Event::Diverged) => self.leave(LinkState::Diverged),
            (_, Event::Lost) => self.lose(now_ms, jitter),
            (LinkState::Connecting, Event::Connected) => {
                (self.state, self.connect_at) = (LinkState::Syncing, None);
                self.waiting_since = Some(now_ms);
                Vec::new()
            }
            (LinkState::Connecting, Event::Tick) => self.tick(now_ms),
            (LinkState::Connecting, _) | (_, Event::Connected) => Vec::new(),
            (_, Event::Tick) => self.watch(now_ms, jitter),
            (_, event) => self.progress(now_ms, event),
        }
    }

    fn progress(&mut self, now_ms: u64, event: Event) -> Vec<Action> {
        match event {
            Event::Sent => {
                self.waiting_since.get_or_insert(now_ms);
            }
            Event::Synced => {
                (self.waiting_since, self.stalled_since) = (None, None);
                self.state = LinkState::Shipping;
            }
            Event::Progress { outstanding } => {
                self.waiting_since = outstanding.then_some(now_ms);
                self.stalled_since = None;
                self.state = LinkState::Shipping;
                self.backoff.reset();
            }
            Event::Blocked(reason) => self.stall(now_ms, reason),
            Event::Probed { probe } if probe == self.probe => {
                self.probe_answered = Some(now_ms);
                if self.state == LinkState::Stalled(StallReason::ProbeLost) {
                    (self.state, self.stalled_since) = (LinkState::Shipping, None);
                }
            }
            _ => {}
        }
        Vec::new()
    }

    /// Runs the watchdog: detects stalls, reconnects and sends probes.
    fn watch(&mut self, now_ms: u64, jitter: f64) -> Vec<Action> {
        let mut actions = Vec::new();
        if self.stalled_since.is_some_and(|at| now_ms.saturating_sub(at) >= RECONNECT_MS) {
            actions.push(Action::Close);
            actions.extend(self.lose(now_ms, jitter));
            return actions;
        }
        let waited = self.waiting_since.is_some_and(|at| now_ms.saturating_sub(at) >= STALL_MS);
        let unanswered = self.probe_sent.is_some_and(|at| {
            now_ms.saturating_sub(self.probe_answered.unwrap_or(at).max(at)) >= PROBE_FRESH_MS
        });
        if waited {
            let syncing = self.state == LinkState::Syncing;
            self.waiting_since = Some(now_ms);
            self.stall(now_ms, if syncing { StallReason::NoAnswer } else { StallReason::NoProgress });
            actions.push(Action::Resync);
        } else if unanswered {
            self.stall(now_ms, StallReason::ProbeLost);
        }
        let due = self.probe_sent.is_none_or(|at| {
            let answered = self.probe_answered.is_some_and(|answer| answer >= at);
            now_ms.saturating_sub(at) >= if answered { PROBE_EVERY_MS } else { PROBE_FRESH_MS }
        });
        if due {
            self.probe += 1;
            self.probe_sent = Some(now_ms);
            actions.push(Action::Probe { probe: self.probe });
        }
        actions
    }

    /// Enters the stalled state. An inferred reason does not replace a reported one.
    fn stall(&mut self, now_ms: u64, reason: StallReason) {
        let named = matches!(self.state, LinkState::Stalled(known) if !known.is_inferred());
        if !(named && reason.is_inferred()) {
            self.state = LinkState::Stalled(reason);
        }
        self.stalled_since.get_or_insert(now_ms);
    }

    fn lose(&mut self, now_ms: u64, jitter: f64) -> Vec<Action> {
        self.forget();
        self.state = LinkState::Connecting;
        self.connect_at = Some(now_ms.saturating_add(self.backoff.next_ms(jitter)));
        Vec::new()
    }

    fn leave(&mut self, state: LinkState) -> Vec<Action> {
        if self.state == state {
            return Vec::new();
        }
        self.forget();
        self.state = state;
        vec![Action::Close]
    }

    fn forget(&mut self) {
        (self.connect_at, self.waiting_since, self.stalled_since) = (None, None, None);
        (self.probe_sent, self.probe_answered) = (None, None);
    }

    fn tick(&mut self, now_ms: u64) -> Vec<Action> {
        match self.connect_at {
            Some(at) if at <= now_ms => {
                self.connect_at = None;
                vec![Action::Connect]
            }
            _ => Vec::new(),
        }
    }
}
