//! When a region is told of tenants: as soon as something changed, and now and then, because nothing says that it arrived.

use std::sync::Arc;

use meridian_model::Region;
use meridian_model::feature::FeatureLevel;
use meridian_model::home::TenantAsk;

use crate::{Said, Teller, Tidings};

/// How often the same is said again, in milliseconds.
const AGAIN_MS: u64 = 2_000;
/// Tenants that are told for one answer. Whoever asks for more asks again.
pub(crate) const ASKS_MAX: usize = 16;

/// What one region was told, and when.
pub(super) struct Telling {
    teller: Arc<dyn Teller>,
    to: Region,
    /// The teller's mark and the link's level for which `known` was made.
    mark: Option<(u64, FeatureLevel)>,
    again_at: u64,
    known: Vec<Tidings>,
}

impl Telling {
    pub(super) fn new(teller: Arc<dyn Teller>, to: Region) -> Self {
        Self { teller, to, mark: None, again_at: 0, known: Vec::new() }
    }

    /// What is to be said now. `listens`: the stream stands, and has room.
    pub(super) fn due(&mut self, now_ms: u64, listens: bool, level: FeatureLevel) -> Vec<Said> {
        let mark = self.teller.mark().map(|mark| (mark, level));
        if !listens || mark.is_none() {
            // Whoever listens next hears everything.
            (self.mark, self.again_at) = (None, now_ms);
            return Vec::new();
        }
        let changed = mark != self.mark && {
            let tidings = self.teller.tidings(&self.to, level);
            self.mark = mark;
            let changed = tidings != self.known;
            self.known = tidings;
            changed
        };
        if !changed && now_ms < self.again_at {
            return Vec::new();
        }
        self.again_at = now_ms + AGAIN_MS;
        self.known.iter().cloned().map(Said::Tidings).collect()
    }

    /// Answers, and says soon again how much there is: more may be wanted.
    pub(super) fn answer(&mut self, asks: &[TenantAsk], level: FeatureLevel) -> Vec<Said> {
        self.again_at = if asks.len() > ASKS_MAX { 0 } else { self.again_at };
        let told = asks.iter().take(ASKS_MAX).filter_map(|ask| self.teller.tell(&self.to, ask, level));
        told.map(Said::Tidings).collect()
    }
}
