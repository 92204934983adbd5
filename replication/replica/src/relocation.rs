//! Relocation: copies batches that subscriptions still need to the end of the log, so that old segments can be trimmed.

use std::time::Duration;

use meridian_api::ReadError;
use meridian_machine::command::{PartitionCommand, RelocateItem};
use meridian_machine::{Command, Provenance};
use meridian_model::limits::{BATCH_BYTES_MAX, ENTRY_BYTES_MAX};
use meridian_model::{Offset, OffsetRange, OffsetRanges};
use meridian_raft::ProposeError;

use crate::Partition;

/// Bytes that one entry collects.
const ROUND_BYTES: usize = 1024 * 1024;
/// Rows of the index that are read for one range.
const ROWS_MAX: usize = 65_536;

const _: () = assert!(ROUND_BYTES + BATCH_BYTES_MAX + 64 * 1024 <= ENTRY_BYTES_MAX);

/// Why batches were not relocated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RelocateError {
    /// A batch cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The command was not applied, or its outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl Partition<'_> {
    /// The first offset and size in bytes of each batch in `range` that holds one of `messages`. `None` if the range
    /// has too many batches to examine.
    pub async fn batches_holding(
        &self,
        range: OffsetRange,
        messages: &OffsetRanges,
    ) -> Result<Option<Vec<(Offset, u64)>>, ReadError> {
        if messages.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let Some(rows) = self.view().rows_between(range.from, range.to, ROWS_MAX).await? else {
            return Ok(None);
        };
        let holds = |from: Offset, count: u32| messages.absent_in(of(from, count)) != [of(from, count)];
        let held = rows.into_iter().filter(|(base, row)| holds(*base, row.count));
        Ok(Some(held.map(|(base, row)| (base, u64::from(row.bytes))).collect()))
    }

    /// Relocates the batches that begin at `bases`; they keep their offsets. Batches that were removed meanwhile are
    /// skipped. Idempotent. If the future is dropped, some batches may have been relocated.
    pub async fn relocate(&self, bases: &[Offset], timeout: Duration) -> Result<(), RelocateError> {
        let (mut items, mut bytes) = (Vec::new(), 0);
        for base in bases {
            let Some(stored) = self.kept(*base).await? else { continue };
            let Some(origin) = self.origin_of(stored.base).await? else { continue };
            bytes += stored.bytes.len();
            let (base, appended_at) = (stored.base, stored.appended_at);
            items.push(RelocateItem { base, appended_at, origin, batch: stored.bytes });
            if bytes >= ROUND_BYTES {
                self.propose_relocation(std::mem::take(&mut items), timeout).await?;
                bytes = 0;
            }
        }
        if !items.is_empty() {
            self.propose_relocation(items, timeout).await?;
        }
        Ok(())
    }

    /// The number of the origin log that a batch came from and its offset there, or `Some(None)` for a local batch.
    /// `None` if the batch was removed.
    async fn origin_of(&self, base: Offset) -> Result<Option<Option<(u32, Offset)>>, ReadError> {
        let further_up = self.view().partition(|machine| {
            let relocated = machine.relocated_from(base).next().filter(|batch| batch.base == base)?;
            Some(relocated.origin)
        });
        if let Some(origin) = further_up.flatten() {
            return Ok(Some(origin));
        }
        let rows = self.view().rows_page(base, base.plus(1), 1).await?;
        let row = rows.first().filter(|(first, _)| *first == base);
        Ok(row.map(|(_, row)| match row.provenance {
            Provenance::Origin { number, offset } => Some((number, offset)),
            Provenance::Unstamped | Provenance::Stamped(_) => None,
        }))
    }

    async fn propose_relocation(
        &self,
        items: Vec<RelocateItem>,
        timeout: Duration,
    ) -> Result<(), ProposeError> {
        let command = PartitionCommand::Relocate { stamp: self.stamp(), items };
        self.propose(&Command::Partition(command), timeout).await.map(|_| ())
    }
}

fn of(from: Offset, count: u32) -> OffsetRange {
    OffsetRange::new(from, from.plus(u64::from(count)))
}
