//! Builds and runs a node's gRPC servers and acceptors with the configured limits.

use std::sync::Arc;
use std::time::Duration;

use meridian_config::LimitsConfig;
use meridian_model::limits::RPC_BYTES_MAX;
use meridian_raft::Supervisor;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::transport::Server;
use tonic::transport::server::Router;
use tower::layer::util::{Identity, Stack};

use crate::acceptor::{Acceptor, Bounds, HttpListener, ProbationBounds, TlsPolicy};
use crate::listen::Bound;
use crate::request_limits::RequestLimiter;
use crate::tls::{ForClients, ForNodes, ForRegions, Tls};

/// Maximum total size of one request's header names and values, in bytes.
const HEADER_BYTES_MAX: u32 = 16 * 1024;
/// Maximum streams that a client may open and reset before the server has accepted them.
const PENDING_RESETS_MAX: usize = 20;
/// Maximum streams that the server resets on one connection before it closes the connection.
const LOCAL_RESETS_MAX: usize = 1_024;

/// Maximum HTTP/2 frame size from a client. Each frame takes a read and a buffer, and the buffer is allocated before
/// anything is known of the request.
const CLIENT_FRAME_BYTES_MAX: u32 = 64 * 1024;
/// Maximum HTTP/2 frame size from a node. Fewer, larger frames take less CPU.
const NODE_FRAME_BYTES_MAX: u32 = 256 * 1024;

/// Maximum in-flight requests on one connection to the geo listener. Each link or audit has its own connection.
const GEO_STREAMS_MAX: u32 = 8;
/// Maximum bytes that a connection to the geo listener may send before it authenticates: a TLS handshake with a
/// certificate chain, the headers of a call and a `Hello`. A region sends nothing more until it gets the `Welcome`.
const GEO_UNAUTHENTICATED_BYTES_MAX: usize = 32 * 1024;
/// How long such a connection is safe from eviction: three round trips to a distant region.
const GEO_EVICTION_GRACE: Duration = Duration::from_millis(750);
/// How long a connection to the metrics listener is safe from eviction: the time for a scrape.
const METRICS_EVICTION_GRACE: Duration = Duration::from_millis(250);

/// A server with the given flow-control window and maximum frame size.
fn server(limits: &LimitsConfig, window_bytes: u32, frame_bytes_max: u32) -> Server {
    let keepalive = Some(Duration::from_millis(limits.keepalive_ms));
    Server::builder()
        .initial_stream_window_size(window_bytes)
        .initial_connection_window_size(window_bytes)
        .max_frame_size(frame_bytes_max)
        .max_concurrent_streams(limits.streams_per_connection_max)
        .http2_keepalive_interval(keepalive)
        .http2_keepalive_timeout(keepalive)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .http2_max_pending_accept_reset_streams(Some(PENDING_RESETS_MAX))
        .http2_max_local_error_reset_streams(Some(LOCAL_RESETS_MAX))
}

/// Builds the server of the client or admin listener. The caller adds the gate and a [`RequestLimiter`] as layers.
pub fn for_clients(limits: &LimitsConfig) -> Server {
    server(limits, limits.client_window(), CLIENT_FRAME_BYTES_MAX)
        .timeout(Duration::from_millis(limits.request_ms_max))
}

/// Builds the server of the raft listener. It has no request limiter: nodes are few and limit their own load, and
/// client traffic must not use up their capacity.
pub fn for_nodes(limits: &LimitsConfig) -> Server {
    server(limits, limits.raft_window(), NODE_FRAME_BYTES_MAX)
}

/// Builds the server of the geo listener, with a flow-control window for long round trips.
pub fn for_regions(limits: &LimitsConfig) -> Server<Stack<RequestLimiter, Identity>> {
    let (regions, unauthenticated) = (limits.geo_connections_max, limits.geo_unauthenticated_connections_max);
    // Whatever unauthenticated connections hold, each authenticated one has capacity for its calls and one message of
    // the maximum size.
    let requests_max = regions.saturating_add(unauthenticated).saturating_mul(GEO_STREAMS_MAX as usize);
    let unauthenticated_bytes = unauthenticated.saturating_mul(GEO_UNAUTHENTICATED_BYTES_MAX);
    let bytes_max = regions.saturating_mul(RPC_BYTES_MAX).saturating_add(unauthenticated_bytes);
    server(limits, limits.geo_window(), NODE_FRAME_BYTES_MAX)
        .max_concurrent_streams(limits.streams_per_connection_max.min(GEO_STREAMS_MAX))
        .timeout(Duration::from_millis(limits.request_ms_max))
        .layer(RequestLimiter::of_regions(limits, requests_max, bytes_max))
}

fn bounds(limits: &LimitsConfig, connections_max: usize, per_address_max: usize) -> Bounds {
    Bounds {
        connections_max,
        per_address_max,
        handshake_max: Duration::from_millis(limits.handshake_ms_max),
        idle_max: Duration::from_millis(limits.idle_ms_max),
        control_frames_per_second_max: limits.control_frames_per_second_max,
    }
}

