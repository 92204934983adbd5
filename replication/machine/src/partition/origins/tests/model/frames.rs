//! The model of ingesting a frame.

use std::collections::BTreeSet;

use meridian_geo_protocol::coverage::Divergence;
use meridian_geo_protocol::{Item, Refused, RouteEpoch, SkipReason, Verified};
use meridian_model::{Head, Leaf, LogId, Offset, Region};

use super::super::coverage::{Coverage, Met};
use super::{From, Known, Model, Part, What};
use crate::partition::{IngestOutcome, IngestRefusal};

/// How a frame lies to what is here.
enum Lies {
    Continues,
    Below,
    Elsewhere(Met),
}

impl Model {
    pub(super) fn ingest(
        &mut self,
        index: u64,
        upstream: &Region,
        verified: &Verified,
        met: &mut Coverage,
    ) -> IngestOutcome {
        let frame = verified.frame();
        let log = frame.log();
        if self.sealed {
            met.met(Met::SealedIngest);
            return IngestOutcome::Refused(IngestRefusal::Sealed);
        }
        if let Some(at) = broken(verified) {
            met.met(Met::BrokenChain);
            return IngestOutcome::Refused(IngestRefusal::Chain { at });
        }
        let (condition, refused) = match self.known.get(&log) {
            None => (Met::UnknownLog, Refused::ForeignOrigin),
            Some(known) if known.closed.is_some() => (Met::ClosedLog, Refused::ForeignOrigin),
            Some(Known { halted: Some(halted), .. }) => (Met::DivergedBefore, Refused::Diverged(*halted)),
            Some(known) if known.upstream != *upstream || known.epoch != frame.epoch().0 => {
                let wrong = known.upstream != *upstream;
                let refused =
                    Refused::WrongRoute { upstream: known.upstream.clone(), epoch: RouteEpoch(known.epoch) };
                (if wrong { Met::WrongUpstream } else { Met::WrongEpoch }, refused)
            }
            Some(_) => return self.take(index, log, verified, met),
        };
        met.met(condition);
        IngestOutcome::Refused(refused.into())
    }

    /// From the right upstream, of a log that is let in.
    fn take(&mut self, index: u64, log: LogId, verified: &Verified, met: &mut Coverage) -> IngestOutcome {
        let (frame, known) = (verified.frame(), &self.known[&log]);
        let (from, to, at) = (frame.from().0, frame.to().0, known.watermark());
        let (watermark, head) =
            (Offset(at), known.parts.last().map_or(Head::initial(log), |part| Head(part.after)));
        let lies = match () {
            () if from == at => Lies::Continues,
            () if to <= at => Lies::Below,
            () if from > at => Lies::Elsewhere(Met::GapAbove),
            () => Lies::Elsewhere(Met::GapOverlap),
        };
        match lies {
            Lies::Below => {
                met.met(Met::Repeated);
                if frame.items().len() > 1 {
                    met.met(Met::RepeatedOfSeveral);
                }
                return IngestOutcome::Known { watermark, head };
            }
            Lies::Elsewhere(condition) => {
                met.met(condition);
                return IngestOutcome::Refused(Refused::Gap { watermark, head }.into());
            }
            Lies::Continues => {}
        }
        if let Some(theirs) = frame.before().filter(|theirs| *theirs != head) {
            met.met(Met::Diverged);
            let divergence = Divergence { at: watermark, ours: head, theirs };
            if let Some(known) = self.known.get_mut(&log) {
                known.halted = Some(divergence);
            }
            return IngestOutcome::Refused(Refused::Diverged(divergence).into());
        }
        self.accept(index, log, verified, met)
    }

    fn accept(&mut self, index: u64, log: LogId, verified: &Verified, met: &mut Coverage) -> IngestOutcome {
        let (frame, first) = (verified.frame(), self.end);
        let (mut leaves, mut reasons) = (verified.leaves().iter(), BTreeSet::new());
        let (mut parts, mut violations, mut batches) = (Vec::new(), 0, 0);
        met.met(Met::Accepted);
        if frame.before().is_none() {
            met.met(Met::HeadLeftOut);
        }
        for item in frame.items() {
            let (range, after) = (item.range(), item.after().0);
            let what = match item {
                Item::Batch(shipped) => {
                    let here = self.end;
                    let forbidden = self.here.as_ref().is_some_and(|here| {
                        !shipped.stamp.allowed.contains(here) || !shipped.stamp.regions.contains(here)
                    });
                    violations += u64::from(forbidden);
                    batches += 1;
                    if shipped.batch.header().deliver_at.0 > self.stamp {
                        met.met(Met::AcceptedDelayed);
                    }
                    let leaf = leaves.next().expect("a leaf for each batch");
                    self.store(index, shipped.batch.clone(), leaf, From::Log(log, range.from.0));
                    What::Batch(here)
                }
                Item::Skip(skip) => {
                    reasons.insert(skip.reason);
                    if !skip.verified {
                        met.met(Met::SkipUnverified);
                    }
                    What::Skip(skip.reason, skip.verified)
                }
            };
            parts.push(Part { index, from: range.from.0, to: range.to.0, after, what });
        }
        self.count(first, batches, violations, &reasons, met);
        if let Some(known) = self.known.get_mut(&log) {
            known.parts.extend(parts);
            known.violations += violations;
        }
        IngestOutcome::Stored {
            watermark: frame.to(),
            head: frame.after().expect("frames have items"),
            base: Offset(first),
            messages: self.end - first,
        }
    }

    fn count(
        &self,
        first: u64,
        batches: u64,
        violations: u64,
        reasons: &BTreeSet<SkipReason>,
        met: &mut Coverage,
    ) {
        match batches {
            0 => met.met(Met::AcceptedWithoutBatches),
            1 => {}
            _ => met.met(Met::AcceptedOfSeveralBatches),
        }
        if violations > 0 {
            met.met(Met::Violation);
        }
        if reasons.len() > 1 {
            met.met(Met::SkipsOfSeveralReasons);
        }
        if self.start > 0 {
            met.met(Met::AcceptedAfterTrim);
        }
        let before = self.log.iter().rev().find(|stored| stored.base < first);
        if batches > 0 && before.is_some_and(|stored| matches!(stored.from, From::Here(_))) {
            met.met(Met::AcceptedBetweenLocal);
        }
    }
}

/// Where the heads of a frame do not follow from its leaves.
fn broken(verified: &Verified) -> Option<Offset> {
    let mut head = verified.frame().before();
    let mut leaves = verified.leaves().iter();
    for item in verified.frame().items() {
        if let Item::Batch(shipped) = item {
            let leaf: &Leaf = leaves.next()?;
            let mut covered = head?.0.to_vec();
            covered.extend(shipped.base.0.to_le_bytes());
            covered.extend(leaf.0);
            let follows: [u8; 32] = blake3::hash(&covered).into();
            if follows != shipped.after.0 {
                return Some(shipped.base);
            }
        }
        head = Some(item.after());
    }
    None
}
