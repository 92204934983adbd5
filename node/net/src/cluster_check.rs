//! Refuses requests that name another cluster, and names this node's cluster in every response.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use http::{Request, Response};
use meridian_model::ClusterId;
use meridian_proto::cluster_id;
use meridian_proto::v1::{ErrorReason, Failure};
use meridian_raft::transport::Links;
use tonic::body::Body;
use tower::{Layer, Service};

/// A node without a cluster serves this whatever cluster the request names; the response reports that it has none.
const STATUS: &str = "/meridian.admin.v1.AdminService/GetCluster";
/// These compare the cluster's name and id themselves, and their callers act on the refusal.
const SELF_CHECKING: [&str; 2] =
    ["/meridian.internal.v1.PeerService/Probe", "/meridian.internal.v1.PeerService/ProposeControl"];

/// The layer that checks the cluster id of requests. A request that names no cluster always passes.
#[derive(Clone)]
pub struct ClusterCheck {
    links: Arc<Links>,
    for_nodes: bool,
}

impl ClusterCheck {
    /// For the client and admin listeners.
    pub fn for_clients(links: &Arc<Links>) -> Self {
        Self { links: Arc::clone(links), for_nodes: false }
    }

    /// For the raft listener, which gets forwarded requests.
    pub fn for_nodes(links: &Arc<Links>) -> Self {
        Self { links: Arc::clone(links), for_nodes: true }
    }

    fn check(&self, request: &Request<Body>, own: ClusterId) -> Result<(), Failure> {
        let path = request.uri().path();
        let Some(expected) = cluster_id::get(request.headers())? else { return Ok(()) };
        if expected == own || (self.for_nodes && SELF_CHECKING.contains(&path)) {
            return Ok(());
        }
        let node = self.links.own().to_string();
        if own.is_nil() {
            // It leads nothing, but it would forward a client's changes to the cluster of its seed nodes.
            let harmless = self.for_nodes || path == STATUS;
            let why = format!("{node} does not know its cluster yet");
            return if harmless { Ok(()) } else { Err(Failure::new(ErrorReason::Unavailable, why)) };
        }
        let mismatch = cluster_id::mismatch(&node, expected, own);
        // The forwarding node relays this to a client that did reach the right cluster, and that should try again.
        Err(if self.for_nodes { Failure::new(ErrorReason::Unavailable, mismatch.message) } else { mismatch })
    }
}

impl<S> Layer<S> for ClusterCheck {
    type Service = ClusterChecked<S>;

    fn layer(&self, inner: S) -> ClusterChecked<S> {
        ClusterChecked { check: self.clone(), inner }
    }
}

/// A service wrapped by [`ClusterCheck`].
#[derive(Clone)]
pub struct ClusterChecked<S> {
    check: ClusterCheck,
    inner: S,
}

impl<S> Service<Request<Body>> for ClusterChecked<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    S::Future: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response<Body>, S::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let book = Arc::clone(self.check.links.addresses());
        let response = match self.check.check(&request, book.cluster()) {
            Ok(()) => self.inner.call(request).left_future(),
            Err(refusal) => ready(Ok(refusal.into_status().into_http())).right_future(),
        };
        let name_cluster = move |mut response: Response<Body>| {
            // Read again: the node may have learned its cluster while it served the request.
            let own = book.cluster();
            if !own.is_nil() {
                cluster_id::set(response.headers_mut(), own);
            }
            response
        };
        response.map(|response| response.map(name_cluster)).boxed()
    }
}
