//! Appends batches: classifies each one and assigns offsets to those that are accepted.

use meridian_model::batch::{Batch, BatchHeader};
use meridian_model::refusal::{AppendOutcome, Refusal};
use meridian_model::{Leaf, Offset, Place, UnixMs};

use super::dedup::Verdict;
use super::{PartitionMachine, PartitionReply, chain};
use crate::command::AppendItem;
use crate::{Effect, EntryId, IndexRow, Provenance};

impl PartitionMachine {
    pub(super) fn append(
        &mut self,
        at: EntryId,
        items: &[AppendItem],
        effects: &mut Vec<Effect>,
    ) -> PartitionReply {
        let outcomes =
            items.iter().zip(0..).map(|(item, position)| self.append_one(at, position, item, effects));
        PartitionReply::Appended(outcomes.collect())
    }

    fn append_one(
        &mut self,
        at: EntryId,
        position: u32,
        item: &AppendItem,
        effects: &mut Vec<Effect>,
    ) -> AppendOutcome {
        // Admission has verified the batch. A malformed one that got through must not stop every replica permanently.
        let Ok(batch) = Batch::trust(item.batch.clone()) else {
            return AppendOutcome::Refused(Refusal::Malformed);
        };
        let (header, stamp) = (batch.header(), self.core.last_stamp);
        match self.producers.classify(header, item.opened_at, stamp, &self.bounds) {
            Verdict::Duplicate { base } => {
                if planted!(DuplicateTakesOffsets) {
                    self.core.end = self.core.end.plus(u64::from(header.count));
                }
                return AppendOutcome::Duplicate { base };
            }
            Verdict::Refuse(refusal) if !self.core.sealed => return AppendOutcome::Refused(refusal),
            Verdict::Refuse(stored @ Refusal::DuplicateBeyondWindow) => {
                return AppendOutcome::Refused(stored);
            }
            Verdict::Refuse(_) => return AppendOutcome::Refused(Refusal::Sealed),
            Verdict::Accept if self.core.sealed && !planted!(SealStores) => {
                return AppendOutcome::Refused(Refusal::Sealed);
            }
            Verdict::Accept => {}
        }
        if let Some(refusal) = self.refuse_late(header.deliver_at) {
            return AppendOutcome::Refused(refusal);
        }
        self.producers.store(header, self.core.end, item.opened_at, stamp, &self.bounds);
        let provenance = self.origins.stamp().map_or(Provenance::Unstamped, Provenance::Stamped);
        let bytes = item.batch.len();
        let base = self.store(at, position, header, bytes, &Leaf(item.leaf), provenance, effects);
        AppendOutcome::Stored { base }
    }

    /// Assigns the next offsets to a local or ingested batch.
    #[expect(clippy::too_many_arguments, reason = "all that an index row says")]
    pub(super) fn store(
        &mut self,
        at: EntryId,
        position: u32,
        header: &BatchHeader,
        bytes: usize,
        leaf: &Leaf,
        provenance: Provenance,
        effects: &mut Vec<Effect>,
    ) -> Offset {
        let (base, stamp) = (self.core.end, self.core.last_stamp);
        self.core.head = chain::advance(&self.core.head, base, leaf);
        self.core.end = base.plus(u64::from(header.count));
        self.core.open.store(header.count, bytes as u64, stamp);
        let row = IndexRow {
            index: at.index,
            position,
            count: header.count,
            bytes: bytes as u32,
            stamp,
            head: self.core.head,
            provenance,
        };
        effects.push(Effect::Index { base, row });
        // The command's timestamp decides this, so every replica agrees.
        if header.deliver_at > stamp {
            self.subscriptions
                .store_delayed(Place { deliver_at: header.deliver_at, offset: base }, header.count);
        }
        base
    }

    /// Refuses a delay above the limit. This is checked here and not at admission, so that a retry of a stored batch is
    /// always recognized as a duplicate.
    fn refuse_late(&self, deliver_at: UnixMs) -> Option<Refusal> {
        let max_ms = self.core.policy.delivery.delay_ms_max();
        let late_ms = deliver_at.0.saturating_sub(self.core.last_stamp.plus_ms(max_ms).0);
        (late_ms > 0 && !planted!(DelaysForEver)).then_some(Refusal::DelayTooLong { max_ms, late_ms })
    }
}
