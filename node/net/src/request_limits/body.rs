//! Request and response bodies that hold their share of the request limits.
//!
//! A request body takes bytes from the node's budget as they arrive. A response body holds the request's permit until
//! it ends.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use meridian_proto::v1::{ErrorReason, Failure};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, Sleep};
use tonic::Status;

use super::RequestPermit;
use super::account::{Charge, Holding};
use super::framing::Framing;
use crate::acceptor::Peer;

/// The share of the byte budget that one request holds, released when the last clone is dropped.
///
/// A handler keeps it until the message is admitted. A streaming handler calls [`Held::is_stream`]; the bytes of a
/// message are then released when the next message is read.
#[derive(Clone)]
pub struct Held {
    budget: Arc<Semaphore>,
    /// The bytes that the request's account holds, if it has one.
    holding: Option<Holding>,
    taken: Arc<Mutex<Taken>>,
}

#[derive(Default)]
struct Taken {
    bytes: Option<Charge>,
    streaming: bool,
}

impl Held {
    /// Creates an empty share of `budget`, which has one permit per byte.
    pub fn new(budget: Arc<Semaphore>) -> Self {
        Self { budget, holding: None, taken: Arc::default() }
    }

    /// Counts the share against an account too.
    pub(super) fn of_account(self, holding: Option<Holding>) -> Self {
        Self { holding, ..self }
    }

    /// Marks the request as a stream: reading the next message releases the bytes of the previous one.
    pub fn is_stream(&self) {
        self.taken.lock().streaming = true;
    }

    /// Splits off up to `bytes` bytes, so that a forwarded message stays counted after the next one is read.
    pub fn split(&self, bytes: usize) -> Option<Charge> {
        self.taken.lock().bytes.as_mut()?.split(bytes)
    }

    fn take(&self, bytes: usize) -> Result<(), Failure> {
        let exhausted = || {
            let why = "this node has reached its limit on in-flight request bytes; try again";
            Failure::new(ErrorReason::Throttled, why)
        };
        let more = Charge::take(&self.budget, self.holding.as_ref(), bytes).ok_or_else(exhausted)?;
        match &mut self.taken.lock().bytes {
            Some(taken) => taken.merge(more),
            none => *none = Some(more),
        }
        Ok(())
    }

    /// Called when more data is read. A stream keeps only the `open` bytes of its incomplete message.
    fn release_consumed(&self, open: usize) {
        let mut taken = self.taken.lock();
        if taken.streaming
            && let Some(bytes) = &mut taken.bytes
        {
            drop(bytes.split(bytes.units().saturating_sub(open)));
        }
    }
}

/// A request body that charges its bytes to the budget.
pub(super) struct RequestBody {
    inner: tonic::body::Body,
    held: Held,
    framing: Framing,
    /// Maximum time from a message's first byte to its last.
    message_max: Duration,
    /// The deadline of the incomplete message. Allocated when a message first arrives in several pieces.
    deadline: Option<Pin<Box<Sleep>>>,
    sender: Option<Peer>,
}

impl RequestBody {
    pub(super) fn new(inner: tonic::body::Body, held: Held, message_max: Duration) -> Self {
        Self { inner, held, framing: Framing::default(), message_max, deadline: None, sender: None }
    }

    /// Sets the peer that sends the body.
    pub(super) fn sent_by(self, sender: Option<Peer>) -> Self {
        Self { sender, ..self }
    }

    /// Refuses a message that is too long for a sender on probation, before the decoder reserves a buffer for it.
    fn check_length(&self) -> Result<(), Failure> {
        match self.sender.as_ref().and_then(Peer::probation_bytes_max) {
            Some(bytes_max) if self.framing.announced() > bytes_max => {
                let why = format!("a connection may send {bytes_max} bytes before it has authenticated");
                Err(Failure::new(ErrorReason::Unauthenticated, why))
            }
            _ => Ok(()),
        }
    }

    fn read(&mut self, data: &[u8]) {
        let was_open = self.framing.open() > 0;
        let ended = self.framing.read(data);
        let begun = self.framing.open() > 0 && (ended || !was_open);
        if begun {
            let until = Instant::now() + self.message_max;
            match &mut self.deadline {
                Some(deadline) => deadline.as_mut().reset(until),
                none => *none = Some(Box::pin(tokio::time::sleep_until(until))),
            }
        }
    }

