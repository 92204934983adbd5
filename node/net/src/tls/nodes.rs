//! TLS between nodes: the policy of the raft listener and the credentials for dialing.

use std::sync::Arc;

use meridian_model::NodeId;
use meridian_raft::transport::Credentials;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, SignatureScheme};

use super::{Tls, names};
use crate::acceptor::{Peer, TlsPolicy};

/// Accepts certificates from a trusted CA that name a node of this cluster.
#[derive(Debug)]
pub(super) struct OnlyNodes {
    pub(super) chain: Arc<dyn ClientCertVerifier>,
    pub(super) cluster: String,
}

impl ClientCertVerifier for OnlyNodes {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.chain.verify_client_cert(end_entity, intermediates, now)?;
        match names::nodes_in(end_entity, &self.cluster).is_empty() {
            true => Err(CertificateError::ApplicationVerificationFailure.into()),
            false => Ok(verified),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chain.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.chain.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}

/// The TLS policy of the raft listener.
pub(crate) struct ForNodes(pub(crate) Arc<Tls>);

impl TlsPolicy for ForNodes {
    fn config(&self) -> Arc<rustls::ServerConfig> {
        Arc::clone(&self.0.current.read().configs.for_nodes)
    }

    fn peer(&self, certificate: &CertificateDer<'_>) -> Peer {
        Peer::known(names::nodes_in(certificate, &self.0.cluster), names::all_in(certificate))
    }

    fn explain(&self, error: &rustls::Error) -> String {
        match error {
            rustls::Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure) => {
                format!("the peer's certificate names no node of cluster {:?}", self.0.cluster)
            }
            rustls::Error::NoCertificatesPresented => {
                "the peer presented no certificate, but the raft listener requires one".into()
            }
            other => other.to_string(),
        }
    }
}

/// The dialing side.
impl Credentials for Tls {
    fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.current.read().configs.dialing)
    }

    fn name(&self, node: NodeId) -> Result<ServerName<'static>, String> {
        let name = names::node_name(node, &self.cluster);
        ServerName::try_from(name.clone()).map_err(|_| format!("{name} is not a valid DNS name"))
    }
}
