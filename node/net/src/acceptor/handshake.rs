//! The TLS handshake of an incoming connection, which yields the peer's identity or a reason for refusal.

use std::sync::Arc;

use tokio_rustls::TlsAcceptor;

use super::connection::Peer;
use super::goaway::{self, GoawayReason};
use super::sniff::Sniffed;
use crate::listen::Io;

/// The TLS policy of a listener. It is consulted for each connection, so reloaded certificates apply at once.
pub(crate) trait TlsPolicy: Send + Sync + 'static {
    /// The certificate to present and the requirements on the peer's certificate.
    fn config(&self) -> Arc<rustls::ServerConfig>;

    /// Identifies the peer by its certificate.
    fn peer(&self, certificate: &rustls::pki_types::CertificateDer<'_>) -> Peer;

    /// Describes a handshake failure for the log.
    fn explain(&self, error: &rustls::Error) -> String;
}

/// Performs the TLS handshake. The caller sets the timeout.
pub(super) async fn accept(
    tls_policy: &dyn TlsPolicy,
    io: Box<dyn Io>,
) -> Result<(Box<dyn Io>, Peer), String> {
    /// The content type of a TLS handshake record.
    const HANDSHAKE: u8 = 0x16;
    let (first, io) = Sniffed::wait(io)
        .await
        .map_err(|_| "the peer closed the connection before the TLS handshake".to_string())?;
    if first != HANDSHAKE {
        goaway::send(io, GoawayReason::NeedsTls).await;
        return Err("plaintext on a listener that speaks TLS only".into());
    }
    let accepting = TlsAcceptor::from(tls_policy.config()).accept(io).into_fallible();
    match accepting.await {
        Ok(stream) => {
            let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
            let peer = certificate.map_or_else(Peer::unknown, |certificate| tls_policy.peer(certificate));
            Ok((Box::new(stream), peer))
        }
        Err((error, io)) => {
            let why = match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
                Some(refused) => tls_policy.explain(refused),
                None => error.to_string(),
            };
            // Let the TLS alert arrive before the connection closes.
            goaway::drain(io).await;
            Err(why)
        }
    }
}