    /// Ready with an error if the incomplete message is overdue, so that its bytes are not held forever.
    fn poll_overdue(&mut self, cx: &mut Context<'_>) -> Poll<Status> {
        match &mut self.deadline {
            Some(deadline) if self.framing.open() > 0 => {
                std::task::ready!(deadline.as_mut().poll(cx));
                let why = format!(
                    "a request message was not received completely within {:?}; try again",
                    self.message_max
                );
                Poll::Ready(Failure::new(ErrorReason::Throttled, why).into())
            }
            _ => Poll::Pending,
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = &mut *self;
        this.held.release_consumed(this.framing.open());
        let Poll::Ready(frame) = Pin::new(&mut this.inner).poll_frame(cx) else {
            return this.poll_overdue(cx).map(|overdue| Some(Err(overdue)));
        };
        if let Some(Ok(frame)) = &frame {
            // Trailers are dropped. tonic would merge them into the request's metadata, where they could pass for the
            // headers that only another node may set.
            let Some(data) = frame.data_ref() else { return Poll::Ready(None) };
            this.held.take(data.len())?;
            this.read(data);
            this.check_length()?;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// A response body that holds its request's permit.
pub(super) struct ResponseBody {
    inner: tonic::body::Body,
    _permit: RequestPermit,
}

impl ResponseBody {
    pub(super) fn new(inner: tonic::body::Body, permit: RequestPermit) -> Self {
        Self { inner, _permit: permit }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        Pin::new(&mut self.inner).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;
    use tonic::Code;
    use tonic_types::StatusExt;

    use super::*;

    fn message(length: usize) -> Vec<u8> {
        [vec![0], (length as u32).to_be_bytes().to_vec(), vec![7; length]].concat()
    }

    async fn next(body: &mut RequestBody) -> Option<Result<Frame<Bytes>, Status>> {
        std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await
    }

    /// A body of these pieces.
    struct Pieces(std::vec::IntoIter<Vec<u8>>);

    impl Body for Pieces {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
            Poll::Ready(self.0.next().map(|piece| Ok(Frame::data(piece.into()))))
        }
    }

    fn body(pieces: Vec<Vec<u8>>, budget: &Arc<Semaphore>) -> (RequestBody, Held) {
        let held = Held::new(Arc::clone(budget));
        let pieces = tonic::body::Body::new(Pieces(pieces.into_iter()));
        (RequestBody::new(pieces, held.clone(), Duration::from_secs(60)), held)
    }

    /// A body whose pieces come one by one.
    struct Slow(mpsc::Receiver<Vec<u8>>);

    impl Body for Slow {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
            self.0.poll_recv(cx).map(|piece| piece.map(|piece| Ok(Frame::data(piece.into()))))
        }
    }

    fn two_messages() -> Vec<Vec<u8>> {
        vec![message(95), message(195)[..50].to_vec(), message(195)[50..].to_vec()]
    }

    #[tokio::test]
    async fn stream_bytes_are_held_until_the_next_read() {
        let budget = Arc::new(Semaphore::new(1_000));
        let (mut body, held) = body(two_messages(), &budget);
        held.is_stream();
        for left in [900, 950, 800] {
            next(&mut body).await.expect("a piece").expect("within the budget");
            assert_eq!(budget.available_permits(), left);
        }
        let passed_on = held.split(150).expect("held");
        assert!(next(&mut body).await.is_none());
        assert_eq!(budget.available_permits(), 850, "the split share is still held");
        drop(passed_on);
        assert_eq!(budget.available_permits(), 1_000);
    }

    #[tokio::test]
    async fn unary_bytes_are_held_until_the_handler_drops_them() {
        let budget = Arc::new(Semaphore::new(1_000));
        let (mut body, held) = body(two_messages(), &budget);
        while next(&mut body).await.is_some() {}
        drop(body);
        assert_eq!(budget.available_permits(), 700, "it is decoded, but not admitted");
        drop(held);
        assert_eq!(budget.available_permits(), 1_000);
    }

    #[tokio::test]
    async fn incomplete_message_times_out_and_releases_its_bytes() {
        let budget = Arc::new(Semaphore::new(1_000));
        let held = Held::new(Arc::clone(&budget));
        held.is_stream();
        let (pieces, queue) = mpsc::channel(4);
        let message_max = Duration::from_millis(400);
        let mut body = RequestBody::new(tonic::body::Body::new(Slow(queue)), held.clone(), message_max);
        // Pauses between complete messages are not limited, and each message has its own deadline.
        let end_and_beginning = [&message(45)[20..], &message(9_999)[..7]].concat();
        for piece in [message(95), message(45)[..20].to_vec(), end_and_beginning] {
            tokio::time::sleep(message_max * 2 / 3).await;
            pieces.send(piece).await.expect("read");
            next(&mut body).await.expect("a piece").expect("in time");
        }
        let begun = Instant::now();
        // Trickling bytes do not extend the deadline.
        let trickle = tokio::spawn(async move {
            while pieces.send(vec![0; 1]).await.is_ok() {
                tokio::time::sleep(message_max / 8).await;
            }
        });
        let overdue = loop {
            match next(&mut body).await.expect("more") {
                Ok(_) => assert!(begun.elapsed() < message_max * 20, "it never ends"),
                Err(status) => break status,
            }
        };
        assert_eq!(overdue.code(), Code::ResourceExhausted, "{overdue:?}");
        assert!(begun.elapsed() >= message_max / 2, "after {:?}", begun.elapsed());
        drop((body, held));
        assert_eq!(budget.available_permits(), 1_000);
        trickle.await.expect("ends with its reader");
    }

    /// A body of nothing but trailers.
    struct Trailers;

    impl Body for Trailers {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
            Poll::Ready(Some(Ok(Frame::trailers(http::HeaderMap::new()))))
        }
    }

    #[tokio::test]
    async fn request_trailers_are_dropped() {
        let held = Held::new(Arc::new(Semaphore::new(100)));
        let mut body = RequestBody::new(tonic::body::Body::new(Trailers), held, Duration::from_secs(60));
        assert!(next(&mut body).await.is_none());
    }

    #[tokio::test]
    async fn request_over_budget_gets_a_retry_delay() {
        let budget = Arc::new(Semaphore::new(100));
        let (mut first, held) = body(vec![message(90)], &budget);
        next(&mut first).await.expect("a piece").expect("within the budget");
        let (mut second, _) = body(vec![message(90)], &budget);
        let refused = next(&mut second).await.expect("an answer").expect_err("exhausted");
        assert_eq!(refused.code(), Code::ResourceExhausted);
        let delay = refused.get_details_retry_info().and_then(|retry| retry.retry_delay);
        assert!(delay.is_some_and(|delay| !delay.is_zero()), "{refused:?}");
        drop((first, held));
        let (mut third, _) = body(vec![message(90)], &budget);
        next(&mut third).await.expect("a piece").expect("the budget is free again");
    }
}
