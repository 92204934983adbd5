//! Looks up a log's hash chain heads, in the index for an own log and in the origin rows for another region's.

use meridian_api::OriginsError;
use meridian_geo_protocol::audit::{AskHeads, HeadAt, Heads};
use meridian_model::{Head, LogId, Offset, OffsetRange};
use meridian_raft::Group;

use super::reading::{damaged, of_read};
use super::relayed::OriginState;
use super::rows::ROWS_MAX;
use crate::AsPartition;

/// Heads further apart than this many offsets are looked up one by one, to avoid reading the rows between them.
const STEP_BY_ROWS: u64 = 1_024;

/// A batch or a skip, and the head after it.
type Extent = (OffsetRange, Head);

/// The retained part of a log.
struct RetainedLog {
    start: HeadAt,
    end: Offset,
    /// `None` for the partition's own log.
    foreign: Option<OriginState>,
}

impl RetainedLog {
    fn of(group: &Group, log: LogId) -> Result<Self, OriginsError> {
        let Some(own) = group.partition().own_log(log)? else {
            let known = OriginState::of(group, log)?;
            let start = HeadAt { offset: known.start, head: known.start_head };
            return Ok(Self { start, end: known.watermark(), foreign: Some(known) });
        };
        let start = HeadAt { offset: own.start, head: own.start_head };
        Ok(Self { start, end: own.end, foreign: None })
    }

    /// The batches and skips of the log, beginning with the one that holds `at`.
    async fn page(&self, group: &Group, at: Offset, rows_max: usize) -> Result<Vec<Extent>, OriginsError> {
        match &self.foreign {
            Some(known) => {
                let around = known.around(group, at, rows_max).await?;
                Ok(around.rows.iter().map(|row| (row.range(), row.after())).collect())
            }
            None => {
                let rows = group.view().rows_page(at, self.end, rows_max).await.map_err(of_read)?;
                let place = |(base, row): (Offset, meridian_machine::IndexRow)| {
                    (OffsetRange::new(base, base.plus(u64::from(row.count))), Head(row.head))
                };
                Ok(rows.into_iter().map(place).collect())
            }
        }
    }
}

pub(super) async fn heads(group: &Group, log: LogId, ask: AskHeads) -> Result<Heads, OriginsError> {
    let kept = RetainedLog::of(group, log)?;
    let rows_max = if ask.step > STEP_BY_ROWS { 1 } else { ROWS_MAX };
    let (mut heads, mut page) = (Vec::<HeadAt>::new(), Vec::new());
    for step in ask.steps().take_while(|step| *step <= kept.end) {
        if heads.last().is_some_and(|last| last.offset >= step) {
            continue;
        }
        if step <= kept.start.offset {
            heads.push(kept.start);
            continue;
        }
        let at = Offset(step.0 - 1);
        if find(&page, at).is_none() {
            page = kept.page(group, at, rows_max).await?;
        }
        let (range, head) = find(&page, at).ok_or_else(|| damaged(format!("no row covers offset {at}")))?;
        heads.push(HeadAt { offset: range.to, head });
    }
    let unverified = kept.foreign.as_ref().map_or(0, |known| known.coverage.unverified);
    Ok(Heads { start: kept.start.offset, end: kept.end, unverified, heads })
}

fn find(page: &[Extent], at: Offset) -> Option<Extent> {
    let nth = page.partition_point(|(range, _)| range.to <= at);
    page.get(nth).filter(|(range, _)| range.contains(at)).copied()
}
