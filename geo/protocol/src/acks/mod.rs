//! The ack state of a replicated subscription, which converges in all regions, individual acks included (GEO-4).
//!
//! Regions exchange state rather than operations, so messages may be lost, duplicated and reordered. An epoch is a
//! totally ordered pair (counter, region). Its region is the active one, and consumers ack only there. Create, seek,
//! takeover and delete each begin an epoch. The join of two states depends on their epochs:
//!
//! - Within an epoch, it is the union.
//! - A full state of a higher epoch replaces the local one. A delta of one is ignored, and the full state is requested.
//! - A lower epoch is dropped.
//!
//! Offsets are those of the origin logs, so they mean the same in every region, and an ack may arrive before its
//! message. An offset that a region skipped counts as settled there, but is never part of the ack state.

mod set;
#[cfg(test)]
mod tests;
mod update;

use meridian_model::{LogId, Offset, OffsetRange, OffsetRanges, Region, limits};

pub use self::set::AckSet;
pub use self::update::{AckUpdate, AckUpdateError};

/// The version of a subscription's ack state, and its active region.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AckEpoch {
    /// One more than the highest counter that the region knew when it began the epoch.
    pub counter: u64,
    /// The active region. Breaks ties between regions that began an epoch at once.
    pub region: Region,
}

/// One region's acks of one subscription in one partition. Part of the partition's replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckState {
    here: Region,
    /// `None` until the subscription is created here or received from another region.
    epoch: Option<AckEpoch>,
    deleted: bool,
    acked: AckSet,
    /// The offsets acked locally since the last delta.
    dirty: AckSet,
}

/// The reason why an operation on the ack state is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AckRefused {
    /// Another region is active. Take over, or ack there.
    #[error("the subscription is active in region {active}")]
    NotActive {
        /// The active region.
        active: Region,
    },
    /// The subscription does not exist, or was deleted.
    #[error("the subscription does not exist")]
    Absent,
    /// The subscription already exists.
    #[error("the subscription already exists")]
    Exists,
    /// The acked ranges would exceed [`limits::GEO_ACK_RANGES_MAX`]. Acking the messages between them merges ranges.
    #[error("too many individually acked ranges; ack older messages first")]
    TooManyRanges,
}

/// The result of joining another region's update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Joined {
    /// The update had a lower epoch and was dropped.
    Dropped,
    /// The update had the same epoch, and added this many offsets.
    United(u64),
    /// The update had a higher epoch and replaced the local state. Deliveries of the old epoch are void.
    Adopted,
    /// The full state is needed: the update was a delta of a higher epoch, or the union would have too many ranges.
    AskWhole,
}

impl AckState {
    /// Creates the state of a subscription that this region does not know yet.
    pub fn unknown(here: Region) -> Self {
        Self { here, epoch: None, deleted: false, acked: AckSet::default(), dirty: AckSet::default() }
    }

    /// Restores a stored state from its epoch, whether that epoch deleted the subscription, and the acked offsets.
    pub fn restored(here: Region, epoch: Option<AckEpoch>, deleted: bool, acked: AckSet) -> Self {
        Self { here, epoch, deleted, acked, dirty: AckSet::default() }
    }

    /// Returns the local region.
    pub fn here(&self) -> &Region {
        &self.here
    }

    /// Returns the current epoch.
    pub fn epoch(&self) -> Option<&AckEpoch> {
        self.epoch.as_ref()
    }

    /// Whether the subscription exists.
    pub fn is_live(&self) -> bool {
        self.epoch.is_some() && !self.deleted
    }

    /// Whether consumers may ack in this region.
    pub fn is_active(&self) -> bool {
        self.is_live() && self.epoch.as_ref().is_some_and(|epoch| epoch.region == self.here)
    }

    /// Returns the acked offsets.
    pub fn acked(&self) -> &AckSet {
        &self.acked
    }

    /// Whether a message is settled in this region: acked in any region, or skipped in this one.
    pub fn is_settled(&self, log: LogId, offset: Offset, skipped: &OffsetRanges) -> bool {
        self.acked.contains(log, offset) || skipped.contains(offset)
    }

    /// Creates the subscription with `base` already acked, and makes this region active.
    pub fn create(&mut self, base: AckSet) -> Result<(), AckRefused> {
        if self.is_live() {
            return Err(AckRefused::Exists);
        }
        self.begin(false, 0, base)
    }

    /// Makes this region active, in an epoch above both the current one and `counter`. The acked set becomes exactly
    /// `base`, or is kept if `base` is `None`.
    ///
    /// Each partition of a subscription has its own epoch. Passing the same counter to all of them ensures that, when
    /// two regions do this concurrently, the same region wins in every partition.
    pub fn begin_above(&mut self, counter: u64, base: Option<AckSet>) -> Result<(), AckRefused> {
        let base = base.unwrap_or_else(|| self.acked.clone());
        self.begin(false, counter, base)
    }

    /// Makes this region active, with the acks that it has. In a planned takeover the old region first stops and sends
    /// its full state. In a forced one, messages whose acks had not arrived are redelivered.
    pub fn take_over(&mut self) -> Result<(), AckRefused> {
        self.live()?;
        self.begin(false, 0, self.acked.clone())
    }

    /// Seeks the subscription: the acked set becomes exactly `base`.
    pub fn seek(&mut self, base: AckSet) -> Result<(), AckRefused> {
        self.active()?;
        self.begin(false, 0, base)
    }

