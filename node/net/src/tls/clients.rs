//! The TLS policy of the client and admin listeners.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;

use super::Tls;
use crate::acceptor::{Peer, TlsPolicy};

/// The TLS policy for clients and operators.
pub(crate) struct ForClients(pub(crate) Arc<Tls>);

impl TlsPolicy for ForClients {
    fn config(&self) -> Arc<rustls::ServerConfig> {
        Arc::clone(&self.0.current.read().configs.for_clients)
    }

    fn peer(&self, _certificate: &CertificateDer<'_>) -> Peer {
        // A certificate grants no node identity on these listeners.
        Peer::known(Vec::new())
    }

    fn explain(&self, error: &rustls::Error) -> String {
        match error {
            rustls::Error::NoCertificatesPresented => {
                "the client presented no certificate, but tls.client_certificates requires one".into()
            }
            other => other.to_string(),
        }
    }
}
