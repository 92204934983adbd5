//! Reads a partition's own logs for sending.
//!
//! Messages from other regions become holes, and their bytes are not read.

use meridian_api::{OriginsError, ReadOrigin};
use meridian_geo_protocol::shipper::Reading;
use meridian_machine::partition::OwnLog;
use meridian_machine::shipping::{self, OwnBatch, is_own};
use meridian_machine::{IndexRow, PartitionMachine};
use meridian_model::{Offset, RegionSet, Stamp};
use meridian_raft::entries::{Source, bytes_of};
use meridian_raft::{Group, GroupView};

use super::reading::{asked, damaged, of_read, of_rows};
use crate::AsPartition;

type Row = (Offset, IndexRow);

/// The index rows around an offset.
#[derive(Default)]
pub(super) struct Around {
    /// The batch that ends at the offset, if there is one and it is retained.
    pub(super) previous: Option<Row>,
    /// Batches in order, beginning with the one that holds the offset. Empty only at the end of the log.
    pub(super) rows: Vec<Row>,
}

/// Pieces from an offset on.
pub(super) async fn read(group: &Group, own: OwnLog, read: ReadOrigin) -> Result<Reading, OriginsError> {
    let view = group.view();
    if read.from > own.end {
        return Err(OriginsError::BeyondEnd { offset: read.from, end: own.end });
    }
    // To other regions, lost messages look like those that retention removed before they were sent.
    let own =
        match view.lost_messages().filter(|lost| own.start < lost.offsets.to && lost.offsets.to <= own.end) {
            Some(lost) => OwnLog { start: lost.offsets.to, start_head: lost.head, ..own },
            None => own,
        };
    let Around { previous, mut rows } = around(view, read.from, own.start, own.end).await?;
    rows.truncate(fitting(&rows, read.bytes));
    let batches = batches(view, &rows).await?;
    group.partition().origins(|machine| {
        let previous = previous.as_ref().map(|(base, row)| (*base, row));
        let before = shipping::own_head(&own, read.from, previous);
        let unstamped = unstamped(machine);
        shipping::read_own(machine, &own, asked(read), before, batches, &unstamped).map_err(of_rows)
    })
}

/// The batches around `from`, or around `start` if that is later.
pub(super) async fn around(
    view: &GroupView,
    from: Offset,
    start: Offset,
    end: Offset,
) -> Result<Around, OriginsError> {
    let at = from.max(start);
    let mut around = Around::default();
    if from > start {
        around.rows = view.rows_from(Offset(from.0 - 1), end).await.map_err(of_read)?;
        let before = around.rows.first().filter(|(base, row)| base.plus(u64::from(row.count)) <= from);
        if before.is_some() {
            around.previous = Some(around.rows.remove(0));
        }
    }
    if around.rows.is_empty() && at < end {
        around.rows = view.rows_from(at, end).await.map_err(of_read)?;
    }
    Ok(around)
}

/// The number of leading batches whose local messages fit in `bytes`; at least one.
fn fitting(rows: &[Row], bytes: usize) -> usize {
    let mut total = 0;
    let fits = |(_, row): &&Row| {
        let own = if is_own(row.provenance) { row.bytes as usize } else { 0 };
        let fits = own == 0 || total == 0 || total + own <= bytes;
        total += own;
        fits
    };
    rows.iter().take_while(fits).count()
}

/// The batches of these rows, with the bytes of those that were published here.
async fn batches(view: &GroupView, rows: &[Row]) -> Result<Vec<OwnBatch>, OriginsError> {
    let own: Vec<IndexRow> =
        rows.iter().filter(|(_, row)| is_own(row.provenance)).map(|(_, row)| *row).collect();
    let mut bytes = bytes_of(view, &own, Source::Any).await.map_err(damaged)?.into_iter();
    let batch = |(base, row): &Row| {
        let bytes = if is_own(row.provenance) { bytes.next() } else { None };
        OwnBatch { base: *base, row: *row, bytes }
    };
    Ok(rows.iter().map(batch).collect())
}

/// The region sets assumed for batches stored before the partition had any. They are sent nowhere unless a link asks
/// for them.
fn unstamped(machine: &PartitionMachine) -> Stamp {
    Stamp { regions: RegionSet::only(machine.region()), allowed: RegionSet::Everywhere }
}

#[cfg(test)]
mod tests {
    use meridian_machine::Provenance;

    use super::*;

    #[test]
    fn holes_cost_nothing_and_one_batch_always_fits() {
        let row = |bytes, provenance| (Offset(0), IndexRow { bytes, provenance, ..IndexRow::default() });
        let (own, hole) =
            (row(60, Provenance::Unstamped), row(1_000, Provenance::Origin { number: 1, offset: Offset(0) }));
        assert_eq!(fitting(&[own, hole, own, hole], 1), 2);
        assert_eq!(fitting(&[hole, own, own, hole, own], 120), 4);
        assert_eq!(fitting(&[], 120), 0);
    }
}
