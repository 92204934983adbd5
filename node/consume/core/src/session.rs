//! Read sessions, which read a partition's log forward, one page at a time.

use std::sync::Arc;

use meridian_api::{LogBounds, ReadCommitted, ReadError, StoredBatch};
use meridian_model::{GroupId, Offset, Start};

/// Target size of the batches in one page, in bytes.
const PAGE_BYTES: usize = 512 * 1024;

/// The result of one read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Batches in offset order. The first may begin before the session's position.
    pub batches: Vec<StoredBatch>,
    /// Offsets that retention removed before they were read, `[from, to)`.
    pub skipped: Option<(Offset, Offset)>,
    /// The session's position after this page.
    pub next: Offset,
    /// The log's bounds just before the read.
    pub bounds: LogBounds,
}

/// A read position in one replica's log.
pub struct ReadSession {
    log: Arc<dyn ReadCommitted>,
    group: GroupId,
    next: Offset,
}

impl ReadSession {
    /// Opens a session at `start`. With `clamp`, a position below the log start is reported as skipped by the first
    /// page; without, it is an error. A position beyond the log end is always an error.
    pub async fn open(
        log: Arc<dyn ReadCommitted>,
        group: GroupId,
        start: Start,
        clamp: bool,
    ) -> Result<Self, ReadError> {
        let bounds = log.bounds(group)?;
        let next = match start {
            Start::Offset(offset) => offset,
            Start::Time(time) => log.offset_at(group, time).await?,
            Start::Earliest => bounds.start,
            Start::Latest => bounds.end,
        };
        if next > bounds.end || (next < bounds.start && !clamp) {
            return Err(ReadError::OutOfRange { offset: next, start: bounds.start, end: bounds.end });
        }
        Ok(Self { log, group, next })
    }

    /// The next offset to be read.
    pub fn position(&self) -> Offset {
        self.next
    }

    /// Reads the next page, which is empty at the end of the log. If retention overtakes the session, the page
    /// reports the skipped offsets. Cancel safe.
    pub async fn page(&mut self) -> Result<Page, ReadError> {
        self.page_within(PAGE_BYTES).await
    }

    /// Like [`ReadSession::page`], but ends the page at about `bytes` if that is less. It has at least one batch.
    pub async fn page_within(&mut self, bytes: usize) -> Result<Page, ReadError> {
        let before = self.log.bounds(self.group)?;
        let mut skipped = None;
        let batches = match self.log.read(self.group, self.next, bytes.min(PAGE_BYTES)).await {
            Err(ReadError::OutOfRange { start, .. }) if self.next < start => {
                skipped = Some((self.next, start));
                self.next = start;
                Vec::new()
            }
            other => other?,
        };
        if let Some(last) = batches.last() {
            self.next = last.base.plus(u64::from(last.count));
        }
        Ok(Page { batches, skipped, next: self.next, bounds: before })
    }

    /// Rewinds to an offset within the last page, so that reading continues from there. Never moves forward.
    pub fn back_to(&mut self, offset: Offset) {
        self.next = self.next.min(offset);
    }

    /// Waits until the log has a message at or after the session's position. Cancel safe.
    pub async fn wait(&self) -> Result<(), ReadError> {
        self.log.wait_beyond(self.group, self.next).await
    }
}
