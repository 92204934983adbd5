//! Restores a partition's geo-replication state from its rows, and validates them.

mod log;

use std::collections::BTreeMap;

use meridian_geo_protocol::{Coverage, CoverageRow};
use meridian_model::{LogId, Region};

use self::log::{FoundRow, check_log};
use super::origin::Origin;
use super::segments::{SegmentOrigins, SegmentPart};
use super::stamps::{KnownStamp, Stamps};
use super::{Known, OriginBatch, OriginSkip, Origins, SCALARS};
use crate::partition::journal::Journal;
use crate::partition::subscription::Log;
use crate::wire::Reader;
use crate::{CorruptState, Row, Table};

/// Decoded rows by kind.
#[derive(Default)]
pub(in crate::partition) struct FoundOrigins {
    regions: Option<(u64, Region)>,
    stamps: BTreeMap<u32, KnownStamp>,
    logs: BTreeMap<LogId, (Origin, CoverageRow)>,
    /// The rows of each log by its number, kept only for validation.
    rows: BTreeMap<u32, Vec<FoundRow>>,
    segments: BTreeMap<(u64, u32), SegmentPart>,
}

impl FoundOrigins {
    /// Decodes a row of one of this module's tables. Returns `false` for any other table.
    pub(in crate::partition) fn add(&mut self, row: &Row) -> Result<bool, CorruptState> {
        match row.table {
            Table::Regions if row.key.is_empty() => self.regions = Some(read_regions(&row.value)?),
            Table::Regions => return Err(CorruptState::row(row.table, "stored under the wrong key")),
            Table::Stamp => {
                let (number, known) = KnownStamp::decode(&row.key, &row.value)?;
                self.stamps.insert(number, known);
            }
            Table::Origin => {
                let (log, origin, coverage) = Origin::decode(&row.key, &row.value)?;
                self.logs.insert(log, (origin, coverage));
            }
            Table::OriginBatch => {
                let (number, batch) = OriginBatch::decode(&row.key, &row.value)?;
                self.rows.entry(number).or_default().push(FoundRow::of_batch(&batch));
            }
            Table::OriginSkip => {
                let (number, skip) = OriginSkip::decode(&row.key, &row.value)?;
                self.rows.entry(number).or_default().push(FoundRow::of_skip(&skip));
            }
            Table::SegmentOrigin => {
                let (key, part) = SegmentPart::decode(&row.key, &row.value)?;
                self.segments.insert(key, part);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(in crate::partition) fn is_empty(&self) -> bool {
        let rows = self.logs.is_empty() && self.rows.is_empty() && self.segments.is_empty();
        self.regions.is_none() && self.stamps.is_empty() && rows
    }

    /// Builds the state from these rows and the fields of the core row.
    pub(in crate::partition) fn restore(
        mut self,
        scalars: [u64; SCALARS],
        log: &Log<'_>,
    ) -> Result<Origins, CorruptState> {
        let wrong = |table, why| Err(CorruptState::row(table, why));
        if scalars == [0; SCALARS] {
            return match self.is_empty() {
                true => Ok(Origins::default()),
                false => wrong(Table::Regions, "geo rows exist, but the partition has no region"),
            };
        }
        let [next, current, stamps, next_number, logs, segments] = scalars;
        let Some((control_index, here)) = self.regions.take() else {
            return wrong(Table::Regions, "the region is missing");
        };
        let stamps = self.restore_stamps([next, current, stamps])?;
        if self.logs.len() as u64 != logs || self.segments.len() as u64 != segments {
            return wrong(Table::Origin, "an origin log or its segment summary is missing");
        }
        let next_number = counter(next_number)?;
        check_numbers(&self.logs, next_number)?;
        self.check_logs(log)?;
        let (logs, rows) = self.logs.into_iter().map(|(log, (o, row))| ((log, o), (log, row))).unzip();
        let known = Known {
            control_index,
            stamps,
            coverage: Coverage::restored(here, rows),
            logs,
            next_number,
            segments: SegmentOrigins(self.segments),
            journal: Journal::default(),
        };
        Ok(Origins { known: Some(Box::new(known)) })
    }

    fn restore_stamps(&mut self, [next, current, rows]: [u64; 3]) -> Result<Stamps, CorruptState> {
        let stamps = std::mem::take(&mut self.stamps);
        let (next, current) = (counter(next)?, number(current)?);
        let numbered = stamps.keys().all(|number| (1..next).contains(number));
        if stamps.len() as u64 != rows || !numbered || (current > 0 && !stamps.contains_key(&current)) {
            return Err(CorruptState::row(Table::Stamp, "a stamp is missing"));
        }
        Ok(Stamps { rows: stamps, current, next })
    }

    /// Checks each log's rows against its counts, in total and per segment.
    fn check_logs(&mut self, log: &Log<'_>) -> Result<(), CorruptState> {
        let mut parts: BTreeMap<u32, Vec<(u64, SegmentPart)>> = BTreeMap::new();
        for ((index, number), part) in &self.segments {
            parts.entry(*number).or_default().push((*index, *part));
        }
        for (origin, row) in self.logs.values() {
            let rows = self.rows.remove(&origin.number).unwrap_or_default();
            check_log(origin, row, rows, parts.remove(&origin.number).unwrap_or_default(), log)?;
        }
        match self.rows.is_empty() && parts.is_empty() {
            true => Ok(()),
            false => Err(CorruptState::row(Table::OriginBatch, "the origin log is unknown")),
        }
    }
}

fn number(value: u64) -> Result<u32, CorruptState> {
    u32::try_from(value).map_err(|_| CorruptState::row(Table::Core, "a number exceeds 32 bits"))
}

/// Decodes a counter that starts at 1.
fn counter(value: u64) -> Result<u32, CorruptState> {
    match number(value)? {
        0 => Err(CorruptState::row(Table::Core, "a number that starts at 1 is 0")),
        next => Ok(next),
    }
}

fn read_regions(value: &[u8]) -> Result<(u64, Region), CorruptState> {
    let read = || {
        let mut reader = Reader::new(value);
        let regions = (reader.u64()?, reader.take(Region::decode)?);
        reader.end().map(|()| regions)
    };
    read().map_err(CorruptState::length(Table::Regions))
}

fn check_numbers(logs: &BTreeMap<LogId, (Origin, CoverageRow)>, next: u32) -> Result<(), CorruptState> {
    let mut numbers: Vec<u32> = logs.values().map(|(origin, _)| origin.number).collect();
    numbers.sort_unstable();
    let twice = numbers.windows(2).any(|pair| pair[0] == pair[1]);
    match twice || !numbers.iter().all(|number| (1..next).contains(number)) {
        true => Err(CorruptState::row(Table::Origin, "a log number is unallocated or duplicated")),
        false => Ok(()),
    }
}
