//! Translates between local offsets and origin positions, for the acks of replicated subscriptions (GEO-4).
//!
//! In every region, a message is identified by the log in which it was published and its offset in that log.
//!
//! These functions are pure: the caller reads the rows. A message from another region also takes an offset in the local
//! log, which other regions see as a skip (`Elsewhere`). Such offsets count as acked together with their neighbours, so
//! that the ack set stays small when the logs of two regions interleave.

use std::collections::BTreeMap;

use meridian_geo_protocol::{AckSet, AckState, Skip, SkipReason};
use meridian_model::{LogId, Offset, OffsetRange};

use crate::{IndexRow, PartitionMachine, Provenance};

/// A run of messages that is contiguous both in this partition and in its origin log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OriginRange {
    /// The local offsets.
    pub here: OffsetRange,
    /// The log in which the messages were published.
    pub log: LogId,
    /// The offset of the first message in the origin log.
    pub first: Offset,
}

impl OriginRange {
    /// The offsets in the origin log.
    pub fn there(&self) -> OffsetRange {
        OffsetRange::new(self.first, self.first.plus(self.here.len()))
    }
}

/// Maps the offsets of `within` to origin ranges, using the index rows of their batches. Rows of an unknown origin log,
/// which the state machine never writes, are omitted.
pub fn named(
    machine: &PartitionMachine,
    rows: &[(Offset, IndexRow)],
    within: OffsetRange,
) -> Vec<OriginRange> {
    let mut logs: BTreeMap<u32, Option<LogId>> = BTreeMap::new();
    let pieces = rows.iter().filter_map(|(base, row)| {
        let (from, to) = (within.from.max(*base), within.to.min(base.plus(u64::from(row.count))));
        let here = OffsetRange::new(from, to);
        let (log, first) = match row.provenance {
            Provenance::Origin { number, offset } => {
                let log = *logs.entry(number).or_insert_with(|| machine.origin_of(number));
                (log?, offset.plus(from.0.saturating_sub(base.0)))
            }
            Provenance::Unstamped | Provenance::Stamped(_) => (machine.log_at(from), from),
        };
        (!here.is_empty()).then_some(OriginRange { here, log, first })
    });
    pieces.collect()
}

/// Like [`named`], for relocated batches.
pub fn named_further_up(machine: &PartitionMachine, within: OffsetRange) -> Vec<OriginRange> {
    let batches = machine.relocated_from(within.from).take_while(|batch| batch.base < within.to);
    let pieces = batches.filter_map(|batch| {
        let (range, (log, first)) = match batch.origin {
            Some((number, offset)) => (batch.range(), (machine.origin_of(number)?, offset)),
            None => (batch.range(), (machine.log_at(batch.base), batch.base)),
        };
        let here = OffsetRange::new(range.from.max(within.from), range.to.min(within.to));
        Some(OriginRange { here, log, first: first.plus(here.from.0 - range.from.0) })
    });
    pieces.collect()
}

/// Adds to `into` the acks to send to other regions for the acked local `range`, which holds `messages`.
pub fn acks(machine: &PartitionMachine, range: OffsetRange, messages: &[OriginRange], into: &mut AckSet) {
    for own in machine.own_logs() {
        into.insert(own.log, OffsetRange::new(range.from.max(own.base), range.to.min(own.end)));
    }
    for piece in messages.iter().filter(|piece| machine.own_log(piece.log).is_none()) {
        into.insert(piece.log, if planted!(TellsOwnOffsets) { piece.here } else { piece.there() });
    }
}

/// Adds those skips of a foreign log that touch an acked range and hold no message of that log.
pub fn bridge(acked: &mut AckSet, log: LogId, skips: &[Skip]) {
    for skip in skips.iter().filter(|skip| skip.reason == SkipReason::Elsewhere) {
        if acked.of(log).is_some_and(|known| known.touching(skip.range).next().is_some()) {
            acked.insert(log, skip.range);
        }
    }
}

/// Returns the local offsets, in order, of those `messages` that are acked in any region.
pub fn acked_here(state: &AckState, messages: &[OriginRange]) -> Vec<OffsetRange> {
    let mut acked: Vec<OffsetRange> = Vec::new();
    for piece in messages {
        let Some(known) = state.acked().of(piece.log) else { continue };
        let there = piece.there();
        let here = |offset: Offset| piece.here.from.plus(offset.0 - piece.first.0);
        let mut at = there.from;
        // Add the ranges between unacked ranges, and the one after the last.
        for absent in known.absent_in(there).into_iter().chain([OffsetRange::one(there.to)]) {
            add(&mut acked, OffsetRange::new(here(at), here(absent.from)));
            at = absent.to;
        }
    }
    acked
}

fn add(ranges: &mut Vec<OffsetRange>, range: OffsetRange) {
    match ranges.last_mut().filter(|last| last.to == range.from) {
        _ if range.is_empty() => {}
        Some(last) => last.to = range.to,
        None => ranges.push(range),
    }
}

/// Returns the ack set for everything below the local offset `place`. `behind` lists the messages from there to the end
/// of the log, or until every known origin has appeared. `ends` gives the coverage of each foreign log at the time of
/// that read.
pub fn below(
    machine: &PartitionMachine,
    place: Offset,
    behind: &[OriginRange],
    ends: impl IntoIterator<Item = (LogId, Offset)>,
) -> AckSet {
    let mut floors: BTreeMap<LogId, Offset> = ends.into_iter().collect();
    for piece in behind.iter().rev().filter(|piece| machine.own_log(piece.log).is_none()) {
        floors.insert(piece.log, piece.first);
    }
    floors.extend(machine.own_below(place));
    AckSet::below(floors)
}
