//! Builds the input of a geo-replication sender from a partition's own logs and the logs that it relays.
//!
//! These functions are pure: the caller reads the rows and entries, and gets the pieces that the sender in
//! `geo/protocol` asked for. Rows that are not contiguous are corrupt and are never sent.

use std::iter::Peekable;

use bytes::Bytes;
use meridian_geo_protocol::frame::Shipped;
use meridian_geo_protocol::shipper::{Piece, Reading};
use meridian_geo_protocol::{Skip, SkipReason};
use meridian_model::batch::Batch;
use meridian_model::{Head, Offset, OffsetRange, Stamp, UnixMs};

use crate::partition::{OriginBatch, OriginSkip, OriginView, OwnLog};
use crate::{IndexRow, PartitionMachine, Provenance};

/// The parameters of a sender's read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShipRequest {
    /// The sender's session, which is returned with the result.
    pub session: u64,
    /// The first offset to read.
    pub from: Offset,
    /// Batches that expired before this time are skipped. `None` while there is no clock that is safe for discarding
    /// data.
    pub expired_before: Option<UnixMs>,
}

/// Why the rows cannot be sent: they are corrupt, or changed while they were read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShippingError {
    /// A row does not begin where the one before it ends.
    #[error("the index rows have a gap at offset {at}")]
    Gap {
        /// The offset at which a row should begin.
        at: Offset,
    },
    /// The row names a stamp that the partition does not know.
    #[error("the batch at offset {at} refers to unknown region stamp {number}")]
    Stamp {
        /// The batch's first offset.
        at: Offset,
        /// The stamp's number.
        number: u32,
    },
    /// A batch's bytes are missing or do not match its row.
    #[error("the batch at offset {at} is missing or does not match its index row")]
    Batch {
        /// The batch's first offset.
        at: Offset,
    },
}

/// A batch of the local log. The bytes of ingested batches need not be read: see [`is_own`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnBatch {
    /// Its first offset.
    pub base: Offset,
    /// Its index row.
    pub row: IndexRow,
    /// Its bytes.
    pub bytes: Option<Bytes>,
}

/// Whether a batch was published here, and so is sent as part of the partition's own log.
pub fn is_own(provenance: Provenance) -> bool {
    !matches!(provenance, Provenance::Origin { .. }) || planted!(ShipsElsewhereAsOwn)
}

/// The hash chain head of an own log at `at`, given the `previous` batch. `None` if it was trimmed or no batch ends
/// there.
pub fn own_head(own: &OwnLog, at: Offset, previous: Option<(Offset, &IndexRow)>) -> Option<Head> {
    match at {
        // Earlier logs do not affect this log's head.
        _ if at <= own.base => return Some(Head::initial(own.log)),
        _ if at == own.start => return Some(own.start_head),
        _ if at == own.end => return Some(own.head),
        _ => {}
    }
    let (_, row) = previous.filter(|(base, row)| base.plus(u64::from(row.count)) == at)?;
    Some(Head(row.head))
}

/// Reads an own log from the requested offset. `batches` must be contiguous, start with the batch that holds or follows
/// [`ShipRequest::from`] (or the log's start, if later), and be empty only if no such batch exists. `before` is the
/// result of [`own_head`].
///
/// Batches from before the first `SetRegions` have no stamp, and get `unstamped`.
pub fn read_own(
    machine: &PartitionMachine,
    own: &OwnLog,
    asked: ShipRequest,
    before: Option<Head>,
    batches: impl IntoIterator<Item = OwnBatch>,
    unstamped: &Stamp,
) -> Result<Reading, ShippingError> {
    let earlier = earlier(asked.from, own);
    let trimmed = trimmed(asked.from.max(own.base), own.start, own.start_head, Offset(0));
    let mut pieces: Vec<Piece> = earlier.into_iter().chain(trimmed).collect();
    let mut at = asked.from.max(own.start);
    for OwnBatch { base, row, bytes } in batches {
        let range = OffsetRange::new(base, base.plus(u64::from(row.count)));
        // The offset may lie inside the first batch. No frame begins there, which the sender reports.
        if base != at && (!range.contains(at) || at != asked.from) {
            return Err(ShippingError::Gap { at });
        }
        at = range.to;
        let after = Head(row.head);
        if !is_own(row.provenance) {
            let range = OffsetRange::new(base.max(asked.from), range.to);
            pieces.push(Piece::Hole(Skip { range, reason: SkipReason::Elsewhere, after, verified: true }));
            continue;
        }
        let batch = bytes.and_then(|bytes| Batch::trust(bytes).ok());
        let batch = batch.filter(|batch| batch.header().count == row.count);
        let batch = batch.ok_or(ShippingError::Batch { at: base })?;
        let stamp = match row.provenance {
            Provenance::Stamped(number) => {
                machine.stamp(number).ok_or(ShippingError::Stamp { at: base, number })?
            }
            _ => unstamped,
        };
        let named = &batch.header().regions;
        let stamp = if planted!(StampNotNarrowed) { stamp.clone() } else { stamp.narrowed(named) };
        pieces.push(Piece::Batch { base, appended_at: row.stamp, stamp, batch, after });
    }
    Ok(reading(asked, before, pieces))
}

