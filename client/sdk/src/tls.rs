//! Client-side TLS: trusted CAs and an optional client certificate.

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{AlertDescription, InvalidMessage, RootCertStore};
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector as Handshake;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Uri};

use crate::Error;
use crate::connector::{ConnectError, Connector, default_endpoint};

/// TLS settings for [`ClientConfig::with_tls`](crate::ClientConfig::with_tls). Cheap to clone.
///
/// Connections use TLS 1.3 and trust only the CAs given here, not the system's trust store.
#[derive(Clone)]
pub struct ClientTls {
    config: Arc<rustls::ClientConfig>,
}

/// A client certificate chain and its private key, in PEM format.
#[derive(Clone, Copy)]
pub struct ClientCertificate<'a> {
    /// The client's certificate, followed by any intermediate certificates.
    pub chain: &'a [u8],
    /// The private key.
    pub key: &'a [u8],
}

impl ClientTls {
    /// Trusts the CA certificates in `ca` (PEM, one or more), and presents `certificate` to nodes that request one.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if a certificate or the key is missing or cannot be used.
    pub fn from_pem(ca: &[u8], certificate: Option<ClientCertificate<'_>>) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        for root in certificates("tls_ca", ca)? {
            roots.add(root).map_err(|error| Error::invalid("tls_ca", error))?;
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = rustls::ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(|error| Error::invalid("tls_ca", error))?
            .with_root_certificates(roots);
        let mut config = match certificate {
            None => builder.with_no_client_auth(),
            Some(certificate) => {
                let chain = certificates("tls_certificate", certificate.chain)?;
                let key = PrivateKeyDer::from_pem_slice(certificate.key)
                    .map_err(|error| Error::invalid("tls_key", format!("no private key: {error}")))?;
                let built = builder.with_client_auth_cert(chain, key);
                built.map_err(|error| Error::invalid("tls_key", error))?
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self { config: Arc::new(config) })
    }

    /// Like [`ClientTls::from_pem`], but reads files. `certificate` holds the paths of the chain and the key.
    pub fn from_files(ca: &Path, certificate: Option<(&Path, &Path)>) -> Result<Self, Error> {
        let read = |field, path: &Path| {
            std::fs::read(path).map_err(|error| Error::invalid(field, format!("{}: {error}", path.display())))
        };
        let ca = read("tls_ca", ca)?;
        let Some((chain, key)) = certificate else { return Self::from_pem(&ca, None) };
        let (chain, key) = (read("tls_certificate", chain)?, read("tls_key", key)?);
        Self::from_pem(&ca, Some(ClientCertificate { chain: &chain, key: &key }))
    }

    async fn secure(self, uri: Uri) -> io::Result<TokioIo<TlsStream<TcpStream>>> {
        let authority = uri.authority().map(ToString::to_string).unwrap_or_default();
        let host = uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']').to_string();
        let name = ServerName::try_from(host.clone())
            .map_err(|_| io::Error::other(format!("{host:?} is neither a host name nor an IP address")))?;
        let stream = TcpStream::connect(&authority).await?;
        stream.set_nodelay(true)?;
        let mut stream = Handshake::from(self.config).connect(name, stream).await.map_err(explain)?;
        // The node checks our certificate after our side of the handshake is done, so a rejection arrives as its first
        // record.
        stream.fill_buf().await.map_err(explain)?;
        Ok(TokioIo::new(stream))
    }
}

fn certificates(field: &'static str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let found = found.map_err(|error| Error::invalid(field, error))?;
    match found.is_empty() {
        true => Err(Error::invalid(field, "no PEM certificate found")),
        false => Ok(found),
    }
}

/// Rewrites a TLS error as a message that helps with the configuration.
fn explain(error: io::Error) -> io::Error {
    use rustls::Error as Tls;
    let message = match error.get_ref().and_then(|inner| inner.downcast_ref::<Tls>()) {
        Some(Tls::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "the node does not speak TLS on this port; connect without TLS, or to another port".to_string()
        }
        Some(Tls::AlertReceived(AlertDescription::CertificateRequired)) => {
            "the node asks for a client certificate, and none was given".to_string()
        }
        Some(Tls::AlertReceived(alert)) if is_about_certificates(*alert) => {
            format!("the node refused this client's certificate: {alert:?}")
        }
        Some(Tls::AlertReceived(alert)) => format!("the node ended the TLS handshake: {alert:?}"),
        Some(Tls::InvalidCertificate(why)) => format!("the node's certificate is refused: {why}"),
        _ => return error,
    };
    io::Error::new(error.kind(), message)
}

/// Whether an alert means that the peer rejected a certificate (RFC 8446, section 6.2).
fn is_about_certificates(alert: AlertDescription) -> bool {
    use AlertDescription::{
        AccessDenied, BadCertificate, CertificateExpired, CertificateRevoked, CertificateUnknown,
        DecryptError, UnknownCA, UnsupportedCertificate,
    };
    matches!(
        alert,
        AccessDenied
            | BadCertificate
            | CertificateExpired
            | CertificateRevoked
            | CertificateUnknown
            | DecryptError
            | UnknownCA
            | UnsupportedCertificate
    )
}

impl Connector for ClientTls {
    fn connect(&self, address: String) -> BoxFuture<'static, Result<Channel, ConnectError>> {
        let tls = self.clone();
        async move {
            let endpoint = default_endpoint(&address)?;
            let connector = tower::service_fn(move |uri| tls.clone().secure(uri));
            let connected = endpoint.connect_with_connector(connector).await;
            connected.map_err(|error| Arc::new(error) as ConnectError)
        }
        .boxed()
    }
}

impl std::fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientTls").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_error_blames_certificate_only_for_certificate_alerts() {
        let message = |alert| {
            explain(io::Error::new(io::ErrorKind::InvalidData, rustls::Error::AlertReceived(alert)))
                .to_string()
        };
        for alert in [AlertDescription::UnknownCA, AlertDescription::AccessDenied] {
            let message = message(alert);
            assert!(message.contains("refused this client's certificate"), "{message}");
        }
        for alert in [AlertDescription::ProtocolVersion, AlertDescription::InternalError] {
            let message = message(alert);
            assert!(message.contains(&format!("ended the TLS handshake: {alert:?}")), "{message}");
        }
        assert!(message(AlertDescription::CertificateRequired).contains("none was given"));
    }
}
