//! The `Connector` trait, which opens channels to nodes, and its TCP implementation.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tonic::transport::{Channel, Endpoint};

const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = 4 * STREAM_WINDOW_BYTES;
/// Fewer, larger frames cost less CPU than HTTP/2's default of 16 KiB.
const FRAME_BYTES_MAX: u32 = 256 * 1024;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const KEEPALIVE: Duration = Duration::from_secs(5);

/// Why a connection failed. It can be cloned because several operations may wait for the same connection.
pub type ConnectError = Arc<dyn std::error::Error + Send + Sync>;

/// Opens gRPC channels to nodes. The default is [`TcpConnector`]; tests and simulators can supply their own.
///
/// A closure `Fn(String) -> impl Future<Output = Result<Channel, ConnectError>>` is a connector.
pub trait Connector: Send + Sync + 'static {
    /// Connects to `address` (`host:port`, without a scheme). The future must fail within seconds if the node is
    /// unreachable, and may be dropped at any point.
    fn connect(&self, address: String) -> BoxFuture<'static, Result<Channel, ConnectError>>;
}

impl<F, Fut> Connector for F
where
    F: Fn(String) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<Channel, ConnectError>> + Send + 'static,
{
    fn connect(&self, address: String) -> BoxFuture<'static, Result<Channel, ConnectError>> {
        self(address).boxed()
    }
}

/// Connects over plaintext TCP, using tonic's connector.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpConnector;

impl Connector for TcpConnector {
    fn connect(&self, address: String) -> BoxFuture<'static, Result<Channel, ConnectError>> {
        async move {
            let endpoint = default_endpoint(&address)?;
            endpoint.connect().await.map_err(|error| Arc::new(error) as ConnectError)
        }
        .boxed()
    }
}

/// Returns the endpoint that [`TcpConnector`] uses, for connectors that only replace the socket.
///
/// It has a keepalive of 5 s, a connect timeout of 3 s, flow-control windows of 4 MiB per stream and 16 MiB per
/// connection, and frames of up to 256 KiB.
pub fn default_endpoint(address: &str) -> Result<Endpoint, ConnectError> {
    let endpoint =
        Endpoint::from_shared(format!("http://{address}")).map_err(|e| Arc::new(e) as ConnectError)?;
    Ok(endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .tcp_keepalive(Some(KEEPALIVE))
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE)
        // hyper takes a connection with one stream for idle once its channel is dropped, and the pool does drop channels.
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX))
}
