//! Sends tenant metadata to a region on every change, and periodically because delivery is not acknowledged.

use std::sync::Arc;

use meridian_model::Region;
use meridian_model::feature::FeatureLevel;
use meridian_model::home::TenantAsk;

use crate::{MetadataMessage, MetadataSource, SenderMessage};

/// The interval at which unchanged metadata is repeated, in milliseconds.
const REPEAT_MS: u64 = 2_000;
/// The maximum number of tenants sent per request. The peer requests the rest again.
pub(crate) const ASKS_MAX: usize = 16;

/// The metadata last sent to one region, and when to repeat it.
pub(super) struct MetadataSync {
    source: Arc<dyn MetadataSource>,
    to: Region,
    /// The source's revision and the link's level for which `known` was computed.
    mark: Option<(u64, FeatureLevel)>,
    repeat_at: u64,
    known: Vec<MetadataMessage>,
}

impl MetadataSync {
    pub(super) fn new(source: Arc<dyn MetadataSource>, to: Region) -> Self {
        Self { source, to, mark: None, repeat_at: 0, known: Vec::new() }
    }

    /// Returns the messages that are due. `listens` is whether the stream is open and has capacity.
    pub(super) fn due(&mut self, now_ms: u64, listens: bool, level: FeatureLevel) -> Vec<SenderMessage> {
        let mark = self.source.revision().map(|mark| (mark, level));
        if !listens || mark.is_none() {
            // Send everything as soon as the stream is available again.
            (self.mark, self.repeat_at) = (None, now_ms);
            return Vec::new();
        }
        let changed = mark != self.mark && {
            let messages = self.source.announcements(&self.to, level);
            self.mark = mark;
            let changed = messages != self.known;
            self.known = messages;
            changed
        };
        if !changed && now_ms < self.repeat_at {
            return Vec::new();
        }
        self.repeat_at = now_ms + REPEAT_MS;
        self.known.iter().cloned().map(SenderMessage::Metadata).collect()
    }

    /// Answers a request. If the answer is truncated, the digests are resent soon so that the peer requests the rest.
    pub(super) fn answer(&mut self, asks: &[TenantAsk], level: FeatureLevel) -> Vec<SenderMessage> {
        self.repeat_at = if asks.len() > ASKS_MAX { 0 } else { self.repeat_at };
        let tenants = asks.iter().take(ASKS_MAX).filter_map(|ask| self.source.tenant(&self.to, ask, level));
        tenants.map(SenderMessage::Metadata).collect()
    }
}
