//! Ingests a frame from another region atomically.
//!
//! Its batches bypass producer deduplication, because the coverage of the origin log admits or refuses the frame as a
//! whole. They get local offsets, join the local hash chain, and are delayed like any other batch.

use meridian_geo_protocol::coverage::{Accepted, Arrived, Decision};
use meridian_geo_protocol::{Frame, FrameError, Refused, Skip, Verified};
use meridian_model::{Offset, Region};

use super::origin::Kept;
use super::{IngestOutcome, IngestRefusal, OriginBatch, OriginSkip};
use crate::partition::PartitionMachine;
use crate::{Effect, EntryId, Provenance};

impl PartitionMachine {
    /// Checks whether the leader should propose a frame. Refuses what applying it now would refuse, and what must never
    /// enter the log. `bytes_max` is the limit for one entry.
    pub fn admit(&self, upstream: &Region, frame: &Frame, bytes_max: usize) -> Result<(), IngestRefusal> {
        if self.core.sealed {
            return Err(IngestRefusal::Sealed);
        }
        let known = self.origins.known.as_ref().ok_or(Refused::ForeignOrigin)?;
        Ok(known.coverage.admit(upstream, frame, bytes_max)?)
    }

    pub(super) fn ingest(
        &mut self,
        at: EntryId,
        upstream: &Region,
        frame: &Verified,
        effects: &mut Vec<Effect>,
    ) -> IngestOutcome {
        let refused = |why: Refused| IngestOutcome::Refused(why.into());
        if self.core.sealed && !planted!(SealIngests) {
            return IngestOutcome::Refused(IngestRefusal::Sealed);
        }
        // The proposer has verified the frame. A bad one that got through must not stop every replica permanently.
        if let Err(FrameError::Chain { at }) = frame.check_heads() {
            return IngestOutcome::Refused(IngestRefusal::Chain { at });
        }
        let Some(known) = &mut self.origins.known else { return refused(Refused::ForeignOrigin) };
        match known.coverage.apply(upstream, frame) {
            Decision::Accept(accepted) => self.store_accepted(at, &accepted, effects),
            Decision::Ignore { watermark, head } => IngestOutcome::Known { watermark, head },
            Decision::Refuse(why) => {
                if matches!(why, Refused::Diverged(_)) && !planted!(LosesHalt) {
                    // Divergence halts the log, which is the only refusal that changes state.
                    known.write(frame.frame().log());
                }
                refused(why)
            }
        }
    }

    fn store_accepted(
        &mut self,
        at: EntryId,
        accepted: &Accepted,
        effects: &mut Vec<Effect>,
    ) -> IngestOutcome {
        let origin = self.origins.known.as_ref().and_then(|known| known.logs.get(&accepted.log));
        let number = origin.map_or(0, |origin| origin.number);
        let (first, mut brought) = (self.core.end, Kept::default());
        for (arrived, position) in accepted.batches.iter().zip(0..) {
            self.store_arrived(at, position, number, arrived, effects);
            brought.batches += 1;
        }
        for skip in &accepted.skips {
            if !(planted!(LosesSkipRow) && skip.range.len() > 2) {
                effects.push(Effect::Put(OriginSkip(*skip).row(number)));
            }
            brought.add(&skipped(skip));
        }
        if let Some(known) = &mut self.origins.known {
            if let Some(origin) = known.logs.get_mut(&accepted.log) {
                origin.kept.add(&brought);
                origin.open.add(&brought);
            }
            if !(planted!(LosesCoverageRow) && accepted.batches.is_empty()) {
                known.write(accepted.log);
            }
        }
        IngestOutcome::Stored {
            watermark: accepted.watermark,
            head: accepted.head,
            base: first,
            messages: self.core.end.0 - first.0,
        }
    }

    fn store_arrived(
        &mut self,
        at: EntryId,
        position: u32,
        number: u32,
        arrived: &Arrived,
        effects: &mut Vec<Effect>,
    ) {
        let (shipped, header) = (&arrived.shipped, arrived.shipped.batch.header());
        if planted!(IngestCountsForProducers) {
            let (end, stamp) = (self.core.end, self.core.last_stamp);
            self.producers.store(header, end, stamp, stamp, &self.bounds);
        }
        let offset = if planted!(IndexNamesOwnOffset) { self.core.end } else { shipped.base };
        let provenance = Provenance::Origin { number, offset };
        let bytes = shipped.batch.bytes().len();
        let here: Offset = self.store(at, position, header, bytes, &arrived.leaf, provenance, effects);
        let row = OriginBatch { offset: shipped.base, here, count: header.count, after: shipped.after };
        effects.push(Effect::Put(row.row(number)));
    }
}

fn skipped(skip: &Skip) -> Kept {
    let unverified_to = if skip.verified { Offset(0) } else { skip.range.to };
    Kept { batches: 0, skips: 1, unverified_to }
}
