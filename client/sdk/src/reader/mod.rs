//! Reads a topic as a log: every message once, in offset order per partition, across leader changes.
//!
//! Each partition has its own task, which tracks the next offset and resumes there when its stream ends, so no message
//! is missed or repeated. Offsets that retention removed before they were read are reported as [`Item::Skipped`].

mod batches;
mod builder;
mod chunk;
mod item;
mod partition;

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::Stream;
use futures::stream::{SelectAll, StreamExt};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;

pub use batches::BatchReader;
pub use builder::ReaderBuilder;
pub use item::{BatchItem, Item, Record, Start};

use crate::Error;
use chunk::Chunk;

/// The merged output of the partition tasks.
struct Source {
    chunks: SelectAll<ReceiverStream<Result<Chunk, Error>>>,
    /// Aborts the tasks when the reader is dropped.
    _tasks: JoinSet<()>,
}

/// Reads the messages of a topic. It also implements [`Stream`]. Dropping it stops the read.
///
/// # Errors
///
/// A partition that fails permanently yields one error and ends, while the others continue.
pub struct Reader {
    source: Source,
    ready: VecDeque<Result<Item, Error>>,
    /// The number of records left until the limit.
    left: u64,
}

impl Reader {
    fn new(source: Source, limit: u64) -> Self {
        Self { source, ready: VecDeque::new(), left: limit }
    }

    /// Returns the next record or skipped range. Returns `None` at the limit, or at the end of the log unless the
    /// reader follows it. Cancellation safe.
    pub async fn next(&mut self) -> Option<Result<Item, Error>> {
        StreamExt::next(self).await
    }
}

impl Stream for Reader {
    type Item = Result<Item, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if self.left == 0 {
                return Poll::Ready(None);
            }
            if let Some(item) = self.ready.pop_front() {
                if matches!(item, Ok(Item::Record(_))) {
                    self.left -= 1;
                }
                return Poll::Ready(Some(item));
            }
            match ready!(self.source.chunks.poll_next_unpin(context)) {
                None => return Poll::Ready(None),
                Some(Ok(chunk)) => chunk.unpack(&mut self.ready),
                Some(Err(error)) => self.ready.push_back(Err(error)),
            }
        }
    }
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reader").field("left", &self.left).finish_non_exhaustive()
    }
}
