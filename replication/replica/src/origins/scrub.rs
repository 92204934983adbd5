//! Recomputes a log's hash chain from the bytes on disk.

use std::io;

use bytes::Bytes;
use meridian_api::{OriginsError, Scrubbed};
use meridian_geo_protocol::Skip;
use meridian_geo_protocol::audit::{ChainVerifier, Damage};
use meridian_machine::IndexRow;
use meridian_machine::partition::OwnLog;
use meridian_machine::shipping::{OriginRow, origin_head, own_head};
use meridian_model::{Head, Leaf, LogId, Offset, OffsetRange};
use meridian_raft::Group;
use meridian_raft::entries::{Source, bytes_of};

use super::own;
use super::reading::{damaged, of_read};
use super::relayed::{self, OriginState};
use super::rows::ROWS_MAX;
use crate::AsPartition;

/// A batch or a skip.
enum Piece {
    /// A batch: its first offset and following head in the scrubbed log, and its index row.
    Batch(Offset, Head, IndexRow),
    Skip(Skip),
}

/// The pieces from offset `from` on, and the head at that offset.
struct Part {
    from: Offset,
    head: Head,
    pieces: Vec<Piece>,
}

pub(super) async fn scrub(
    group: &Group,
    log: LogId,
    range: OffsetRange,
    bytes: usize,
) -> Result<Scrubbed, OriginsError> {
    let part = match group.partition().own_log(log)? {
        Some(log) => of_own(group, log, range, bytes).await?,
        None => of_foreign(group, log, range, bytes).await?,
    };
    let places: Vec<IndexRow> = part.pieces.iter().filter_map(Piece::place).collect();
    // Once the rows are written, so are the entries, which were queued before them.
    group.view().written().await.map_err(of_read)?;
    let mut stored = stored(group, &places).await?;
    let unreadable = stored.unreadable.take();
    let leaves = group.disk().read(move |_| Ok(stored.batches.iter().map(leaf).collect::<Vec<_>>()));
    let leaves = leaves.await.map_err(damaged)?;
    let (mut recount, mut leaves) = (ChainVerifier::new(part.from, part.head), leaves.into_iter());
    let mut damage = None;
    for piece in &part.pieces {
        let counted = match piece {
            Piece::Skip(skip) => {
                recount.skip(skip);
                Ok(())
            }
            Piece::Batch(base, after, row) => match leaves.next() {
                Some((leaf, bytes)) => recount.batch((*base, row.count), (&leaf, bytes), *after),
                None => Err(Damage::Unreadable { at: *base, why: unreadable.clone().unwrap_or_default() }),
            },
        };
        damage = counted.err();
        if damage.is_some() {
            break;
        }
    }
    Ok(Scrubbed {
        to: recount.at(),
        batches: recount.batches(),
        bytes: recount.bytes(),
        unverifiable: recount.unverifiable(),
        damage,
    })
}

impl Piece {
    fn place(&self) -> Option<IndexRow> {
        match self {
            Piece::Batch(_, _, row) => Some(*row),
            Piece::Skip(_) => None,
        }
    }
}

async fn of_own(group: &Group, log: OwnLog, range: OffsetRange, bytes: usize) -> Result<Part, OriginsError> {
    let (view, start, end) = (group.view(), log.start, log.end);
    let mut from = range.from.max(start).min(end);
    let mut around = own::around(view, from, start, end).await?;
    if let Some((base, _)) = around.rows.first().filter(|(base, _)| *base < from) {
        from = *base;
        around = own::around(view, from, start, end).await?;
    }
    let previous = around.previous.as_ref().map(|(base, row)| (*base, row));
    let head =
        own_head(&log, from, previous).ok_or_else(|| damaged(format!("the head at {from} is not known")))?;
    let mut total = 0;
    let fits = |(base, row): &(Offset, IndexRow)| {
        let fits = *base < range.to && (total == 0 || total + row.bytes as usize <= bytes);
        total += row.bytes as usize;
        fits
    };
    let rows = around.rows.into_iter().take_while(fits);
    let pieces = rows.map(|(base, row)| Piece::Batch(base, Head(row.head), row)).collect();
    Ok(Part { from, head, pieces })
}

async fn of_foreign(
    group: &Group,
    log: LogId,
    range: OffsetRange,
    bytes: usize,
) -> Result<Part, OriginsError> {
    let known = OriginState::of(group, log)?;
    let mut from = range.from.max(known.start).min(known.watermark());
    let mut around = known.around(group, from, ROWS_MAX).await?;
    if let Some(holds) = around.rows.first().map(|row| row.range().from).filter(|begin| *begin < from) {
        from = holds;
        around = known.around(group, from, ROWS_MAX).await?;
    }
    let head = origin_head(&known.view(), from, around.previous);
    let head = head.ok_or_else(|| damaged(format!("the head at {from} is not known")))?;
    let mut rows = around.rows;
    rows.retain(|row| row.range().from < range.to);
    let places = relayed::places(group.view(), &mut rows, known.end, bytes).await?;
    let mut places = places.into_iter();
    let pieces = rows.into_iter().map(|row| match row {
        OriginRow::Skip(skip) => Ok(Piece::Skip(skip)),
        OriginRow::Batch(batch) => {
            let place = places.next().ok_or_else(|| damaged("a batch has no index row"))?;
            Ok(Piece::Batch(batch.offset, batch.after, place))
        }
    });
    Ok(Part { from, head, pieces: pieces.collect::<Result<_, OriginsError>>()? })
}

/// The result of reading batches from disk.
struct Stored {
    /// The batches before the first unreadable one.
    batches: Vec<Bytes>,
    /// Why the next one cannot be read.
    unreadable: Option<String>,
}

async fn stored(group: &Group, places: &[IndexRow]) -> Result<Stored, OriginsError> {
    match bytes_of(group.view(), places, Source::Disk).await {
        Ok(batches) => return Ok(Stored { batches, unreadable: None }),
        Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(damaged(error)),
        Err(_) => {}
    }
    // One of them is damaged. Read them one by one to find the first.
    let mut batches = Vec::new();
    for place in places {
        match bytes_of(group.view(), std::slice::from_ref(place), Source::Disk).await {
            Ok(batch) => batches.extend(batch),
            Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(damaged(error)),
            Err(error) => return Ok(Stored { batches, unreadable: Some(error.to_string()) }),
        }
    }
    Err(damaged("a read failed as damaged and then succeeded"))
}

fn leaf(batch: &Bytes) -> (Leaf, usize) {
    (Leaf::of(batch), batch.len())
}
