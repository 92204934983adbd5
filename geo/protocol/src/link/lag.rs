//! Measures replication lag in messages, in bytes and in time on the origin's clock.
//!
//! The clocks of two regions are never subtracted. Each heartbeat gives the log's end offset at a time on the origin's
//! clock. The lag is the time between the last heartbeat that the watermark covers and the newest one. So it is
//! accurate to one heartbeat interval, and an origin that resumes after an idle period does not appear to lag.

use std::collections::VecDeque;

use meridian_model::{Offset, UnixMs, limits};

/// An origin's periodic report of a log's end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The time on the origin's clock.
    pub at: UnixMs,
    /// The committed end offset (exclusive).
    pub end: Offset,
    /// The total bytes of all batches below `end`, since the log began.
    pub bytes: u64,
}

/// The replication lag as of the newest heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// Offsets that are neither stored nor skipped.
    pub messages: u64,
    /// Their size in bytes, accurate to one heartbeat interval.
    pub bytes: u64,
    /// An upper bound in milliseconds on the origin's clock. It excludes the time since the newest heartbeat: see
    /// [`LagMeter::silent_ms`].
    pub ms: u64,
}

/// Computes one origin log's lag from its heartbeats and the watermark.
#[derive(Clone, Debug, Default)]
pub struct LagMeter {
    /// In time order. The first is the last one that the watermark covers, if any is covered.
    samples: VecDeque<Heartbeat>,
    covered: bool,
    watermark: Offset,
    /// When the last heartbeat arrived, on the local clock.
    received_ms: Option<u64>,
}

impl LagMeter {
    /// Creates a meter without heartbeats.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records a heartbeat. `now_ms` is from a local monotonic clock. A heartbeat is ignored as stale if it is not
    /// newer than the newest one, or has a lower end offset.
    pub fn heard(&mut self, now_ms: u64, beat: Heartbeat) {
        if self.samples.back().is_some_and(|newest| beat.at <= newest.at || beat.end < newest.end) {
            return;
        }
        self.received_ms = Some(now_ms);
        self.samples.push_back(beat);
        if self.samples.len() > limits::GEO_LAG_SAMPLES_MAX {
            // Drop every second sample, but keep the first and the newest. The bound gets coarser and stays valid.
            let (mut at, last) = (0, self.samples.len() - 1);
            self.samples.retain(|_| {
                at += 1;
                at == 1 || at > last || at % 2 == 1
            });
        }
        self.settle();
    }

    /// Records a watermark. Lower values than the current one are ignored.
    pub fn reached(&mut self, watermark: Offset) {
        self.watermark = self.watermark.max(watermark);
        self.settle();
    }

    /// Returns the lag, or `None` before the first heartbeat.
    pub fn lag(&self) -> Option<Lag> {
        let (first, newest) = (self.samples.front()?, self.samples.back()?);
        if newest.end <= self.watermark {
            return Some(Lag::default());
        }
        Some(Lag {
            messages: newest.end.0 - self.watermark.0,
            bytes: newest.bytes.saturating_sub(if self.covered { first.bytes } else { 0 }),
            ms: newest.at.0 - first.at.0,
        })
    }

    /// Returns the local milliseconds since the last heartbeat. Appends during that time are unknown (GEO-7).
    pub fn silent_ms(&self, now_ms: u64) -> Option<u64> {
        self.received_ms.map(|at| now_ms.saturating_sub(at))
    }

    /// Returns the number of retained heartbeats.
    pub fn samples(&self) -> usize {
        self.samples.len()
    }

    /// Drops all covered samples except the last.
    fn settle(&mut self) {
        while self.samples.get(1).is_some_and(|second| second.end <= self.watermark) {
            self.samples.pop_front();
        }
        self.covered = self.samples.front().is_some_and(|first| first.end <= self.watermark);
    }
}
