//! Streams pages of a log to a reader, within the node's read budget.
//!
//! A page is read on demand and counts against the budget until the next one is requested, so a slow reader holds one
//! page. All readers of a node together hold at most `limits.reading_bytes`. When the budget is exhausted, a reader
//! waits briefly and then fails with a retry delay, after which it can resume from its position.

mod answers;
mod budget;

use futures::{Stream, stream};
use meridian_cluster::failures::of_read;
use meridian_consume_core::ReadSession;
use meridian_model::limits::{BATCH_BYTES_MAX, RPC_BYTES_MAX};
use meridian_proto::v1::ReadResponse;
use tokio::sync::OwnedSemaphorePermit;
use tonic::Status;

pub use answers::Answers;
pub use budget::ReadBudget;

/// One read call.
pub struct Reading {
    /// Reads pages from the log.
    pub session: ReadSession,
    /// Turns pages into responses.
    pub answers: Answers,
    /// Whether to wait for new messages at the end of the log.
    pub follow: bool,
}

/// The state of a read stream between two pages.
struct ReadStream {
    reading: Reading,
    read_budget: ReadBudget,
    held: Option<OwnedSemaphorePermit>,
    /// The reader has been told that it reached the end of the log.
    at_end: bool,
    over: bool,
}

impl Reading {
    /// Returns a stream that reads a page whenever it is polled. Dropping it stops the read.
    pub fn stream(
        self,
        read_budget: ReadBudget,
    ) -> impl Stream<Item = Result<ReadResponse, Status>> + Send + 'static {
        let begun = ReadStream { reading: self, read_budget, held: None, at_end: false, over: false };
        stream::unfold(begun, ReadStream::next)
    }

    async fn page(&mut self) -> Result<ReadResponse, Status> {
        let page = self.session.page().await.map_err(|error| of_read(&error))?;
        let answer = self.answers.answer(page)?;
        self.session.back_to(self.answers.from);
        Ok(answer)
    }
}

impl ReadStream {
    async fn next(mut self) -> Option<(Result<ReadResponse, Status>, Self)> {
        // The client has taken the previous page.
        self.held = None;
        if self.over || (self.at_end && !self.reading.follow) {
            return None;
        }
        if self.at_end {
            // If the wait fails, reading the next page reports the reason.
            let _ = self.reading.session.wait().await;
        }
        let response = self.page().await;
        let (empty, skipped) = match &response {
            Ok(page) => (page.batches.is_empty() && page.messages.is_empty(), page.skipped.is_some()),
            Err(_) => (true, false),
        };
        // One empty page is sent to tell the reader that it reached the end.
        self.at_end = empty && !skipped;
        self.over = response.is_err() || self.reading.answers.left == Some(0);
        Some((response, self))
    }

    async fn page(&mut self) -> Result<ReadResponse, Status> {
        let largest = if self.reading.answers.decode { RPC_BYTES_MAX } else { BATCH_BYTES_MAX };
        let mut permit = self.read_budget.reserve(largest).await?;
        let response = self.reading.page().await?;
        let surplus = permit.num_permits().saturating_sub(budget::needed(&response));
        drop(permit.split(surplus));
        self.held = Some(permit);
        Ok(response)
    }
}
