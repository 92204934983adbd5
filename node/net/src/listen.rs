//! The listener trait, which lets the simulator supply its own network, and its TCP implementation.

use std::io;
use std::net::IpAddr;

use async_trait::async_trait;
use futures::stream::BoxStream;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::TcpListenerStream;

/// A bidirectional byte stream.
pub trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A newly accepted connection, before any handshake.
pub struct Accepted {
    /// The byte stream.
    pub io: Box<dyn Io>,
    /// The remote IP address, if known. Connections without one do not count against per-address limits.
    pub remote: Option<IpAddr>,
}

impl Accepted {
    /// A connection with an unknown remote address.
    pub fn new(io: impl Io + 'static) -> Self {
        Self { io: Box::new(io), remote: None }
    }

    /// Sets the remote address.
    pub fn from(self, remote: IpAddr) -> Self {
        Self { remote: Some(remote), ..self }
    }
}

/// A bound listener.
pub struct Bound {
    /// The local address, with the actual port.
    pub address: String,
    /// The incoming connections.
    pub incoming: BoxStream<'static, io::Result<Accepted>>,
}

/// Binds listeners.
#[async_trait]
pub trait Listen: Send + Sync + 'static {
    /// Listens on `host:port`.
    async fn bind(&self, address: &str) -> io::Result<Bound>;
}

/// Binds TCP listeners.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpListen;

#[async_trait]
impl Listen for TcpListen {
    async fn bind(&self, address: &str) -> io::Result<Bound> {
        let listener = tokio::net::TcpListener::bind(address).await?;
        let address = listener.local_addr()?.to_string();
        let incoming = TcpListenerStream::new(listener).map(|accepted| {
            let stream = accepted?;
            // Nagle's algorithm would delay small frames.
            stream.set_nodelay(true)?;
            let remote = stream.peer_addr()?.ip();
            Ok(Accepted::new(stream).from(remote))
        });
        Ok(Bound { address, incoming: Box::pin(incoming) })
    }
}