    /// Deletes the subscription. The epoch is kept as a tombstone, so that an old update cannot revive it.
    pub fn delete(&mut self) -> Result<(), AckRefused> {
        self.live()?;
        self.begin(true, 0, AckSet::default())
    }

    /// Records a consumer's acks of messages that were delivered in this region.
    pub fn ack(&mut self, log: LogId, ranges: &[OffsetRange]) -> Result<(), AckRefused> {
        self.active()?;
        // Check the limit before changing anything, so that a refusal is atomic.
        let most = self.acked.ranges() + ranges.len();
        if most > limits::GEO_ACK_RANGES_MAX && self.grown(log, ranges) > limits::GEO_ACK_RANGES_MAX {
            return Err(AckRefused::TooManyRanges);
        }
        for range in ranges {
            self.acked.insert(log, *range);
            self.dirty.insert(log, *range);
        }
        Ok(())
    }

    /// Records a cumulative ack. `floor` (exclusive) is the offset in `log` that the local offset corresponded to when
    /// the ack was applied. Offsets below it that this region skipped stay unacked, because other regions have messages
    /// there.
    pub fn ack_through(
        &mut self,
        log: LogId,
        floor: Offset,
        skipped: &OffsetRanges,
    ) -> Result<(), AckRefused> {
        let below = OffsetRange::new(Offset(0), floor);
        let covered = if planted!(CumulativeCoversSkips) { vec![below] } else { skipped.absent_in(below) };
        self.ack(log, &covered)
    }

    /// Joins an update from another region.
    pub fn join(&mut self, update: &AckUpdate) -> Joined {
        let order = match (&self.epoch, planted!(CounterOnly)) {
            (Some(ours), true) => update.epoch.counter.cmp(&ours.counter),
            (ours, _) => Some(&update.epoch).cmp(&ours.as_ref()),
        };
        if order.is_lt() && !planted!(JoinsLowerEpoch) {
            return Joined::Dropped;
        }
        if order.is_gt() {
            return self.adopt(update);
        }
        let mut united = self.acked.clone();
        let news = united.unite(&update.acked);
        if united.ranges() > limits::GEO_ACK_RANGES_MAX {
            return Joined::AskWhole;
        }
        self.acked = united;
        Joined::United(news)
    }

    fn adopt(&mut self, update: &AckUpdate) -> Joined {
        if !update.whole && !planted!(AdoptsPart) {
            return Joined::AskWhole;
        }
        let before = std::mem::replace(&mut self.acked, update.acked.clone());
        if planted!(KeepsLowerSet) {
            self.acked.unite(&before);
        }
        self.epoch = Some(update.epoch.clone());
        self.deleted = update.deleted;
        self.dirty = AckSet::default();
        Joined::Adopted
    }

    /// Returns the local acks since the last call, to send to every other region. Digests detect lost deltas.
    pub fn take_delta(&mut self) -> Option<AckUpdate> {
        let acked = std::mem::take(&mut self.dirty);
        let epoch = self.epoch.clone().filter(|_| !acked.is_empty())?;
        Some(AckUpdate { epoch, deleted: self.deleted, whole: false, acked })
    }

    /// Returns the full state.
    pub fn whole(&self) -> Option<AckUpdate> {
        let epoch = self.epoch.clone()?;
        Some(AckUpdate { epoch, deleted: self.deleted, whole: true, acked: self.acked.clone() })
    }

    /// Returns a hash that is equal exactly when two states are. Regions exchange it periodically, and send the full
    /// state on a mismatch.
    pub fn digest(&self) -> [u8; 32] {
        let mut bytes = Vec::new();
        if let Some(update) = self.whole() {
            update.encode(&mut bytes);
        }
        if planted!(DigestOfEnds) {
            bytes.truncate(64);
        }
        *blake3::hash(&bytes).as_bytes()
    }

    fn begin(&mut self, deleted: bool, above: u64, base: AckSet) -> Result<(), AckRefused> {
        if base.ranges() > limits::GEO_ACK_RANGES_MAX {
            return Err(AckRefused::TooManyRanges);
        }
        let counter = self.epoch.as_ref().map_or(0, |epoch| epoch.counter).max(above) + 1;
        self.epoch = Some(AckEpoch { counter, region: self.here.clone() });
        (self.deleted, self.acked, self.dirty) = (deleted, base, AckSet::default());
        Ok(())
    }

    fn live(&self) -> Result<(), AckRefused> {
        if self.is_live() { Ok(()) } else { Err(AckRefused::Absent) }
    }

    fn active(&self) -> Result<(), AckRefused> {
        self.live()?;
        match &self.epoch {
            Some(epoch) if epoch.region != self.here && !planted!(PassiveAcks) => {
                Err(AckRefused::NotActive { active: epoch.region.clone() })
            }
            _ => Ok(()),
        }
    }

    fn grown(&self, log: LogId, ranges: &[OffsetRange]) -> usize {
        if let [range] = ranges {
            let touched = self.acked.of(log).map_or(0, |known| known.touching(*range).count());
            return self.acked.ranges() + 1 - touched;
        }
        let mut grown = self.acked.clone();
        ranges.iter().for_each(|range| grown.insert(log, *range));
        grown.ranges()
    }
}