/// A row of an origin log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OriginRow {
    /// A stored batch.
    Batch(OriginBatch),
    /// A range whose messages are not stored here.
    Skip(Skip),
}

impl OriginRow {
    /// The origin offsets that the row accounts for.
    pub fn range(&self) -> OffsetRange {
        match self {
            OriginRow::Batch(batch) => batch.range(),
            OriginRow::Skip(skip) => skip.range,
        }
    }

    /// The origin log's hash chain head after the row.
    pub fn after(&self) -> Head {
        match self {
            OriginRow::Batch(batch) => batch.after,
            OriginRow::Skip(skip) => skip.after,
        }
    }
}

/// Merges the ordered batches and skips of an origin log into one ordered sequence.
pub fn merge(
    batches: impl IntoIterator<Item = OriginBatch>,
    skips: impl IntoIterator<Item = OriginSkip>,
) -> impl Iterator<Item = OriginRow> {
    let mut batches = batches.into_iter().peekable();
    let mut skips = skips.into_iter().peekable();
    std::iter::from_fn(move || next_of(&mut batches, &mut skips))
}

fn next_of(
    batches: &mut Peekable<impl Iterator<Item = OriginBatch>>,
    skips: &mut Peekable<impl Iterator<Item = OriginSkip>>,
) -> Option<OriginRow> {
    let skip_first = match (batches.peek(), skips.peek()) {
        (Some(batch), Some(OriginSkip(skip))) => skip.range.from < batch.offset,
        (batch, _) => batch.is_none(),
    };
    match skip_first {
        true => skips.next().map(|OriginSkip(skip)| OriginRow::Skip(skip)),
        false => batches.next().map(OriginRow::Batch),
    }
}

/// The hash chain head of an origin log at `at`, given the `previous` row. `None` if it was trimmed or no row ends
/// there.
pub fn origin_head(origin: &OriginView<'_>, at: Offset, previous: Option<OriginRow>) -> Option<Head> {
    match at {
        Offset(0) => return Some(Head::initial(origin.log)),
        _ if at == origin.start => return Some(origin.start_head),
        _ if at == origin.coverage.watermark => return Some(origin.coverage.head),
        _ => {}
    }
    previous.filter(|row| row.range().to == at).map(|row| row.after())
}

/// Reads a relayed origin log from the requested offset. `rows` must be contiguous, start with the row that holds or
/// follows [`ShipRequest::from`] (or the log's local start, if later), and be empty only if no such row exists.
/// `shipped` holds their batches, as [`crate::command::ingested`] returns them. `before` is the result of
/// [`origin_head`].
pub fn read_relayed(
    origin: &OriginView<'_>,
    asked: ShipRequest,
    before: Option<Head>,
    rows: impl IntoIterator<Item = OriginRow>,
    shipped: impl IntoIterator<Item = Shipped>,
) -> Result<Reading, ShippingError> {
    let trimmed = trimmed(asked.from, origin.start, origin.start_head, origin.start_unverified_to);
    let (mut at, mut pieces): (_, Vec<Piece>) = (asked.from.max(origin.start), trimmed.into_iter().collect());
    let mut shipped = shipped.into_iter();
    for row in rows {
        let range = row.range();
        if range.from != at && (!range.contains(at) || at != asked.from) {
            return Err(ShippingError::Gap { at });
        }
        at = range.to;
        pieces.push(match row {
            OriginRow::Skip(skip) => {
                let range = OffsetRange::new(skip.range.from.max(asked.from), skip.range.to);
                Piece::Hole(Skip { range, ..skip })
            }
            OriginRow::Batch(known) => {
                let same = |shipped: &Shipped| {
                    let count = shipped.batch.header().count;
                    (shipped.base, count, shipped.after) == (known.offset, known.count, known.after)
                };
                let shipped = shipped.next().filter(same);
                let Shipped { base, appended_at, stamp, batch, after } =
                    shipped.ok_or(ShippingError::Batch { at: known.offset })?;
                Piece::Batch { base, appended_at, stamp, batch, after }
            }
        });
    }
    Ok(reading(asked, before, pieces))
}

/// Offsets below a log's base belong to the previous log, which is sent separately.
fn earlier(from: Offset, own: &OwnLog) -> Option<Piece> {
    let (range, after) = (OffsetRange { from, to: own.base }, Head::initial(own.log));
    let skip = Skip { range, reason: SkipReason::BeforeLink, after, verified: true };
    (from < own.base).then_some(Piece::Hole(skip))
}

/// Offsets below the start were trimmed. This is the only kind of skip that is a loss for the receiver.
fn trimmed(from: Offset, start: Offset, after: Head, unverified_to: Offset) -> Option<Piece> {
    let verified = from >= unverified_to;
    let skip = Skip { range: OffsetRange { from, to: start }, reason: SkipReason::Trimmed, after, verified };
    (from < start).then_some(Piece::Hole(skip))
}

fn reading(asked: ShipRequest, before: Option<Head>, pieces: Vec<Piece>) -> Reading {
    let ShipRequest { session, from, expired_before } = asked;
    Reading { session, from, before, pieces, expired_before }
}
