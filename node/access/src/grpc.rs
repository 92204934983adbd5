//! Applies the gate to gRPC, as two tower layers with the request limiter between them.
//!
//! [`Authentication`] reads only headers, so nothing of an unknown caller's request is buffered. [`Authorization`]
//! reads the first message, under the request limits, and checks the permissions that it needs. On a node without a
//! gate neither touches the body. A forwarded request was admitted by the first node, and passes neither.

mod body;
mod call;
mod first_message;
mod methods;
mod operation;

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::{BoxFuture, Either};
use http::request::Parts;
use http::{Request, Response};
use meridian_net::acceptor::Peer;
use meridian_net::request_limits::Account;
use meridian_proto::v1::{ErrorReason, Failure};
use tonic::body::Body;
use tower::{Layer, Service};

use self::methods::Method;
use crate::{Caller, Claim, Gate};

/// The service that needs no authentication.
const HEALTH: &str = "/grpc.health.v1.Health/";
/// The account of all health checks. No tenant or principal can have this name.
const HEALTH_ACCOUNT: &str = ":health";
/// The name in audit events of a method that is not in the table.
const UNKNOWN_METHOD: &str = "unknown";
/// The headers that only another node may set. The request limiter drops trailers, which could carry them too.
const INTERNAL_HEADERS: [&str; 2] = ["meridian-forwarded", "meridian-principal"];

type Outcome<E> = BoxFuture<'static, Result<Response<Body>, E>>;

/// Carries an authenticated call from the first layer to the second.
#[derive(Clone)]
struct Authenticated {
    method: &'static Method,
    /// It has no needs yet.
    claim: Claim,
}

/// The layer that authenticates callers. It must come before the request limiter.
#[derive(Clone)]
pub struct Authentication(pub Option<Arc<Gate>>);

/// The layer that checks permissions and ends calls that lose them. It must come after the request limiter.
#[derive(Clone)]
pub struct Authorization(pub Option<Arc<Gate>>);

/// A service wrapped by [`Authentication`].
#[derive(Clone)]
pub struct Authenticating<S> {
    gate: Option<Arc<Gate>>,
    inner: S,
}

/// A service wrapped by [`Authorization`].
#[derive(Clone)]
pub struct Authorizing<S> {
    gate: Option<Arc<Gate>>,
    inner: S,
}

impl<S> Layer<S> for Authentication {
    type Service = Authenticating<S>;

    fn layer(&self, inner: S) -> Authenticating<S> {
        Authenticating { gate: self.0.clone(), inner }
    }
}

impl<S> Layer<S> for Authorization {
    type Service = Authorizing<S>;

    fn layer(&self, inner: S) -> Authorizing<S> {
        Authorizing { gate: self.0.clone(), inner }
    }
}

/// Takes the service that was polled ready, and leaves a clone in its place.
fn take_ready<S: Clone>(service: &mut S) -> S {
    let clone = service.clone();
    std::mem::replace(service, clone)
}

/// Authenticates a request, and puts its account and an [`Authenticated`] in its extensions.
async fn authenticate(gate: &Gate, parts: &mut Parts) -> Result<(), Failure> {
    let method = methods::find(parts.uri.path());
    let name = method.map_or(UNKNOWN_METHOD, |method| method.path.as_str());
    let header = parts.headers.remove(http::header::AUTHORIZATION);
    let header = header.as_ref().map(http::HeaderValue::as_bytes);
    let credential = gate.credential(name, header, parts.extensions.get::<Peer>())?;
    let accepts_stale = method.is_some_and(Method::accepts_stale);
    let claim = Claim { method: name, credential, needs: Vec::new(), accepts_stale };
    let admitted = gate.admit(&claim).await?;
    let Some(method) = method else {
        let why = "no client may call this method, or this node's release does not have it";
        let principal = admitted.caller.principal().map(ToString::to_string).unwrap_or_default();
        let denial = Failure::new(ErrorReason::PermissionDenied, why).with("principal", principal);
        gate.record_refusal(name, &denial);
        return Err(denial);
    };
    if let Some(account) = admitted.account {
        parts.extensions.insert(account);
    }
    parts.extensions.insert(Authenticated { method, claim });
    Ok(())
}

impl<S> Service<Request<Body>> for Authenticating<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, Outcome<S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        for name in INTERNAL_HEADERS {
            request.headers_mut().remove(name);
        }
        let Some(gate) = self.gate.clone() else {
            request.extensions_mut().insert(Caller::default());
            return Either::Left(self.inner.call(request));
        };
        if request.uri().path().starts_with(HEALTH) {
            request.extensions_mut().insert(Account(HEALTH_ACCOUNT.into()));
            return Either::Left(self.inner.call(request));
        }
        let mut inner = take_ready(&mut self.inner);
        let outcome = async move {
            let (mut parts, body) = request.into_parts();
            match authenticate(&gate, &mut parts).await {
                Ok(()) => inner.call(Request::from_parts(parts, body)).await,
                Err(failure) => Ok(failure.into_status().into_http()),
            }
        };
        Either::Right(outcome.boxed())
    }
}

impl<S> Service<Request<Body>> for Authorizing<S>
where
    S: Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, Outcome<S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let Some(gate) = self.gate.clone().filter(|_| !request.uri().path().starts_with(HEALTH)) else {
            return Either::Left(self.inner.call(request));
        };
        let mut inner = take_ready(&mut self.inner);
        let outcome = async move {
            match call::admit(gate, request).await {
                Ok((call, request)) => call.serve(inner.call(request).boxed()).await,
                Err(status) => Ok(status.into_http()),
            }
        };
        Either::Right(outcome.boxed())
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn node_without_a_gate_strips_internal_headers_and_restricts_nobody() {
        let handler = tower::service_fn(|request: Request<Body>| async move {
            assert_eq!(request.headers().len(), 1);
            assert!(request.extensions().get::<Caller>().is_some_and(Caller::is_unrestricted));
            Ok::<_, Infallible>(Response::new(Body::empty()))
        });
        let request = Request::builder().uri("/any.Service/Method").header("other", "kept");
        let request = INTERNAL_HEADERS.into_iter().fold(request, |request, name| request.header(name, "1"));
        let service = Authentication(None).layer(Authorization(None).layer(handler));
        let response =
            service.oneshot(request.body(Body::empty()).expect("a request")).await.expect("served");
        assert!(response.headers().is_empty());
    }
}
