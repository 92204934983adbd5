//! Reads an origin log for relaying, through the rows that map its batches to local offsets.

use meridian_api::{OriginRefusal, OriginsError, ReadOrigin};
use meridian_geo_protocol::frame::Shipped;
use meridian_geo_protocol::shipper::Reading;
use meridian_geo_protocol::{CoverageRow, Skip, SkipReason};
use meridian_machine::IndexRow;
use meridian_machine::command::ingested;
use meridian_machine::partition::{OriginBatch, OriginView};
use meridian_machine::shipping::{self, OriginRow};
use meridian_model::{Head, LogId, Offset};
use meridian_raft::entries::{Source, commands};
use meridian_raft::{Group, GroupView};

use super::reading::{asked, damaged, of_read, of_rows};
use super::rows::{self, ROWS_MAX};
use crate::AsPartition;

/// The state of an origin log when a read began. The read uses only rows that belong to this state.
pub(super) struct OriginState {
    log: LogId,
    pub(super) number: u32,
    pub(super) coverage: CoverageRow,
    pub(super) start: Offset,
    pub(super) start_head: Head,
    start_unverified_to: Offset,
    /// The end of the log here.
    pub(super) end: Offset,
}

impl OriginState {
    pub(super) fn of(group: &Group, log: LogId) -> Result<Self, OriginsError> {
        group.partition().origins(|machine| {
            let view = machine.origin(log).ok_or(OriginRefusal::Unknown)?;
            Ok(Self {
                log,
                number: view.number,
                coverage: view.coverage.clone(),
                start: view.start,
                start_head: view.start_head,
                start_unverified_to: view.start_unverified_to,
                end: machine.end(),
            })
        })
    }

    pub(super) fn watermark(&self) -> Offset {
        self.coverage.watermark
    }

    pub(super) fn view(&self) -> OriginView<'_> {
        OriginView {
            log: self.log,
            number: self.number,
            coverage: &self.coverage,
            start: self.start,
            start_head: self.start_head,
            start_unverified_to: self.start_unverified_to,
            batches: 0,
            skips: 0,
        }
    }

    /// The rows around `from`, or around the start if that is later: at most `rows_max` batches and as many skips.
    pub(super) async fn around(
        &self,
        group: &Group,
        from: Offset,
        rows_max: usize,
    ) -> Result<rows::Around, OriginsError> {
        let at = from.max(self.start);
        group.view().written().await.map_err(of_read)?;
        let around = rows::around(group, self.number, at..self.watermark(), rows_max).await?;
        match around.rows.is_empty() && at < self.watermark() {
            true => Err(damaged("a row of an origin log is missing")),
            false => Ok(around),
        }
    }
}

/// Pieces from an offset on.
pub(super) async fn read(group: &Group, log: LogId, read: ReadOrigin) -> Result<Reading, OriginsError> {
    let known = OriginState::of(group, log)?;
    if read.from > known.watermark() {
        return Err(OriginsError::BeyondEnd { offset: read.from, end: known.watermark() });
    }
    let rows::Around { previous, mut rows } = known.around(group, read.from, ROWS_MAX).await?;
    let before = shipping::origin_head(&known.view(), read.from, previous);
    if let Some(lost) = group.view().lost_messages() {
        rows.iter_mut().for_each(|row| skip_if_lost(row, lost.offsets.to));
    }
    let places = places(group.view(), &mut rows, known.end, read.bytes).await?;
    let shipped = shipped(group.view(), &places).await?;
    shipping::read_relayed(&known.view(), asked(read), before, rows, shipped).map_err(of_rows)
}

/// Turns a batch below `lost_to` into a skip, as if retention had removed it.
fn skip_if_lost(row: &mut OriginRow, lost_to: Offset) {
    if matches!(row, OriginRow::Batch(batch) if batch.here < lost_to) {
        let (range, after) = (row.range(), row.after());
        *row = OriginRow::Skip(Skip { range, reason: SkipReason::Trimmed, after, verified: true });
    }
}

/// The local offset of the first batch of `log` that ends after its offset `beyond`, if there is one yet.
pub(super) async fn here(group: &Group, log: LogId, beyond: Offset) -> Result<Option<Offset>, OriginsError> {
    let (known, mut at) = (OriginState::of(group, log)?, beyond);
    while at < known.watermark() {
        let rows::Around { rows, .. } = known.around(group, at, ROWS_MAX).await?;
        let batch = rows.iter().find_map(|row| match row {
            OriginRow::Batch(batch) => Some(batch.here),
            OriginRow::Skip(_) => None,
        });
        if batch.is_some() {
            return Ok(batch);
        }
        at = rows.last().map_or(known.watermark(), |last| last.range().to);
    }
    Ok(None)
}

/// The index rows of the batches among `rows`. Truncates `rows` to about `bytes` bytes, keeping at least one batch.
pub(super) async fn places(
    view: &GroupView,
    rows: &mut Vec<OriginRow>,
    end: Offset,
    bytes: usize,
) -> Result<Vec<IndexRow>, OriginsError> {
    let (mut index, mut places, mut total) = (Index { view, end, page: Vec::new() }, Vec::new(), 0);
    for nth in 0..rows.len() {
        let OriginRow::Batch(batch) = rows[nth] else { continue };
        let row = index.row(batch).await?;
        let fits = total == 0 || total + row.bytes as usize <= bytes;
        total += row.bytes as usize;
        if !fits {
            rows.truncate(nth);
            break;
        }
        places.push(row);
    }
    Ok(places)
}

/// The index of the log here, by pages.
struct Index<'a> {
    view: &'a GroupView,
    end: Offset,
    page: Vec<(Offset, IndexRow)>,
}

impl Index<'_> {
    async fn row(&mut self, batch: OriginBatch) -> Result<IndexRow, OriginsError> {
        if self.find(batch).is_none() {
            self.page = self.view.rows_from(batch.here, self.end).await.map_err(of_read)?;
        }
        self.find(batch).ok_or_else(|| damaged("a batch of an origin log is not in the index"))
    }

    fn find(&self, batch: OriginBatch) -> Option<IndexRow> {
        let nth = self.page.binary_search_by_key(&batch.here, |(base, _)| *base).ok()?;
        self.page.get(nth).map(|(_, row)| *row).filter(|row| row.count == batch.count)
    }
}

/// The batches of these ordered index rows, with the metadata that their frames carried.
async fn shipped(view: &GroupView, places: &[IndexRow]) -> Result<Vec<Shipped>, OriginsError> {
    let mut indexes: Vec<u64> = places.iter().map(|row| row.index).collect();
    indexes.dedup();
    let found = commands(view, &indexes, Source::Any).await.map_err(damaged)?;
    let (mut shipped, mut open) = (Vec::with_capacity(places.len()), None);
    for row in places {
        let of_entry = match open.take().filter(|(index, _)| *index == row.index) {
            Some((_, of_entry)) => of_entry,
            None => {
                let nth =
                    indexes.binary_search(&row.index).map_err(|_| damaged("index rows are out of order"))?;
                ingested(&found[nth]).map_err(damaged)?
            }
        };
        let batch: Option<&Shipped> = of_entry.get(row.position as usize);
        shipped.push(
            batch
                .ok_or_else(|| damaged("an index row points to a batch that its log entry does not hold"))?
                .clone(),
        );
        open = Some((row.index, of_entry));
    }
    Ok(shipped)
}
