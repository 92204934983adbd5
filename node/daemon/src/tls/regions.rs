//! Between regions: who comes in on the geo listener, and how another region's is reached.

use std::io;
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::Uri;

use super::{Tls, names};
use crate::entrance::{Greeter, Peer};

/// The geo listener's side. A certificate may be shown; whether it must is for the link to say.
pub(crate) struct ForRegions(pub(crate) Arc<Tls>);

impl Greeter for ForRegions {
    fn config(&self) -> Arc<rustls::ServerConfig> {
        Arc::clone(&self.0.current.read().configs.for_regions)
    }

    fn peer(&self, certificate: &CertificateDer<'_>) -> Peer {
        Peer::named(names::all_in(certificate))
    }

    fn explain(&self, error: &rustls::Error) -> String {
        error.to_string()
    }
}

impl Tls {
    /// A connection to another region's listener, whose certificate must name the host that was asked for.
    pub(crate) async fn reach_region(self: Arc<Self>, uri: Uri) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let address = uri.authority().map(ToString::to_string).unwrap_or_default();
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        let stream = TcpStream::connect(&address).await?;
        stream.set_nodelay(true)?;
        let connector = TlsConnector::from(Arc::clone(&self.current.read().configs.dialing));
        let secured = async {
            let mut stream = connector.connect(name, stream).await?;
            // The other side judges our certificate after the handshake has ended for us: what it says first tells.
            stream.fill_buf().await?;
            Ok(TokioIo::new(stream))
        };
        secured.await.map_err(unauthorized)
    }
}

/// What concerns certificates, apart from what concerns networks.
fn unauthorized(error: io::Error) -> io::Error {
    use rustls::Error as Refused;
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Refused>()) {
        Some(Refused::AlertReceived(alert)) => {
            let words =
                format!("the other region refused this node's certificate: {alert:?}; check tls.ca there");
            io::Error::new(io::ErrorKind::PermissionDenied, words)
        }
        Some(Refused::InvalidCertificate(why)) => {
            let words = format!("the other region's certificate is refused: {why}; check tls.ca here");
            io::Error::new(io::ErrorKind::PermissionDenied, words)
        }
        _ => error,
    }
}
