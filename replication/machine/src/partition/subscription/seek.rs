//! Resolves start positions and applies seeks.

use meridian_model::{Offset, OffsetRange, Place, SubscriptionId, UnixMs};

use super::journal::Journal;
use super::state::Subscription;
use super::{PartitionMachine, PartitionReply, SubscriptionRefusal};
use crate::EntryId;
use crate::command::StartAt;
use crate::partition::relocated::RelocatedBatches;

impl PartitionMachine {
    /// Resolves a position to an offset and the number of delayed messages below it since the log began.
    pub(super) fn resolve(&self, start: StartAt) -> Result<(Offset, u64), SubscriptionRefusal> {
        let (begin, end, delayed) = (self.start(), self.core.end, &self.subscriptions.delayed);
        match start {
            StartAt::Latest => Ok((end, delayed.messages)),
            StartAt::Offset { offset, .. } if offset > end => Err(SubscriptionRefusal::BeyondEnd { end }),
            StartAt::Offset { offset, delayed_before } if offset > begin => {
                let (least, most) = self.delayed_below(offset);
                match (least..=most).contains(&delayed_before) {
                    true => Ok((offset, delayed_before)),
                    false => Err(SubscriptionRefusal::WrongRank { least, most }),
                }
            }
            StartAt::Offset { .. } | StartAt::Earliest => Ok((begin, delayed.trimmed)),
        }
    }

    /// Bounds on the number of delayed messages below an offset. They are equal if its segment has no delayed message.
    fn delayed_below(&self, offset: Offset) -> (u64, u64) {
        let delayed = &self.subscriptions.delayed;
        let (mut least, mut begin) = (delayed.trimmed, self.start());
        for segment in &self.segments {
            let within = delayed.in_segment(segment.at.index);
            if offset < segment.end {
                return (least, least + within.min(offset.0 - begin.0));
            }
            (least, begin) = (least + within, segment.end);
        }
        match offset >= self.core.end {
            true => (delayed.messages, delayed.messages),
            false => (least, least + delayed.open.messages.min(offset.0 - begin.0)),
        }
    }

    /// Moves the cursor: later messages are delivered, earlier ones are settled, and acks for earlier deliveries are
    /// refused (SUB-1, SUB-2). A seek to the log's start or before it settles nothing: relocated messages stay pending,
    /// and delayed ones among them are due again.
    pub(in crate::partition) fn seek(
        &mut self,
        at: EntryId,
        id: SubscriptionId,
        to: StartAt,
    ) -> Result<PartitionReply, SubscriptionRefusal> {
        self.subscriptions.known(id)?;
        let (offset, before) = self.resolve(to)?;
        let goes_back = to != StartAt::Latest && offset == self.start();
        let Some(mut sub) = self.subscriptions.rows.remove(&id) else {
            return Err(SubscriptionRefusal::Unknown);
        };
        let journal = &mut self.subscriptions.journal;
        match goes_back {
            true => sub.go_back(offset, before, &self.relocated, journal),
            false => sub.restart(offset, before, journal),
        }
        self.begin_delayed(at, &mut sub);
        let (seek_epoch, floor) = (sub.seek_epoch, sub.main.floor);
        self.subscriptions.rows.insert(id, sub);
        self.subscriptions.write(id);
        Ok(PartitionReply::Sought { seek_epoch, floor })
    }

    /// A subscription at the end of the log needs no existing delayed message. One before the end may, which
    /// invalidates the leader's earlier scans for pending delayed messages.
    pub(super) fn begin_delayed(&mut self, at: EntryId, sub: &mut Subscription) {
        if sub.delayed.from >= self.core.end {
            // Every delayed message that is appended later is due after this time.
            sub.delayed.floor = Place { deliver_at: self.core.last_stamp, offset: self.core.end };
        } else {
            self.subscriptions.revived_at = at.index;
        }
    }
}

impl Subscription {
    /// Seeks to the log's start, below which `delayed_before` delayed messages were appended.
    fn go_back(
        &mut self,
        start: Offset,
        delayed_before: u64,
        relocated: &RelocatedBatches,
        journal: &mut Journal,
    ) {
        let below = |range: OffsetRange| OffsetRange::new(range.from, range.to.min(start));
        let floor = self.main.floor.min(start);
        let settled: Vec<_> =
            self.main.settled.iter().take_while(|range| range.from < start).map(below).collect();
        let delayed = || {
            let further_up = relocated.iter().take_while(|batch| batch.base < start);
            further_up.filter(|batch| batch.deliver_at > UnixMs(0))
        };
        let unpassed = delayed().flat_map(|batch| self.main.unsettled(batch.range()));
        let unpassed: u64 = unpassed.map(|range| range.len()).sum();
        let (from, kept) = (delayed().next().map_or(start, |batch| batch.base), delayed());
        let kept: u64 = kept.map(|batch| u64::from(batch.count)).sum();
        self.restart(start, delayed_before, journal);
        self.main.restart(self.id, floor, delayed_before.saturating_sub(unpassed), journal);
        for range in settled {
            self.main.settle(self.id, range, journal);
        }
        self.delayed.restart(self.id, from, delayed_before.saturating_sub(kept), journal);
    }

    fn restart(&mut self, offset: Offset, delayed_before: u64, journal: &mut Journal) {
        for place in self.attempts.keys() {
            journal.delete(crate::Table::Attempts, super::keys::place(self.id, *place));
        }
        self.attempts.clear();
        self.main.restart(self.id, offset, delayed_before, journal);
        self.delayed.restart(self.id, offset, delayed_before, journal);
        if !planted!(SeekEpochStays) {
            self.seek_epoch += 1;
        }
    }
}
