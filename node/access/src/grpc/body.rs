//! Request and response bodies that end when the gate ends their call.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame};
use tonic::Status;

use crate::{OpenCall, Side};

type Next = Option<Result<Frame<Bytes>, Status>>;

/// A request body that begins with the bytes that the gate has read.
pub(super) struct RequestBody {
    read: Option<Bytes>,
    rest: tonic::body::Body,
    call: Arc<OpenCall>,
}

impl RequestBody {
    pub(super) fn new(read: Option<Bytes>, rest: tonic::body::Body, call: Arc<OpenCall>) -> Self {
        Self { read, rest, call }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Next> {
        if let Poll::Ready(failure) = self.call.poll_ended(Side::Request, cx) {
            return Poll::Ready(Some(Err(failure.into())));
        }
        if let Some(read) = self.read.take() {
            return Poll::Ready(Some(Ok(Frame::data(read))));
        }
        Pin::new(&mut self.rest).poll_frame(cx)
    }
}

/// The body of a streaming response. tonic puts whole messages in each frame, so it can end between any two.
pub(super) struct ResponseBody {
    /// `None` once the trailers were sent.
    open: Option<(tonic::body::Body, Arc<OpenCall>)>,
}

impl ResponseBody {
    pub(super) fn new(inner: tonic::body::Body, call: Arc<OpenCall>) -> Self {
        Self { open: (!inner.is_end_stream()).then_some((inner, call)) }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Next> {
        let Some((inner, call)) = &mut self.open else { return Poll::Ready(None) };
        // Polled first: if the handler has ended its response because its request failed, the check below sees why.
        let mut next = Pin::new(inner).poll_frame(cx);
        if let Poll::Ready(failure) = call.poll_ended(Side::Response, cx) {
            let mut trailers = HeaderMap::new();
            let written = failure.into_status().add_header(&mut trailers);
            next = Poll::Ready(Some(written.map(|()| Frame::trailers(trailers))));
        }
        match &next {
            Poll::Pending => {}
            Poll::Ready(Some(Ok(frame))) if frame.is_data() => {}
            Poll::Ready(_) => self.open = None,
        }
        next
    }

    fn is_end_stream(&self) -> bool {
        self.open.is_none()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use meridian_proto::v1::{ErrorReason, Failure};

    use super::*;
    use crate::open_call::tests::open_call;

    struct Frames(std::vec::IntoIter<Frame<Bytes>>);

    impl Body for Frames {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Next> {
            Poll::Ready(self.0.next().map(Ok))
        }
    }

    pub(crate) fn body_of(frames: Vec<Frame<Bytes>>) -> tonic::body::Body {
        tonic::body::Body::new(Frames(frames.into_iter()))
    }

    fn data(text: &'static str) -> Frame<Bytes> {
        Frame::data(Bytes::from(text))
    }

    async fn next(body: &mut (impl Body<Data = Bytes, Error = Status> + Unpin)) -> Next {
        std::future::poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await
    }

    fn frame(next: Next) -> Frame<Bytes> {
        next.expect("a frame").expect("no error")
    }

    #[tokio::test]
    async fn request_begins_with_what_was_read() {
        let rest = body_of(vec![data("rest")]);
        let mut body = RequestBody::new(Some(Bytes::from("read")), rest, open_call(None));
        for expected in ["read", "rest"] {
            assert_eq!(frame(next(&mut body).await).into_data().expect("data"), expected);
        }
        assert!(next(&mut body).await.is_none());
    }

    #[tokio::test]
    async fn ended_call_fails_in_both_directions_although_data_is_ready() {
        let (call, two) = (open_call(None), || body_of(vec![data("one"), data("two")]));
        let mut request = RequestBody::new(None, two(), Arc::clone(&call));
        let mut response = ResponseBody::new(two(), Arc::clone(&call));
        assert!(frame(next(&mut request).await).is_data());
        assert!(frame(next(&mut response).await).is_data());

        let denial = Failure::new(ErrorReason::PermissionDenied, "revoked");
        call.end(denial.clone());
        let status = next(&mut request).await.expect("an error").expect_err("ended");
        assert_eq!(Failure::from_status(&status), denial);
        let trailers = frame(next(&mut response).await).into_trailers().expect("trailers");
        assert_eq!(Failure::from_status(&Status::from_header_map(&trailers).expect("a status")), denial);
        assert!(response.is_end_stream());
        assert!(next(&mut response).await.is_none());
    }
}
