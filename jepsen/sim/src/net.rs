//! Implements the product's network traits on the simulated network: listeners, dialers and the client's connector.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use meridian_model::NodeId;
use meridian_net::listen::{Accepted, Bound, Listen};
use meridian_raft::transport::{Dial, endpoint};
use meridian_sdk::{ConnectError, Connector, default_endpoint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::{Channel, Endpoint, Uri};
use turmoil::net::{TcpListener, TcpStream};

use crate::operators::taps::{self, Tap};
use crate::trace::{Event, Trace};

/// A connection attempt into a cut network hears nothing: longer than any connect timeout of the product.
const SILENCE: Duration = Duration::from_secs(5);

/// One host's way into the network.
#[derive(Clone)]
pub(crate) struct Net {
    host: Arc<str>,
    trace: Arc<Trace>,
}

impl Net {
    pub(crate) fn new(host: Arc<str>, trace: Arc<Trace>) -> Self {
        Self { host, trace }
    }

    fn traced(&self, stream: TcpStream, tap: Option<Tap>) -> Traced {
        let end = |address: io::Result<std::net::SocketAddr>| {
            address.map_or_else(|_| "?".into(), |a| a.to_string())
        };
        let place = format!("{} {}>{}", self.host, end(stream.local_addr()), end(stream.peer_addr()));
        Traced { stream, place, tap, trace: Arc::clone(&self.trace) }
    }

    async fn connect(self, uri: Uri) -> io::Result<TokioIo<Traced>> {
        let (host, port) = (uri.host().unwrap_or_default().to_owned(), uri.port_u16().unwrap_or_default());
        match TcpStream::connect(format!("{host}:{}", taps::listening_port(port))).await {
            Ok(stream) => {
                let tap = Tap::dialed(&stream, port);
                Ok(TokioIo::new(self.traced(stream, tap)))
            }
            Err(error) => {
                // The simulator tells at once that a segment was dropped; a real network would not.
                tokio::time::sleep(SILENCE).await;
                Err(error)
            }
        }
    }

    /// A channel over this network that connects when it is first used.
    pub(crate) fn lazy(&self, endpoint: &Endpoint) -> Channel {
        let net = self.clone();
        endpoint.connect_with_connector_lazy(tower::service_fn(move |uri| net.clone().connect(uri)))
    }
}

impl Dial for Net {
    fn channel(&self, _node: NodeId, address: &str) -> Result<Channel, tonic::transport::Error> {
        Ok(self.lazy(&endpoint(address)?))
    }
}

impl Connector for Net {
    fn connect(&self, address: String) -> BoxFuture<'static, Result<Channel, ConnectError>> {
        let net = self.clone();
        async move {
            let endpoint = default_endpoint(&address)?;
            let connector = tower::service_fn(move |uri| net.clone().connect(uri));
            let connected = endpoint.connect_with_connector(connector).await;
            connected.map_err(|error| Arc::new(error) as ConnectError)
        }
        .boxed()
    }
}

#[async_trait]
impl Listen for Net {
    async fn bind(&self, address: &str) -> io::Result<Bound> {
        let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        let port = port.ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidInput, "expected an address of the form host:port")
        })?;
        let listener = TcpListener::bind(("0.0.0.0", port)).await?;
        let incoming = futures::stream::unfold((listener, self.clone()), |(listener, net)| async move {
            let accepted = listener.accept().await.map(|(stream, from)| {
                let tap = Tap::accepted(&stream);
                Accepted::new(net.traced(stream, tap)).from(from.ip())
            });
            Some((accepted, (listener, net)))
        });
        Ok(Bound { address: address.to_owned(), incoming: Box::pin(incoming) })
    }
}

/// A connection whose bytes go into the trace.
pub(crate) struct Traced {
    stream: TcpStream,
    place: String,
    tap: Option<Tap>,
    trace: Arc<Trace>,
}

impl AsyncRead for Traced {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(tap) = &self.tap {
            ready!(tap.poll_readable(cx));
        }
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        self.trace.record(Event::Read, &self.place, &buf.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Traced {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, buf))?;
        self.trace.record(Event::Write, &self.place, &buf[..written]);
        if let Some(tap) = &self.tap {
            tap.count(written);
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
