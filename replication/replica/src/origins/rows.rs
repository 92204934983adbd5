//! Reads the stored rows of an origin log, which the state machine writes and never reads.

use meridian_api::OriginsError;
use meridian_machine::Table;
use meridian_machine::partition::{OriginBatch, OriginSkip};
use meridian_machine::shipping::OriginRow;
use meridian_model::Offset;
use meridian_raft::Group;
use meridian_storage::Family;
use meridian_storage::engine::{KeyValue, Range};
use meridian_storage::keys::state;

use super::reading::damaged;

/// Rows of each kind in one read.
pub(super) const ROWS_MAX: usize = 512;

/// The rows of a log around an offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Around {
    /// The row that ends at the offset, if there is one and it is retained.
    pub(super) previous: Option<OriginRow>,
    /// Contiguous rows in order, beginning with the one that holds the offset.
    pub(super) rows: Vec<OriginRow>,
}

/// The rows of origin log `number` around the start of `within`, whose end is the watermark: at most `rows_max` of
/// each kind. They must have been written; see [`meridian_raft::GroupView::written`].
pub(super) async fn around(
    group: &Group,
    number: u32,
    within: std::ops::Range<Offset>,
    rows_max: usize,
) -> Result<Around, OriginsError> {
    let (at, to) = (within.start, within.end);
    let ranges = [Table::OriginBatch, Table::OriginSkip].map(|table| {
        let key = |offset| OriginBatch::key(number, offset);
        let range = |from, to| state::range(group.id(), table, &key(from), &key(to));
        (range(Offset(0), at), range(at, to))
    });
    let read = group.disk().read(move |engine| {
        let rows = |(below, onward): &(Range, Range)| {
            let last = engine.last(Family::State, below)?;
            Ok((last, engine.scan(Family::State, onward, rows_max, usize::MAX)?))
        };
        Ok([rows(&ranges[0])?, rows(&ranges[1])?])
    });
    let found = read.await.map_err(|error| OriginsError::Disk(error.to_string()))?;
    let (mut below, mut rows, mut known_to) = (Vec::new(), Vec::new(), to);
    for (last, onward) in &found {
        below.extend(last.as_ref().map(decode).transpose()?);
        let onward = onward.iter().map(decode).collect::<Result<Vec<_>, _>>()?;
        if let Some(last) = onward.last().filter(|_| onward.len() == rows_max) {
            // This table has more rows, so the other table's rows after this one would have gaps.
            known_to = known_to.min(last.range().to);
        }
        rows.extend(onward);
    }
    rows.sort_by_key(|row| row.range().from);
    rows.retain(|row| row.range().from < known_to);
    let before = below.into_iter().max_by_key(|row| row.range().from);
    if let Some(holds) = before.filter(|row| row.range().to > at) {
        rows.insert(0, holds);
    }
    Ok(Around { previous: before.filter(|row| row.range().to == at), rows })
}

fn decode((key, value): &KeyValue) -> Result<OriginRow, OriginsError> {
    let malformed = || damaged("a row of an origin log is malformed");
    let (_, table, key) = state::decode(key).map_err(|_| malformed())?;
    match table {
        Table::OriginBatch => OriginBatch::decode(key, value).map(|(_, batch)| OriginRow::Batch(batch)),
        _ => OriginSkip::decode(key, value).map(|(_, OriginSkip(skip))| OriginRow::Skip(skip)),
    }
    .map_err(|_| malformed())
}
