//! Connects to other nodes, through a trait so that the simulator can supply its own network.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use meridian_model::NodeId;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint, Uri};

/// The connect timeout.
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// Makes channels to nodes. A channel connects lazily and reconnects by itself.
pub trait Dial: Send + Sync + 'static {
    /// A channel to `node` at `address`, which is `host:port`.
    fn channel(&self, node: NodeId, address: &str) -> Result<Channel, tonic::transport::Error>;
}

/// Connects over plain TCP, without authenticating the peer.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpDial;

/// An endpoint with the settings that node-to-node traffic needs, for dials that only replace the socket.
pub fn endpoint(address: &str) -> Result<Endpoint, tonic::transport::Error> {
    const WINDOW_BYTES: u32 = 16 * 1024 * 1024;
    // The size that nodes accept. Fewer, larger frames cost less CPU.
    const FRAME_BYTES_MAX: u32 = 256 * 1024;
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(CONNECT_MAX)
        .tcp_nodelay(true)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(2))
        .keep_alive_while_idle(true))
}

impl Dial for TcpDial {
    fn channel(&self, _node: NodeId, address: &str) -> Result<Channel, tonic::transport::Error> {
        Ok(endpoint(address)?.connect_lazy())
    }
}

/// This node's TLS identity and trust. It is consulted for each connection, so that reloaded certificates take effect
/// at once.
pub trait Credentials: Send + Sync + 'static {
    /// The certificate to present and the CAs to trust.
    fn config(&self) -> Arc<ClientConfig>;

    /// The name that the certificate of `node` must carry.
    fn name(&self, node: NodeId) -> Result<ServerName<'static>, String>;
}

/// Connects over mutual TLS, and verifies that the peer is the intended node.
#[derive(Clone)]
pub struct TlsDial {
    credentials: Arc<dyn Credentials>,
}

impl TlsDial {
    /// A dialer that uses these credentials.
    pub fn new(credentials: Arc<dyn Credentials>) -> Self {
        Self { credentials }
    }

    async fn connect(self, node: NodeId, uri: Uri) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
        let address = uri.authority().map(ToString::to_string).unwrap_or_default();
        let name = self.credentials.name(node).map_err(io::Error::other)?;
        let stream = TcpStream::connect(&address).await?;
        stream.set_nodelay(true)?;
        let secured = async {
            let connector = TlsConnector::from(self.credentials.config());
            let mut stream = connector.connect(name, stream).await?;
            // The peer checks our certificate after our side of the handshake ends. Its first bytes tell the result.
            stream.fill_buf().await?;
            Ok(stream)
        };
        match secured.await {
            Ok(stream) => Ok(TokioIo::new(stream)),
            Err(error) => {
                let error = explain_tls_error(error);
                tracing::warn!(%node, address, %error, "the TLS handshake with a peer failed");
                Err(error)
            }
        }
    }
}

/// Rewrites a TLS certificate error so that it names the settings to check.
fn explain_tls_error(error: io::Error) -> io::Error {
    use rustls::Error as Tls;
    let words = match error.get_ref().and_then(|inner| inner.downcast_ref::<Tls>()) {
        Some(Tls::AlertReceived(alert)) => {
            format!(
                "it refused this node's certificate: {alert:?}; check tls.certificate here and tls.ca there"
            )
        }
        Some(Tls::InvalidCertificate(why)) => {
            format!("its certificate is refused: {why}; check tls.ca here and tls.certificate there")
        }
        _ => return error,
    };
    io::Error::new(error.kind(), words)
}

impl Dial for TlsDial {
    fn channel(&self, node: NodeId, address: &str) -> Result<Channel, tonic::transport::Error> {
        let dial = self.clone();
        let connector = tower::service_fn(move |uri| dial.clone().connect(node, uri));
        Ok(endpoint(address)?.connect_with_connector_lazy(connector))
    }
}
