//! A node's allowance under one storage or backlog limit.

use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use super::{Decision, IDLE_AFTER};
use crate::protocol::SpaceClaim;

/// Admitted bytes are pending for one to two of these periods, in which they are committed, measured and reported.
const PENDING_PERIOD: Duration = Duration::from_millis(500);

pub(super) struct Space {
    pub(super) limit: u64,
    /// The region's usage as of the last response, or 0 if it is not known.
    usage: u64,
    allowance: u64,
    /// Bytes admitted in the current period and in the one before.
    pending: [u64; 2],
    period_start: Instant,
    since_report: u64,
    /// Whether an early report has been requested since the last allowance.
    asked: bool,
    /// `None` while idle.
    touched: Option<Instant>,
}

impl Space {
    pub(super) fn new(limit: u64, now: Instant) -> Self {
        Self {
            limit,
            usage: 0,
            allowance: 0,
            pending: [0; 2],
            period_start: now,
            since_report: 0,
            asked: false,
            touched: None,
        }
    }

    pub(super) fn set_limit(&mut self, limit: u64) {
        if limit < self.limit {
            self.allowance = 0;
        }
        self.limit = limit;
    }

    /// Only measured usage refuses a batch. Any allowance admits one, so that a large batch is not starved.
    pub(super) fn decide(&mut self, bytes: u64, now: Instant, reporter: &Notify) -> Decision {
        if self.touched.replace(now).is_none() {
            self.period_start = now;
        }
        if self.usage.saturating_add(bytes) > self.limit {
            return Decision::Refused;
        }
        if self.allowance > 0 {
            return Decision::Granted;
        }
        if !std::mem::replace(&mut self.asked, true) {
            reporter.notify_one();
        }
        Decision::Pending
    }

    pub(super) fn take(&mut self, bytes: u64) {
        self.allowance = self.allowance.saturating_sub(bytes);
        self.pending[0] = self.pending[0].saturating_add(bytes);
        self.since_report = self.since_report.saturating_add(bytes);
    }

    /// The claim for the next report. An idle limit has none, and gives up its allowance.
    pub(super) fn claim(&mut self, now: Instant) -> Option<SpaceClaim> {
        if now >= self.touched? + IDLE_AFTER {
            *self = Self::new(self.limit, now);
            return None;
        }
        if now >= self.period_start + PENDING_PERIOD {
            (self.pending, self.period_start) = ([0, self.pending[0]], now);
        }
        self.since_report = 0;
        Some(SpaceClaim {
            pending: self.pending[0].saturating_add(self.pending[1]),
            allowance: self.allowance,
        })
    }

    pub(super) fn grant(&mut self, usage: u64, allowance: u64) {
        (self.usage, self.allowance) = (usage, allowance.saturating_sub(self.since_report));
        self.asked &= allowance == 0;
    }
}
