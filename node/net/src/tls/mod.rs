//! A node's TLS configuration, reloaded when its certificate, key or CA file changes.
//!
//! Clients present a certificate if the configuration requires it. Nodes always do. A node's certificate has the DNS
//! name `node-{id}.{cluster}.meridian`, which identifies it on both incoming and outgoing connections.

mod clients;
mod files;
mod names;
mod nodes;
mod regions;
mod reload;
#[cfg(test)]
mod tests;
mod verify;

use std::sync::Arc;

use meridian_config::{ClientCertificates, TlsConfig};
use meridian_model::NodeId;
use parking_lot::RwLock;
use rustls::client::Resumption;
use rustls::pki_types::UnixTime;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};

use files::{Contents, Files};
use verify::Defect;

pub(crate) use clients::ForClients;
pub use names::advertised_hosts;
pub use names::node_name;
pub(crate) use nodes::ForNodes;
pub(crate) use regions::ForRegions;

/// Why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read or has invalid contents.
    #[error("{key}: {path}: {why}")]
    File {
        /// The configuration key.
        key: &'static str,
        /// The file.
        path: String,
        /// What is wrong with the file.
        why: String,
    },
    /// The files do not form a usable configuration, for example because the key does not match the certificate.
    #[error("tls: {0}")]
    Unfit(String),
}

const VERSIONS: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13];

/// The TLS state of one node.
pub struct Tls {
    config: TlsConfig,
    cluster: String,
    own: NodeId,
    /// Names that a new certificate must carry if the one in use does.
    hosts: Vec<String>,
    current: RwLock<Current>,
}

/// The files in use.
struct Current {
    contents: Contents,
    files: Files,
    /// The defects found when the files were loaded.
    defects: Vec<Defect>,
    configs: Configs,
}

/// The rustls configurations made from one set of files.
struct Configs {
    for_clients: Arc<ServerConfig>,
    for_nodes: Arc<ServerConfig>,
    for_regions: Arc<ServerConfig>,
    dialing: Arc<ClientConfig>,
}

impl Tls {
    /// Reads the files, which blocks. Fails if they are inconsistent or the certificate does not name this node. Other
    /// defects are only logged, because there is no older certificate to fall back on.
    pub fn load(
        config: &TlsConfig,
        cluster: &str,
        own: NodeId,
        hosts: Vec<String>,
    ) -> Result<Arc<Self>, TlsError> {
        let contents = Contents::read(config);
        let files = Files::parse(&contents, config)?;
        let configs = make(&files, config, cluster, own)?;
        let defects = verify::defects(&files, &hosts, UnixTime::now());
        warn_of(&defects);
        let current = RwLock::new(Current { contents, files, defects, configs });
        Ok(Arc::new(Self { config: config.clone(), cluster: cluster.to_string(), own, hosts, current }))
    }

    /// Verifies new files and puts them to use. On failure the files in use stay.
    fn reload(&self, contents: Contents, now: UnixTime) -> Result<(), TlsError> {
        let files = Files::parse(&contents, &self.config)?;
        let configs = make(&files, &self.config, &self.cluster, self.own)?;
        let defects = verify::defects(&files, &self.hosts, now);
        let old = self.current.read();
        if let Some(defect) = defects.iter().find(|defect| defect.blocks_reload(&old.defects)) {
            return Err(files::file_error("tls.certificate", &self.config.certificate, defect));
        }
        let overlaps = verify::trusts(&old.files, &files, now) && verify::trusts(&files, &old.files, now);
        drop(old);
        if !overlaps && !defects.contains(&Defect::Untrusted) {
            tracing::warn!(
                "the certificate and its CA changed in one step: nodes and clients that still have the old files \
                 cannot make new connections with this node"
            );
        }
        warn_of(&defects);
        *self.current.write() = Current { contents, files, defects, configs };
        Ok(())
    }
}

/// Logs the defects of files that are put to use, except missing names: not every listen address is dialed.
fn warn_of(defects: &[Defect]) {
    for defect in defects.iter().filter(|defect| !matches!(defect, Defect::MissingName(_))) {
        tracing::warn!(%defect, "other nodes and clients may refuse this node's certificate");
    }
}

fn make(files: &Files, config: &TlsConfig, cluster: &str, own: NodeId) -> Result<Configs, TlsError> {
    let unfit = |error: &dyn std::fmt::Display| TlsError::Unfit(error.to_string());
    let known = names::nodes_in(&files.chain[0], cluster);
    if !known.contains(&own) {
        let needed = node_name(own, cluster);
        let named = names::all_in(&files.chain[0]).join(", ");
        return Err(TlsError::File {
            key: "tls.certificate",
            path: config.certificate.display().to_string(),
            why: format!(
                "the certificate is not this node's: the DNS name {needed} is needed, but it names [{named}]"
            ),
        });
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::clone(&files.roots), Arc::clone(&provider))
            .build()
            .map_err(|error| unfit(&error))?;
    let server = || {
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
        builder.with_protocol_versions(VERSIONS).map_err(|error| unfit(&error))
    };
    let for_clients = match config.client_certificates {
        ClientCertificates::None => server()?.with_no_client_auth(),
        ClientCertificates::Required => server()?.with_client_cert_verifier(Arc::clone(&verifier)),
    };
    // A region that presents no certificate may authenticate with a token.
    let optional_verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::clone(&files.roots), Arc::clone(&provider))
            .allow_unauthenticated()
            .build()
            .map_err(|error| unfit(&error))?;
    let for_regions = server()?.with_client_cert_verifier(optional_verifier);
    let only_nodes = Arc::new(nodes::OnlyNodes { chain: verifier, cluster: cluster.to_string() });
    let for_nodes = server()?.with_client_cert_verifier(only_nodes);
    let with_certificate = |builder: rustls::ConfigBuilder<ServerConfig, rustls::server::WantsServerCert>| {
        let made = builder.with_single_cert(files.chain.clone(), files.key.clone_key());
        let mut made = made.map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => unfit(&"the key in tls.key does not match tls.certificate"),
            other => unfit(&other),
        })?;
        made.alpn_protocols = vec![b"h2".to_vec()];
        Ok::<_, TlsError>(Arc::new(made))
    };
    let (for_clients, for_nodes, for_regions) =
        (with_certificate(for_clients)?, with_certificate(for_nodes)?, with_certificate(for_regions)?);
    let dialing = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(VERSIONS)
        .map_err(|error| unfit(&error))?
        .with_root_certificates(Arc::clone(&files.roots))
        .with_client_auth_cert(files.chain.clone(), files.key.clone_key());
    let mut dialing = dialing.map_err(|error| unfit(&error))?;
    dialing.alpn_protocols = vec![b"h2".to_vec()];
    // Every connection verifies the certificates again.
    dialing.resumption = Resumption::disabled();
    Ok(Configs { for_clients, for_nodes, for_regions, dialing: Arc::new(dialing) })
}
