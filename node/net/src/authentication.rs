//! Authenticates callers on the client and admin listeners.
//!
//! This runs before any part of a request is counted, decoded or looked up. A request that one node forwards to another
//! was authenticated by the first node.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{Either, Ready, ready};
use http::{Request, Response};
use meridian_proto::v1::{ErrorReason, Failure};
use tonic::body::Body;
use tower::{Layer, Service};

/// Health checks need no authentication.
const HEALTH: &str = "/grpc.health.v1.Health/";

/// An authenticated caller. Services find it in the request's extensions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The caller's name in limits and logs.
    pub name: String,
}

/// The credential that a caller presents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Credential<'a> {
    /// The value of the request's `authorization` header.
    pub token: Option<&'a str>,
}

/// Maps credentials to callers.
pub trait Authenticate: Send + Sync + 'static {
    /// Returns the caller, or `None` if the credential is not accepted. Runs for every request and must not block.
    fn caller(&self, credential: Credential<'_>) -> Option<Caller>;
}

/// Accepts every request, as the caller `anonymous`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Anonymous;

impl Authenticate for Anonymous {
    fn caller(&self, _credential: Credential<'_>) -> Option<Caller> {
        Some(Caller { name: "anonymous".into() })
    }
}

/// The layer that authenticates requests before they reach a server's services.
#[derive(Clone)]
pub struct Authentication(pub Arc<dyn Authenticate>);

impl<S> Layer<S> for Authentication {
    type Service = Authenticated<S>;

    fn layer(&self, inner: S) -> Authenticated<S> {
        Authenticated { authentication: Arc::clone(&self.0), inner }
    }
}

/// A service wrapped by [`Authentication`].
#[derive(Clone)]
pub struct Authenticated<S> {
    authentication: Arc<dyn Authenticate>,
    inner: S,
}

impl<S> Service<Request<Body>> for Authenticated<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if request.uri().path().starts_with(HEALTH) {
            return Either::Left(self.inner.call(request));
        }
        let token = request.headers().get(http::header::AUTHORIZATION);
        let credential = Credential { token: token.and_then(|token| token.to_str().ok()) };
        let Some(caller) = self.authentication.caller(credential) else {
            let why = "authentication failed: the `authorization` header is missing or invalid";
            let refusal = Failure::new(ErrorReason::Unauthenticated, why);
            return Either::Right(ready(Ok(refusal.into_status().into_http())));
        };
        request.extensions_mut().insert(caller);
        Either::Left(self.inner.call(request))
    }
}
