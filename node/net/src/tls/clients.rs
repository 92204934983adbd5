//! The TLS policy of the client and admin listeners.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;

use super::{Tls, names};
use crate::acceptor::{Peer, TlsPolicy};

/// The TLS policy for clients and operators.
pub(crate) struct ForClients {
    pub(crate) tls: Arc<Tls>,
    /// Whether this is the admin listener.
    pub(crate) admin: bool,
}

impl TlsPolicy for ForClients {
    fn config(&self) -> Arc<rustls::ServerConfig> {
        let current = self.tls.current.read();
        Arc::clone(if self.admin { &current.configs.for_operators } else { &current.configs.for_clients })
    }

    fn peer(&self, certificate: &CertificateDer<'_>) -> Peer {
        let all = names::all_in(certificate);
        // A node's certificate is neither a node nor a client on these listeners.
        if all.iter().any(|name| names::is_node_name(name)) { Peer::named(all) } else { Peer::client(all) }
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
