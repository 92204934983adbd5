//! Raw gRPC calls on one connection with one credential, without the SDK's retries and redirects.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use futures::{Stream, StreamExt};
use meridian_proto::v1::{ErrorReason, Failure};
use prost::Message;
use prost_types::FileDescriptorSet;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::producer::HANG;
use crate::wait::until;

/// Maps the path of every method in an encoded file descriptor set to whether it streams its responses.
pub(super) fn methods_in(descriptors: &[u8]) -> BTreeMap<String, bool> {
    let mut methods = BTreeMap::new();
    for file in FileDescriptorSet::decode(descriptors).expect("descriptors").file {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                methods.insert(path, method.server_streaming());
            }
        }
    }
    methods
}

static PUBLIC: LazyLock<BTreeMap<String, bool>> = LazyLock::new(|| methods_in(meridian_proto::DESCRIPTORS));

/// The path of the public method whose request is `Q`. The request of `Name` is `NameRequest`.
pub(super) fn path_of<Q>() -> &'static str {
    let request = std::any::type_name::<Q>().rsplit("::").next();
    let method = request.and_then(|name| name.strip_suffix("Request")).expect("a request");
    let path = PUBLIC.keys().find(|path| path.rsplit('/').next() == Some(method));
    path.expect("a public method").as_str()
}

/// Whether a call may be repeated because the node or its leader was not ready.
fn is_transient(status: &Status) -> bool {
    let reason = Failure::from_status(status).reason();
    matches!(reason, ErrorReason::Unavailable | ErrorReason::ReplicaUnavailable)
}

/// A channel to one listener, and the bearer token that its calls carry. Clones share the connection.
#[derive(Clone)]
pub(super) struct Connection {
    channel: Channel,
    token: Option<String>,
}

impl Connection {
    pub(super) fn new(channel: Channel) -> Self {
        Self { channel, token: None }
    }

    /// The same connection with another token.
    pub(super) fn with_token(&self, token: &str) -> Self {
        Self { channel: self.channel.clone(), token: Some(token.to_owned()) }
    }

    async fn start<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        path: &str,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Result<Streaming<R>, Status> {
        let mut request = Request::new(requests.boxed());
        if let Some(token) = &self.token {
            let header = format!("Bearer {token}").parse().expect("a header value");
            request.metadata_mut().insert("authorization", header);
        }
        let mut client = Grpc::new(self.channel.clone());
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let path = PathAndQuery::try_from(path).expect("a path");
        let call = Box::pin(client.streaming(request, path, ProstCodec::<Q, R>::default()));
        timeout(HANG, call).await.expect("no call hangs").map(Response::into_inner)
    }

    /// Sends one request to a method of any kind, and returns the first response, if there is one.
    pub(super) async fn attempt<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        path: &str,
        request: Q,
    ) -> Result<Option<R>, Status> {
        let mut responses = self.start::<Q, R>(path, futures::stream::iter([request])).await?;
        let first = timeout(HANG, responses.message()).await.expect("no call hangs")?;
        // A unary call is over only with its trailers, and dropping it earlier would reset it.
        if first.is_some() && PUBLIC.get(path) == Some(&false) {
            timeout(HANG, responses.message()).await.expect("no call hangs")?;
        }
        Ok(first)
    }

    /// Like [`Connection::attempt`], but repeats the call while the node is unavailable.
    pub(super) async fn first<Q: Message + Clone + 'static, R: Message + Default + 'static>(
        &self,
        path: &str,
        request: Q,
    ) -> Result<Option<R>, Status> {
        let waiting = until(path, async || {
            let outcome = self.attempt::<Q, R>(path, request.clone()).await;
            (!outcome.as_ref().is_err_and(is_transient)).then_some(outcome)
        });
        Box::pin(waiting).await
    }

    /// Calls the method of `request`, and returns its first response.
    pub(super) async fn call<R: Message + Default + 'static, Q: Message + Clone + 'static>(
        &self,
        request: Q,
    ) -> Result<R, Failure> {
        let outcome = self.first::<Q, R>(path_of::<Q>(), request).await;
        outcome.map(|response| response.expect("a response")).map_err(|status| Failure::from_status(&status))
    }

    /// A call that must succeed.
    pub(super) async fn get<R: Message + Default + 'static, Q: Message + Clone + 'static>(
        &self,
        request: Q,
    ) -> R {
        self.call::<R, Q>(request).await.unwrap_or_else(|failure| panic!("{}: {failure:?}", path_of::<Q>()))
    }

    /// A call that must succeed, and whose response does not matter.
    pub(super) async fn run<Q: Message + Clone + 'static>(&self, request: Q) {
        self.get::<(), Q>(request).await;
    }

    /// A call that must fail for `reason`.
    pub(super) async fn refused<Q: Message + Clone + 'static>(
        &self,
        reason: ErrorReason,
        request: Q,
    ) -> Failure {
        let failure = self.call::<(), Q>(request).await.expect_err(path_of::<Q>());
        assert_eq!(failure.reason(), reason, "{}: {failure:?}", path_of::<Q>());
        failure
    }

    /// Opens a stream whose request side stays open, and waits for its first response.
    pub(super) async fn open<R: Message + Default + 'static, Q: Message + Clone + 'static>(
        &self,
        first: Q,
    ) -> Result<OpenStream<Q, R>, Failure> {
        let waiting = until(path_of::<Q>(), async || {
            let (requests, queued) = mpsc::unbounded_channel();
            assert!(requests.send(first.clone()).is_ok());
            let outcome = match self.start::<Q, R>(path_of::<Q>(), UnboundedReceiverStream::new(queued)).await
            {
                Ok(mut responses) => {
                    let opened = timeout(HANG, responses.message()).await.expect("no stream hangs");
                    opened.map(|_| OpenStream { requests, responses })
                }
                Err(status) => Err(status),
            };
            (!outcome.as_ref().is_err_and(is_transient)).then_some(outcome)
        });
        Box::pin(waiting).await.map_err(|status| Failure::from_status(&status))
    }

    /// Starts a call with one request and a stream of responses.
    pub(super) async fn responses<R: Message + Default + 'static, Q: Message + Clone + 'static>(
        &self,
        request: Q,
    ) -> Streaming<R> {
        let waiting = until(path_of::<Q>(), async || {
            let outcome = self.start::<Q, R>(path_of::<Q>(), futures::stream::iter([request.clone()])).await;
            (!outcome.as_ref().is_err_and(is_transient)).then_some(outcome)
        });
        Box::pin(waiting).await.expect("the stream opens")
    }
}

/// Both directions of a stream.
pub(super) struct OpenStream<Q, R> {
    requests: mpsc::UnboundedSender<Q>,
    pub(super) responses: Streaming<R>,
}

impl<Q, R> OpenStream<Q, R> {
    /// Queues a request. It is dropped if the stream has ended.
    pub(super) fn send(&self, request: Q) {
        drop(self.requests.send(request));
    }

    /// The next response, which must come.
    pub(super) async fn next(&mut self) -> R {
        let next = timeout(HANG, self.responses.message()).await.expect("no stream hangs");
        next.expect("the stream goes on").expect("a response")
    }
}

/// Reads a stream to its end, which must be an error.
pub(super) async fn ending<R>(responses: &mut Streaming<R>) -> Failure {
    let reading = async {
        loop {
            match responses.message().await {
                Ok(response) => assert!(response.is_some(), "the stream ended without an error"),
                Err(status) => return Failure::from_status(&status),
            }
        }
    };
    timeout(HANG, reading).await.expect("the stream ends")
}