/// The acceptor of the client listener.
pub fn client_acceptor(limits: &LimitsConfig, tls: Option<&Arc<Tls>>) -> Acceptor {
    let bounds = bounds(limits, limits.client_connections_max, limits.client_connections_per_address_max);
    let tls_policy = tls.map(|tls| client_tls_policy(tls, false));
    Acceptor { name: "client", bounds, tls_policy, probation: None }
}

/// The acceptor of the admin listener.
pub fn admin_acceptor(limits: &LimitsConfig, tls: Option<&Arc<Tls>>) -> Acceptor {
    let bounds = bounds(limits, limits.admin_connections_max, limits.admin_connections_max);
    let tls_policy = tls.map(|tls| client_tls_policy(tls, true));
    Acceptor { name: "admin", bounds, tls_policy, probation: None }
}

/// The acceptor of the raft listener.
pub fn raft_acceptor(limits: &LimitsConfig, tls: Option<&Arc<Tls>>) -> Acceptor {
    let bounds = bounds(limits, limits.raft_connections_max, limits.raft_connections_per_address_max);
    let tls_policy = tls.map(|tls| Arc::new(ForNodes(Arc::clone(tls))) as Arc<dyn TlsPolicy>);
    // Nodes keep idle connections open, because a failover needs them at once.
    Acceptor { name: "raft", bounds: Bounds { idle_max: NEVER, ..bounds }, tls_policy, probation: None }
}

/// The acceptor of the geo listener.
pub fn geo_acceptor(limits: &LimitsConfig, tls: Option<&Arc<Tls>>) -> Acceptor {
    let bounds = bounds(limits, limits.geo_connections_max, limits.geo_connections_max);
    let tls_policy = tls.map(|tls| Arc::new(ForRegions(Arc::clone(tls))) as Arc<dyn TlsPolicy>);
    let probation = ProbationBounds {
        connections_max: limits.geo_unauthenticated_connections_max,
        grace: GEO_EVICTION_GRACE,
        time_max: bounds.handshake_max,
        bytes_max: GEO_UNAUTHENTICATED_BYTES_MAX,
    };
    Acceptor { name: "geo", bounds, tls_policy, probation: Some(probation) }
}

/// The metrics listener.
pub fn metrics_listener(limits: &LimitsConfig, bound: Bound) -> HttpListener {
    let bounds = ProbationBounds {
        connections_max: limits.metrics_connections_max,
        grace: METRICS_EVICTION_GRACE,
        time_max: NEVER,
        bytes_max: usize::MAX,
    };
    HttpListener::new("metrics", bound, bounds)
}

/// Longer than any node runs.
const NEVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);

fn client_tls_policy(tls: &Arc<Tls>, admin: bool) -> Arc<dyn TlsPolicy> {
    Arc::new(ForClients { tls: Arc::clone(tls), admin })
}

/// A listener ended although the node was not stopping.
#[derive(Debug, thiserror::Error)]
#[error("the {name} listener failed: {why}")]
pub struct ListenerFailed {
    name: &'static str,
    why: String,
}

/// Connects a server to the node's shutdown and failure handling.
#[derive(Clone)]
pub struct Lifecycle {
    /// Becomes true when the node stops.
    pub stopped: watch::Receiver<bool>,
    /// Called when a listener ends before the node stops.
    pub failed: Arc<dyn Fn(ListenerFailed) + Send + Sync>,
    /// Spawns the server's task.
    pub supervisor: Supervisor,
}

/// Serves the connections that `acceptor` admits, until the node stops.
pub fn run<L>(acceptor: Acceptor, router: Router<L>, bound: Bound, life: &Lifecycle) -> JoinHandle<()>
where
    L: tower::Layer<tonic::service::Routes> + Send + 'static,
    L::Service: tower::Service<http::Request<tonic::body::Body>, Response = http::Response<tonic::body::Body>>
        + Clone
        + Send
        + 'static,
    <L::Service as tower::Service<http::Request<tonic::body::Body>>>::Future: Send,
    <L::Service as tower::Service<http::Request<tonic::body::Body>>>::Error:
        Into<Box<dyn std::error::Error + Send + Sync>> + Send,
{
    let Lifecycle { mut stopped, failed, supervisor } = life.clone();
    let name = acceptor.name;
    let stopping = stopped.clone();
    supervisor.spawn("listener", async move {
        let stop = async move {
            // The node was dropped: stop as well.
            let _ = stopped.wait_for(|stopped| *stopped).await;
        };
        let why = match router.serve_with_incoming_shutdown(acceptor.open(bound), stop).await {
            Ok(()) if *stopping.borrow() => return,
            Ok(()) => "it no longer accepts connections".to_string(),
            Err(error) => error.to_string(),
        };
        failed(ListenerFailed { name, why });
    })
}
