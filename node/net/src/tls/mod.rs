//! A node's TLS configuration, reloaded when its certificate, key or a CA file changes.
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
use rustls::crypto::CryptoProvider;
use rustls::pki_types::UnixTime;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};

use files::{Contents, Files};
use verify::Defect;

pub(crate) use clients::ForClients;
pub use names::{advertised_hosts, is_node_name, node_name};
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
    /// Whether the node has `[auth]`. Clients are then not trusted, so only a node's certificate can name a region.
    authenticates: bool,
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
    for_operators: Arc<ServerConfig>,
    for_nodes: Arc<ServerConfig>,
    for_regions: Arc<ServerConfig>,
    dialing: Arc<ClientConfig>,
    dialing_regions: Arc<ClientConfig>,
}

impl Tls {
    /// Reads the files, which blocks. Fails if they are inconsistent or the certificate does not name this node. Other
    /// defects are only logged, because there is no older certificate to fall back on. `authenticates` says whether the
    /// node has an `[auth]` section.
    pub fn load(
        config: &TlsConfig,
        cluster: &str,
        own: NodeId,
        hosts: Vec<String>,
        authenticates: bool,
    ) -> Result<Arc<Self>, TlsError> {
        let contents = Contents::read(config);
        let files = Files::parse(&contents, config)?;
        let configs = make(&files, config, cluster, own)?;
        let defects = verify::defects(&files, &hosts, UnixTime::now());
        warn_of(&defects);
        let current = RwLock::new(Current { contents, files, defects, configs });
        let (config, cluster) = (config.clone(), cluster.to_string());
        Ok(Arc::new(Self { config, cluster, own, hosts, authenticates, current }))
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
    let of_clients = |roots: &Arc<RootCertStore>| verifier(roots, config.client_certificates);
    let chain = verifier(&files.roots, ClientCertificates::Required)?;
    let only_nodes = Arc::new(nodes::OnlyNodes { chain, cluster: cluster.to_string() });
    Ok(Configs {
        for_clients: accepting(files, of_clients(&files.client_roots)?)?,
        for_operators: accepting(files, of_clients(&files.admin_roots)?)?,
        for_nodes: accepting(files, only_nodes)?,
        // A region that presents no certificate may authenticate with a token.
        for_regions: accepting(files, verifier(&files.geo_roots, ClientCertificates::Optional)?)?,
        dialing: dialing(files, &files.roots)?,
        dialing_regions: dialing(files, &files.geo_roots)?,
    })
}

fn unfit(error: impl std::fmt::Display) -> TlsError {
    TlsError::Unfit(error.to_string())
}

fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Verifies the certificates of those who connect against `roots`.
fn verifier(
    roots: &Arc<RootCertStore>,
    certificates: ClientCertificates,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider());
    match certificates {
        ClientCertificates::None => Ok(WebPkiClientVerifier::no_client_auth()),
        ClientCertificates::Optional => builder.allow_unauthenticated().build().map_err(unfit),
        ClientCertificates::Required => builder.build().map_err(unfit),
    }
}

/// The configuration of one listener. Each has its own session cache, so no session resumes under other trust roots.
fn accepting(files: &Files, verifier: Arc<dyn ClientCertVerifier>) -> Result<Arc<ServerConfig>, TlsError> {
    let made = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(VERSIONS)
        .map_err(unfit)?
        .with_client_cert_verifier(verifier)
        .with_single_cert(files.chain.clone(), files.key.clone_key());
    let mut made = made.map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => unfit("the key in tls.key does not match tls.certificate"),
        other => unfit(other),
    })?;
    made.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(made))
}

/// The configuration for connecting to peers whose certificates chain to `roots`.
fn dialing(files: &Files, roots: &Arc<RootCertStore>) -> Result<Arc<ClientConfig>, TlsError> {
    let mut made = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(VERSIONS)
        .map_err(unfit)?
        .with_root_certificates(Arc::clone(roots))
        .with_client_auth_cert(files.chain.clone(), files.key.clone_key())
        .map_err(unfit)?;
    made.alpn_protocols = vec![b"h2".to_vec()];
    // Every connection verifies the certificates again.
    made.resumption = Resumption::disabled();
    Ok(Arc::new(made))
}
