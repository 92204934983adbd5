//! Applies changed link settings to a running sender.

use meridian_geo_protocol::link::{Event as LinkEvent, LinkState};
use meridian_model::feature::FeatureLevel;
use meridian_model::link::Link;

use super::outbound::Outbound;
use super::selection::SelectedLogs;
use super::shipping::frame_bytes;
use super::token_bucket::TokenBucket;

/// The burst size of a link's bandwidth cap, in milliseconds at the capped rate.
const CAP_BURST_MS: u64 = 1_000;

impl Outbound {
    /// Applies the link's settings. Its bandwidth cap is divided among `nodes`.
    pub(super) fn apply_link(&mut self, now_ms: u64, link: Link, nodes: u32) {
        let before = std::mem::replace(&mut self.link, link);
        self.apply_cap(now_ms, &before, nodes);
        let diverged = self.watchdog.state() == LinkState::Diverged;
        if self.link.paused {
            self.notify_watchdog(now_ms, LinkEvent::Pause);
        } else if before.paused || (diverged && before.version != self.link.version) {
            self.resume(now_ms);
        } else if self.needs_new_stream(&before) {
            self.reconnect(now_ms);
        }
    }

    /// Takes the cluster's feature level. Only a handshake sets the level of a stream, so a change reconnects.
    pub(super) fn set_cluster_level(&mut self, now_ms: u64, level: FeatureLevel) {
        if std::mem::replace(&mut self.cluster_level, level) != level {
            self.reconnect(now_ms);
        }
    }

    fn apply_cap(&mut self, now_ms: u64, before: &Link, nodes: u32) {
        let share = self.link.bytes_per_second.map(|bytes| bytes / u64::from(nodes.max(1)));
        match (&mut self.bucket, share) {
            (Some(bucket), Some(share)) => bucket.set_rate(share, now_ms),
            (bucket, share) => *bucket = share.map(|share| TokenBucket::new(share, CAP_BURST_MS, now_ms)),
        }
        if before.bytes_per_second != self.link.bytes_per_second {
            for shipper in self.lanes.values_mut().filter_map(|lane| lane.shipper.as_mut()) {
                shipper.set_frame_bytes(frame_bytes(&self.link));
            }
        }
    }

    /// Whether the stream was opened with settings that no longer hold. A link that is not connected does not sit out
    /// its backoff once it has other endpoints to try.
    fn needs_new_stream(&self, before: &Link) -> bool {
        let listed = self.endpoint.as_ref().is_some_and(|endpoint| self.link.endpoints.contains(endpoint));
        let moved = before.endpoints != self.link.endpoints && !(self.welcomed && listed);
        moved || before.tokens.shown != self.link.tokens.shown
    }

    /// Restarts every lane, and connects.
    fn resume(&mut self, now_ms: u64) {
        let logs =
            self.lanes.values().map(|lane| ((lane.selected.group, lane.selected.log), lane.selected.clone()));
        let logs = logs.collect();
        self.set_logs(now_ms, SelectedLogs::new());
        self.set_logs(now_ms, logs);
        self.notify_watchdog(now_ms, LinkEvent::Resume);
    }

    /// Closes the stream and dials at once. A link that waits for an operator stays as it is.
    fn reconnect(&mut self, now_ms: u64) {
        if matches!(self.watchdog.state(), LinkState::Paused | LinkState::Diverged) {
            return;
        }
        (self.dials, self.connect_error) = (0, None);
        self.notify_watchdog(now_ms, LinkEvent::Pause);
        self.notify_watchdog(now_ms, LinkEvent::Resume);
    }
}
