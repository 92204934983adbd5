//! TLS between regions: the policy of the geo listener and connections to other regions.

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
use crate::acceptor::{Peer, TlsPolicy};

/// The TLS policy of the geo listener. A certificate is optional here; the link decides whether it is required.
pub(crate) struct ForRegions(pub(crate) Arc<Tls>);

impl TlsPolicy for ForRegions {
    fn config(&self) -> Arc<rustls::ServerConfig> {
        Arc::clone(&self.0.current.read().configs.for_regions)
    }

    fn peer(&self, certificate: &CertificateDer<'_>) -> Peer {
        let all = names::all_in(certificate);
        // Under a shared CA, a client that is named like a region must not pass for it.
        let counts = !self.0.authenticates || all.iter().any(|name| names::is_node_name(name));
        if counts { Peer::named(all) } else { Peer::unknown() }
    }

    fn explain(&self, error: &rustls::Error) -> String {
        error.to_string()
    }
}

impl Tls {
    /// Connects to another region's geo listener, whose certificate must name the host of `uri`.
    pub async fn reach_region(self: Arc<Self>, uri: Uri) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let address = uri.authority().map(ToString::to_string).unwrap_or_default();
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        let stream = TcpStream::connect(&address).await?;
        stream.set_nodelay(true)?;
        let connector = TlsConnector::from(Arc::clone(&self.current.read().configs.dialing_regions));
        let secured = async {
            let mut stream = connector.connect(name, stream).await?;
            // In TLS 1.3 the server verifies our certificate after our side of the handshake has finished. Its first
            // record shows whether it accepted the certificate.
            stream.fill_buf().await?;
            Ok(TokioIo::new(stream))
        };
        secured.await.map_err(|error| unauthorized(&address, error))
    }
}

/// Maps certificate errors to `PermissionDenied`, to distinguish them from network errors.
fn unauthorized(address: &str, error: io::Error) -> io::Error {
    use rustls::Error as Refused;
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Refused>()) {
        Some(Refused::AlertReceived(alert)) => {
            let message = format!(
                "the region at {address} refused this node's certificate: {alert:?}; check tls.ca there, or \
                 tls.geo_ca if it is set"
            );
            io::Error::new(io::ErrorKind::PermissionDenied, message)
        }
        Some(Refused::InvalidCertificate(why)) => {
            let message = format!(
                "the certificate of the region at {address} is refused: {why}; check tls.ca here, or tls.geo_ca \
                 if it is set"
            );
            io::Error::new(io::ErrorKind::PermissionDenied, message)
        }
        _ => error,
    }
}
