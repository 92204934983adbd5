//! Computes a subscription's backlog in bytes, exact to a batch, however long it is.
//!
//! Segments know their size, and most are either fully settled or fully unsettled. Index rows are read only for partly
//! settled segments, up to a limit. Beyond the limit a segment counts in full, and the result is marked as an upper
//! bound.

use meridian_machine::IndexRow;
use meridian_machine::partition::{PartitionMachine, Relocated};
use meridian_model::{Offset, OffsetRange, OffsetRanges, SubscriptionId};

use crate::Partition;

/// The maximum number of index rows read for one result.
const ROWS_MAX: usize = 65_536;

/// The stored size of the batches with a message that is unsettled in the main cursor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BacklogBytes {
    /// The size in bytes. A batch counts in full, and delayed messages count until they are passed.
    pub bytes: u64,
    /// `bytes` is only an upper bound, because too many segments are partly settled.
    pub at_most: bool,
}

/// A segment, or the open end of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Span {
    range: OffsetRange,
    bytes: u64,
}

/// The unsettled messages of a span.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Unsettled {
    All,
    /// Only these ranges.
    Part(Vec<OffsetRange>),
}

/// The spans that end after `beyond`.
fn spans(machine: &PartitionMachine, beyond: Offset) -> Vec<Span> {
    let (mut from, mut closed) = (machine.start(), 0);
    let mut spans = Vec::new();
    for segment in machine.segments() {
        if segment.end > beyond {
            let range = OffsetRange::new(from, segment.end);
            spans.push(Span { range, bytes: segment.bytes });
        }
        (from, closed) = (segment.end, closed + segment.bytes);
    }
    let bytes = machine.log_bytes().saturating_sub(closed);
    spans.push(Span { range: OffsetRange::new(from, machine.end()), bytes });
    spans
}

/// The unsettled messages of each span, omitting fully settled spans.
fn unsettled(
    spans: &[Span],
    floor: Offset,
    settled: &OffsetRanges,
) -> impl Iterator<Item = (Span, Unsettled)> {
    spans.iter().filter_map(move |span| {
        let open = OffsetRange::new(span.range.from.max(floor), span.range.to);
        let absent = settled.absent_in(open);
        match absent.as_slice() {
            [] => None,
            [all] if *all == span.range => Some((*span, Unsettled::All)),
            _ => Some((*span, Unsettled::Part(absent))),
        }
    })
}

/// Bytes of the relocated batches below the log's start with an unsettled message. No span counts them.
fn relocated_bytes(machine: &PartitionMachine, floor: Offset, settled: &OffsetRanges) -> u64 {
    let below = machine.relocated_from(floor).take_while(|batch| batch.base < machine.start());
    let waits = |batch: &&Relocated| {
        let range = batch.range();
        !settled.absent_in(OffsetRange::new(range.from.max(floor), range.to)).is_empty()
    };
    below.filter(waits).map(|batch| u64::from(batch.bytes)).sum()
}

/// Bytes of the batches that hold one of these messages. Both are in order.
fn bytes_holding(rows: &[(Offset, IndexRow)], unsettled: &[OffsetRange]) -> u64 {
    let mut open = unsettled.iter().peekable();
    let holds = |(base, row): &&(Offset, IndexRow)| {
        while open.next_if(|range| range.to <= *base).is_some() {}
        open.peek().is_some_and(|range| range.from < base.plus(u64::from(row.count)))
    };
    rows.iter().filter(holds).map(|(_, row)| u64::from(row.bytes)).sum()
}

impl Partition<'_> {
    /// The backlog of a subscription, as applied on this replica. `None` if there is no such subscription.
    pub async fn backlog_bytes(&self, id: SubscriptionId) -> Option<BacklogBytes> {
        let looked = self.view().partition(|machine| {
            let view = machine.subscription(id)?;
            let (floor, settled) = (view.floor(), view.settled());
            let bytes = relocated_bytes(machine, floor, settled);
            Some((spans(machine, floor), floor, settled.clone(), bytes))
        });
        let (spans, floor, settled, bytes) = looked.flatten()?;
        let (mut found, mut rows_left) = (BacklogBytes { bytes, at_most: false }, ROWS_MAX);
        for (span, open) in unsettled(&spans, floor, &settled) {
            found.bytes += match open {
                Unsettled::All => span.bytes,
                Unsettled::Part(part) => match self.bytes_of(span, &part, &mut rows_left).await {
                    Some(bytes) => bytes,
                    None => {
                        found.at_most = true;
                        span.bytes
                    }
                },
            };
        }
        Some(found)
    }

    /// `None` if there are more than `rows_left` rows, or retention has just removed them.
    async fn bytes_of(&self, span: Span, part: &[OffsetRange], rows_left: &mut usize) -> Option<u64> {
        let from = part.first()?.from;
        let rows = self.view().rows_between(from, span.range.to, *rows_left).await.ok().flatten()?;
        *rows_left -= rows.len().min(*rows_left);
        Some(bytes_holding(&rows, part))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(from: u64, to: u64) -> OffsetRange {
        OffsetRange::new(Offset(from), Offset(to))
    }

    fn settled(ranges: &[(u64, u64)]) -> OffsetRanges {
        let mut settled = OffsetRanges::new();
        for (from, to) in ranges {
            settled.insert(range(*from, *to));
        }
        settled
    }

    #[test]
    fn rows_are_read_only_for_partly_settled_spans() {
        let span = |from, to, bytes| Span { range: range(from, to), bytes };
        let all = [span(0, 10, 1), span(10, 20, 2), span(20, 30, 3), span(30, 30, 0)];
        let open: Vec<_> = unsettled(&all, Offset(4), &settled(&[(8, 25)])).collect();
        let first = (all[0], Unsettled::Part(vec![range(4, 8)]));
        assert_eq!(open, [first, (all[2], Unsettled::Part(vec![range(25, 30)]))]);
        let open: Vec<_> = unsettled(&all, Offset(10), &settled(&[])).collect();
        assert_eq!(open, [(all[1], Unsettled::All), (all[2], Unsettled::All)]);
    }

    #[test]
    fn batch_counts_while_any_message_is_unsettled() {
        let row = |bytes| IndexRow { count: 4, bytes, ..IndexRow::default() };
        let rows =
            [(Offset(0), row(1)), (Offset(4), row(10)), (Offset(8), row(100)), (Offset(12), row(1_000))];
        assert_eq!(bytes_holding(&rows, &[range(0, 16)]), 1_111);
        assert_eq!(bytes_holding(&rows, &[range(3, 4), range(8, 9), range(11, 12)]), 101);
        assert_eq!(bytes_holding(&rows, &[range(7, 13)]), 1_110);
        assert_eq!(bytes_holding(&rows, &[]), 0);
    }
}
