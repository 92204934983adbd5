//! Acked offsets of several origin logs.

use std::collections::BTreeMap;

use meridian_model::{LogId, Offset, OffsetRange, OffsetRanges, limits};

use crate::wire::{OutOfBytes, Reader};

/// Offsets by origin log. The representation is canonical: equal sets compare equal and have the same encoding.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AckSet {
    /// No entry is empty.
    logs: BTreeMap<LogId, OffsetRanges>,
}

impl AckSet {
    /// Returns the set of all offsets below each log's floor (exclusive).
    pub fn below(floors: impl IntoIterator<Item = (LogId, Offset)>) -> Self {
        let mut set = Self::default();
        floors.into_iter().for_each(|(log, floor)| set.insert(log, OffsetRange::new(Offset(0), floor)));
        set
    }

    /// Adds offsets.
    pub fn insert(&mut self, log: LogId, range: OffsetRange) {
        if !range.is_empty() {
            self.logs.entry(log).or_default().insert(range);
        }
    }

    /// Whether the set contains the offset.
    pub fn contains(&self, log: LogId, offset: Offset) -> bool {
        self.logs.get(&log).is_some_and(|ranges| ranges.contains(offset))
    }

    /// Returns the offsets of one log, or `None` if there are none.
    pub fn of(&self, log: LogId) -> Option<&OffsetRanges> {
        self.logs.get(&log)
    }

    /// Returns the set difference `self - other`.
    pub fn without(&self, other: &AckSet) -> AckSet {
        let mut left = Self::default();
        for (log, ranges) in self.logs() {
            for range in ranges.iter() {
                let absent = other.of(log).map_or_else(|| vec![range], |known| known.absent_in(range));
                absent.into_iter().for_each(|range| left.insert(log, range));
            }
        }
        left
    }

    /// Adds another set. Returns how many offsets are new.
    pub fn unite(&mut self, other: &AckSet) -> u64 {
        let all = other.logs.iter().flat_map(|(log, ranges)| ranges.iter().map(move |range| (log, range)));
        all.map(|(log, range)| self.logs.entry(*log).or_default().insert(range)).sum()
    }

    /// Returns the number of ranges in all logs, which determines the set's size in memory.
    pub fn ranges(&self) -> usize {
        self.logs.values().map(OffsetRanges::ranges).sum()
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.logs.is_empty()
    }

    /// Iterates over the ranges of each log, in log id order.
    pub fn logs(&self) -> impl Iterator<Item = (LogId, &OffsetRanges)> {
        self.logs.iter().map(|(log, ranges)| (*log, ranges))
    }

    /// Removes a log that no region stores any more.
    pub fn forget(&mut self, log: LogId) {
        self.logs.remove(&log);
    }

    /// Appends the encoded set to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&(self.logs.len() as u32).to_le_bytes());
        for (log, ranges) in &self.logs {
            out.extend_from_slice(&log.0);
            out.extend_from_slice(&(ranges.ranges() as u32).to_le_bytes());
            for range in ranges.iter() {
                out.extend_from_slice(&range.from.0.to_le_bytes());
                out.extend_from_slice(&range.to.0.to_le_bytes());
            }
        }
    }

    /// Decodes a set from the front of `bytes` and advances past it. Returns `None` if it is malformed.
    pub fn take(bytes: &mut &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let set = Self::decode(&mut reader).ok()?;
        *bytes = reader.rest();
        Some(set)
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, OutOfBytes> {
        let count = reader.u32()? as usize;
        if count > limits::GEO_ORIGINS_MAX {
            return Err(OutOfBytes);
        }
        let (mut logs, mut left) = (BTreeMap::new(), limits::GEO_ACK_RANGES_MAX);
        for _ in 0..count {
            let log = LogId(reader.array()?);
            let ranges = reader.u32()? as usize;
            left = left.checked_sub(ranges).ok_or(OutOfBytes)?;
            let after_last = logs.last_key_value().is_none_or(|(last, _)| *last < log);
            if !after_last || ranges == 0 {
                return Err(OutOfBytes);
            }
            logs.insert(log, decode_ranges(reader, ranges)?);
        }
        Ok(Self { logs })
    }
}

/// Decodes ranges in canonical form only: ascending, non-empty and not adjacent.
fn decode_ranges(reader: &mut Reader<'_>, count: usize) -> Result<OffsetRanges, OutOfBytes> {
    let (mut ranges, mut end) = (OffsetRanges::new(), None);
    for _ in 0..count {
        let (from, to) = (reader.offset()?, reader.offset()?);
        if to <= from || end.is_some_and(|end| from <= end) {
            return Err(OutOfBytes);
        }
        ranges.insert(OffsetRange::new(from, to));
        end = Some(to);
    }
    Ok(ranges)
}
