//! Limits in-flight requests and their bytes before they are decoded.
//!
//! Both limits apply across all connections. At a limit the response is `RESOURCE_EXHAUSTED` with a retry delay. A
//! message that stays incomplete gets the same response, so it holds its bytes no longer than the request timeout.
//! The requests of one [`Account`] may hold only part of each limit.

mod account;
mod body;
mod framing;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Request, Response};
use meridian_config::LimitsConfig;
use meridian_model::limits::RPC_BYTES_MAX;
use meridian_proto::v1::{ErrorReason, Failure};
use tokio::sync::Semaphore;
use tonic::body::Body;
use tower::{Layer, Service};

pub use account::{Account, Accounts, Charge};
pub use body::Held;
use body::{RequestBody, ResponseBody};

use crate::acceptor::{InFlightRequest, Peer};

/// The layer that limits in-flight requests and their bytes. Clones share the limits.
#[derive(Clone)]
pub struct RequestLimiter {
    requests: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
    requests_by_account: Arc<Accounts<AtomicUsize>>,
    bytes_by_account: Arc<Accounts<AtomicUsize>>,
    /// Maximum time from a message's first byte to its last.
    message_max: Duration,
}

/// The permit of one in-flight request.
pub(crate) struct RequestPermit {
    _request: Charge,
    _in_flight: Option<InFlightRequest>,
}

impl RequestLimiter {
    /// Creates the limiter of the client listener.
    pub fn new(limits: &LimitsConfig) -> Self {
        Self {
            requests: Arc::new(Semaphore::new(limits.requests_max.min(Semaphore::MAX_PERMITS))),
            bytes: Arc::new(Semaphore::new(limits.receiving_bytes)),
            requests_by_account: Arc::default(),
            bytes_by_account: Arc::default(),
            message_max: Duration::from_millis(limits.request_ms_max),
        }
    }

    /// Creates the limiter of a separate admin listener. Admin requests are small, so its byte budget is one RPC.
    pub fn for_admin(limits: &LimitsConfig) -> Self {
        Self { bytes: Arc::new(Semaphore::new(RPC_BYTES_MAX)), ..Self::new(limits) }
    }

    /// Creates the limiter of the geo listener, which is independent of the clients' limiter.
    pub(crate) fn of_regions(limits: &LimitsConfig, requests_max: usize, bytes_max: usize) -> Self {
        let semaphore = |permits: usize| Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS)));
        Self { requests: semaphore(requests_max), bytes: semaphore(bytes_max), ..Self::new(limits) }
    }

    fn permit(&self, peer: Option<&Peer>, account: Option<&Account>) -> Option<RequestPermit> {
        let holding = account.map(|account| self.requests_by_account.get(account));
        let request = Charge::take(&self.requests, holding.as_ref(), 1)?;
        Some(RequestPermit { _request: request, _in_flight: peer.map(Peer::begin) })
    }
}

fn too_many() -> Failure {
    Failure::new(ErrorReason::Throttled, "this node has reached its limit on in-flight requests; try again")
}

impl<S> Layer<S> for RequestLimiter {
    type Service = Metering<S>;

    fn layer(&self, inner: S) -> Metering<S> {
        Metering { limiter: self.clone(), inner }
    }
}

/// A service wrapped by [`RequestLimiter`].
#[derive(Clone)]
pub struct Metering<S> {
    limiter: RequestLimiter,
    inner: S,
}

type ResponseFuture<E> = Pin<Box<dyn Future<Output = Result<Response<Body>, E>> + Send>>;

impl<S> Service<Request<Body>> for Metering<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = ResponseFuture<S::Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let account = request.extensions().get::<Account>();
        let Some(permit) = self.limiter.permit(request.extensions().get::<Peer>(), account) else {
            return Box::pin(async { Ok(too_many().into_status().into_http()) });
        };
        let holding = account.map(|account| self.limiter.bytes_by_account.get(account));
        let held = Held::new(Arc::clone(&self.limiter.bytes)).of_account(holding);
        let (mut parts, body) = request.into_parts();
        parts.extensions.insert(held.clone());
        let sender = parts.extensions.get::<Peer>().cloned();
        let body = Body::new(RequestBody::new(body, held, self.limiter.message_max).sent_by(sender));
        let answer = self.inner.call(Request::from_parts(parts, body));
        Box::pin(async move { Ok(answer.await?.map(|body| Body::new(ResponseBody::new(body, permit)))) })
    }
}
