//! The queue of responses to a consumer. Queued messages count against the node's read budget.

use std::time::Duration;

use futures::{Stream, stream};
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::{Failure, SubscribeResponse};
use tokio::sync::mpsc;
use tonic::Status;

use super::{SILENCE_MAX, response};
use crate::reading::{ReadBudget, ReadPermit};

/// How long a send waits for a consumer that is not taking its responses.
const UNTAKEN_MAX: Duration = SILENCE_MAX;

type Answer = Result<SubscribeResponse, Status>;
type Sent = (Answer, Option<ReadPermit>);

/// Why a response was not sent.
#[derive(Debug)]
pub enum SendError {
    /// The consumer has disconnected or stopped receiving.
    Gone,
    /// The node's read budget is exhausted.
    BudgetExhausted(Failure),
}

/// The sending half of a consumer's response queue.
pub struct ResponseSender {
    consumer: mpsc::Sender<Sent>,
    read_budget: ReadBudget,
}

/// The receiving half of a consumer's response queue.
pub struct ResponseReceiver(mpsc::Receiver<Sent>);

/// Creates a queue that holds up to `answers` responses.
pub fn outgoing(read_budget: ReadBudget, answers: usize) -> (ResponseSender, ResponseReceiver) {
    let (consumer, answered) = mpsc::channel(answers);
    (ResponseSender { consumer, read_budget }, ResponseReceiver(answered))
}

impl ResponseSender {
    /// Waits for budget and queue space, then queues the response. Cancel safe: it is queued whole or not at all.
    pub async fn send(&self, answer: Response) -> Result<(), SendError> {
        let permit = match bytes_of(&answer) {
            0 => None,
            bytes => Some(self.read_budget.reserve(bytes).await.map_err(SendError::BudgetExhausted)?),
        };
        self.put((Ok(response(answer)), permit)).await
    }

    /// Ends the stream with a failure.
    pub(super) async fn fail(&self, failure: Failure) {
        // The consumer may have gone.
        let _ = self.put((Err(failure.into()), None)).await;
    }

    /// Completes when the receiver is dropped.
    pub(super) async fn closed(&self) {
        self.consumer.closed().await;
    }

    async fn put(&self, sent: Sent) -> Result<(), SendError> {
        match tokio::time::timeout(UNTAKEN_MAX, self.consumer.send(sent)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(SendError::Gone),
        }
    }
}

impl ResponseReceiver {
    /// Returns the next response, or `None` at the end. Cancel safe.
    pub(crate) async fn recv(&mut self) -> Option<Answer> {
        self.0.recv().await.map(|(answer, _room)| answer)
    }

    /// Converts to a stream. Each response holds its budget until the next poll, because it may still be in flight.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Answer> + Send + 'static {
        stream::unfold((self, None), |(mut answered, before)| async move {
            drop::<Option<ReadPermit>>(before);
            let (answer, permit) = answered.0.recv().await?;
            Some((answer, (answered, permit)))
        })
    }
}

/// Returns the bytes of the messages in a response. Other responses are small and count as zero.
pub(super) fn bytes_of(answer: &Response) -> usize {
    match answer {
        // `credit_bytes` includes keys and properties, which may make up most of a message.
        Response::Messages(frame) => frame.credit_bytes as usize,
        Response::Batches(frame) => frame.batches.iter().map(|stored| stored.batch.len()).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use meridian_proto::v1::{DeliveredMessages, ErrorReason, SubscribeHeartbeat};

    use super::*;

    fn delivered(bytes: usize) -> Response {
        Response::Messages(DeliveredMessages { credit_bytes: bytes as u64, ..DeliveredMessages::default() })
    }

    #[tokio::test(start_paused = true)]
    async fn queued_responses_exhaust_budget_and_throttle_other_consumers() {
        let read_budget = ReadBudget::new(10_000);
        let (slow, untaken) = outgoing(read_budget.clone(), 8);
        let (other, taken) = outgoing(read_budget, 8);
        for _ in 0..2 {
            slow.send(delivered(2_000)).await.expect("there is room");
        }
        match other.send(delivered(2_000)).await {
            Err(SendError::BudgetExhausted(why)) => assert_eq!(why.reason(), ErrorReason::Throttled),
            sent => panic!("{sent:?}"),
        }
        let heartbeat = Response::Heartbeat(SubscribeHeartbeat {});
        other.send(heartbeat).await.expect("what holds no messages needs no room");
        let mut untaken = Box::pin(untaken.into_stream());
        untaken.next().await.expect("there").expect("a message");
        assert!(
            matches!(other.send(delivered(2_000)).await, Err(SendError::BudgetExhausted(_))),
            "it may be on its way"
        );
        untaken.next().await.expect("there").expect("a message");
        other.send(delivered(2_000)).await.expect("there is room again");
        drop((untaken, taken));
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_consumer_counts_as_gone() {
        let (answers, _untaken) = outgoing(ReadBudget::new(10_000), 1);
        answers.send(delivered(1)).await.expect("there is a place");
        assert!(matches!(answers.send(delivered(1)).await, Err(SendError::Gone)));
    }
}
