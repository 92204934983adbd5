//! The gRPC servers of a node: what the bounds of the configuration become in each.

use std::sync::Arc;
use std::time::Duration;

use meridian_config::LimitsConfig;
use meridian_model::limits::RPC_BYTES_MAX;
use meridian_raft::Supervisor;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tonic::transport::Server;
use tonic::transport::server::Router;
use tower::layer::util::{Identity, Stack};

use crate::authentication::{Authenticate, Authentication};
use crate::entrance::{Bounds, Entrance, Greeter, HttpListener, ProbationBounds};
use crate::intake::Intake;
use crate::listen::Bound;
use crate::node::NodeError;
use crate::tls::{ForClients, ForNodes, ForRegions, Tls};

/// Names and values of one request's headers together, in bytes.
const HEADER_BYTES_MAX: u32 = 16 * 1024;
/// Streams that a client may open and give up before the server has looked at them.
const GIVEN_UP_MAX: usize = 20;
/// Streams that the server refused on one connection before it hangs up.
const REFUSED_MAX: usize = 1_024;

/// The largest HTTP/2 frame from a client: each is a read and a buffer, and the buffer is there before anything is
/// known of the request.
const CLIENT_FRAME_BYTES_MAX: u32 = 64 * 1024;
/// The same from a node: fewer and larger ones take less work.
const NODE_FRAME_BYTES_MAX: u32 = 256 * 1024;

/// Requests under way on one connection to the geo listener. A link or an audit has a connection of its own.
const GEO_STREAMS_MAX: u32 = 8;
/// What a connection to the geo listener may send until it has authenticated: a TLS handshake with a certificate
/// chain, the headers of a call and a hello. A region sends nothing more before it is welcomed.
const GEO_UNAUTHENTICATED_BYTES_MAX: usize = 32 * 1024;
/// How long such a connection is safe from eviction: three round trips to a distant region.
const GEO_EVICTION_GRACE: Duration = Duration::from_millis(750);
/// How long a connection to the metrics listener is safe from eviction: the time for a scrape.
const METRICS_EVICTION_GRACE: Duration = Duration::from_millis(250);

/// A server that knows who calls, and then counts what is sent.
pub(crate) type Guarded = Server<Stack<Intake, Stack<Authentication, Identity>>>;

/// A server with windows and frames of so many bytes.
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
        .http2_max_pending_accept_reset_streams(Some(GIVEN_UP_MAX))
        .http2_max_local_error_reset_streams(Some(REFUSED_MAX))
}

/// For clients and operators.
pub(crate) fn for_clients(
    limits: &LimitsConfig,
    authentication: &Arc<dyn Authenticate>,
    intake: &Intake,
) -> Guarded {
    server(limits, limits.client_window(), CLIENT_FRAME_BYTES_MAX)
        .timeout(Duration::from_millis(limits.request_ms_max))
        .layer(Authentication(Arc::clone(authentication)))
        .layer(intake.clone())
}

/// For nodes. They are few and bound their own load; what clients do takes nothing here.
pub(crate) fn for_nodes(limits: &LimitsConfig) -> Server {
    server(limits, limits.raft_window(), NODE_FRAME_BYTES_MAX)
}

/// For other regions: they are far away, and more is on its way.
pub(crate) fn for_regions(limits: &LimitsConfig) -> Server<Stack<Intake, Identity>> {
    let (regions, strangers) = (limits.geo_connections_max, limits.geo_unauthenticated_connections_max);
    // Whatever strangers hold, each authenticated connection has room for its calls and one message of the largest size.
    let requests_max = regions.saturating_add(strangers).saturating_mul(GEO_STREAMS_MAX as usize);
    let of_strangers = strangers.saturating_mul(GEO_UNAUTHENTICATED_BYTES_MAX);
    let bytes_max = regions.saturating_mul(RPC_BYTES_MAX).saturating_add(of_strangers);
    server(limits, limits.geo_window(), NODE_FRAME_BYTES_MAX)
        .max_concurrent_streams(limits.streams_per_connection_max.min(GEO_STREAMS_MAX))
        .timeout(Duration::from_millis(limits.request_ms_max))
        .layer(Intake::of_regions(limits, requests_max, bytes_max))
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

/// The entrance of the client listener.
pub(crate) fn client_entrance(limits: &LimitsConfig, tls: Option<&Arc<Tls>>) -> Entrance {
    let bounds = bounds(limits, limits.client_connections_max, limits.client_connections_per_address_max);
    Entrance { name: "client", bounds, greeter: tls.map(for_clients_of), probation: None }
}

/// The entrance of the admin listener.
pub(crate) fn admin_entrance(limits: &LimitsConfig, tls: Option<&Arc<Tls>>) -> Entrance {
    let bounds = bounds(limits, limits.admin_connections_max, limits.admin_connections_max);
    Entrance { name: "admin", bounds, greeter: tls.map(for_clients_of), probation: None }
}

/// The entrance of the raft listener.
pub(crate) fn raft_entrance(limits: &LimitsConfig, tls: Option<&Arc<Tls>>) -> Entrance {
    let bounds = bounds(limits, limits.raft_connections_max, limits.raft_connections_per_address_max);
    let greeter = tls.map(|tls| Arc::new(ForNodes(Arc::clone(tls))) as Arc<dyn Greeter>);
    // Nodes keep connections that they will need when something happens.
    Entrance { name: "raft", bounds: Bounds { idle_max: NEVER, ..bounds }, greeter, probation: None }
}

/// The entrance of the geo listener.
pub(crate) fn geo_entrance(limits: &LimitsConfig, tls: Option<&Arc<Tls>>) -> Entrance {
    let bounds = bounds(limits, limits.geo_connections_max, limits.geo_connections_max);
    let greeter = tls.map(|tls| Arc::new(ForRegions(Arc::clone(tls))) as Arc<dyn Greeter>);
    let probation = ProbationBounds {
        connections_max: limits.geo_unauthenticated_connections_max,
        grace: GEO_EVICTION_GRACE,
        time_max: bounds.handshake_max,
        bytes_max: GEO_UNAUTHENTICATED_BYTES_MAX,
    };
    Entrance { name: "geo", bounds, greeter, probation: Some(probation) }
}

/// The metrics listener.
pub(crate) fn metrics_listener(limits: &LimitsConfig, bound: Bound) -> HttpListener {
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

fn for_clients_of(tls: &Arc<Tls>) -> Arc<dyn Greeter> {
    Arc::new(ForClients(Arc::clone(tls)))
}

/// What a server stops on, and whom it tells that it stopped by itself.
#[derive(Clone)]
pub(crate) struct Life {
    pub(crate) stopped: watch::Receiver<bool>,
    pub(crate) failed: mpsc::Sender<NodeError>,
    pub(crate) supervisor: Supervisor,
}

/// Serves what comes through the entrance.
pub(crate) fn run<L>(entrance: Entrance, router: Router<L>, bound: Bound, life: &Life) -> JoinHandle<()>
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
    let Life { mut stopped, failed, supervisor } = life.clone();
    let name = entrance.name;
    let stopping = stopped.clone();
    supervisor.spawn("listener", async move {
        let stop = async move {
            // The node was dropped: stop as well.
            let _ = stopped.wait_for(|stopped| *stopped).await;
        };
        let why = match router.serve_with_incoming_shutdown(entrance.open(bound), stop).await {
            Ok(()) if *stopping.borrow() => return,
            Ok(()) => "it no longer accepts connections".to_string(),
            Err(error) => error.to_string(),
        };
        let _ = failed.send(NodeError::Server(name, why)).await;
    })
}
