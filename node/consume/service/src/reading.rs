//! Streams pages of a log to a reader, within the node's read budget.
//!
//! A page is read on demand and counts against the budget until the next one is requested, so a slow reader holds one
//! page. All readers of a node together hold at most `limits.reading_bytes`. When the budget is exhausted, a reader
//! waits briefly and then fails with a retry delay, after which it can resume from its position.
//!
//! Under a delivery quota, pages are cut to a fraction of a second of the rate, and each waits until it is paid for.

mod answers;
mod budget;
mod rate;
mod tenants;

use futures::{Stream, stream};
use meridian_cluster::failures::of_read;
use meridian_consume_core::ReadSession;
use meridian_model::limits::{BATCH_BYTES_MAX, RPC_BYTES_MAX};
use meridian_proto::v1::ReadResponse;
use meridian_quota::{Cost, Direction, Meter};
use tokio::task::JoinSet;
use tonic::Status;

pub use answers::Answers;
pub use budget::{ReadBudget, ReadPermit};
pub(crate) use rate::step;

/// One read call.
pub struct Reading {
    /// Reads pages from the log.
    pub session: ReadSession,
    /// Turns pages into responses.
    pub answers: Answers,
    /// Whether to wait for new messages at the end of the log.
    pub follow: bool,
    /// The meter of the topic, to which pages are charged.
    pub meter: Meter,
}

/// The state of a read stream between two pages.
struct ReadStream {
    reading: Reading,
    read_budget: ReadBudget,
    held: Option<ReadPermit>,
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

    /// Reads the next page, of about `step` if that is set.
    async fn page(&mut self, step: Option<Cost>) -> Result<ReadResponse, Status> {
        let bytes = step.map_or(usize::MAX, |step| usize::try_from(step.bytes).unwrap_or(usize::MAX));
        let page = self.session.page_within(bytes).await.map_err(|error| of_read(&error))?;
        let answer = match step {
            Some(step) => rate::answer_within(&mut self.answers, page, step)?,
            None => self.answers.answer(page)?,
        };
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
        // In a task, because a client that stops reading can leave this future unpolled, and a page that is under way
        // holds up the readers behind it. Dropping the set aborts the task.
        let mut task = JoinSet::new();
        task.spawn(async move { (self.page().await, self) });
        let (response, mut stream) = match task.join_next().await? {
            Ok(read) => read,
            Err(error) => std::panic::resume_unwind(error.try_into_panic().ok()?),
        };
        let (empty, skipped) = match &response {
            Ok(page) => (page.batches.is_empty() && page.messages.is_empty(), page.skipped.is_some()),
            Err(_) => (true, false),
        };
        // One empty page is sent to tell the reader that it reached the end.
        stream.at_end = empty && !skipped;
        stream.over = response.is_err() || stream.reading.answers.left == Some(0);
        Some((response, stream))
    }

    async fn page(&mut self) -> Result<ReadResponse, Status> {
        let largest = if self.reading.answers.decode { RPC_BYTES_MAX } else { BATCH_BYTES_MAX };
        let page_read = self.read_budget.page_read().await;
        let mut permit = self.read_budget.reserve(largest).await?;
        let step = step(&self.reading.meter);
        let response = self.reading.page(step).await?;
        drop(page_read);
        permit.shrink_to(budget::needed(&response));
        let cost = rate::cost_of(&response);
        if cost.messages > 0 && self.reading.meter.try_charge(Direction::Deliver, cost).is_err() {
            self.reading.meter.charge(Direction::Deliver, cost).await;
        }
        self.held = Some(permit);
        Ok(response)
    }
}
