//! The `[tls]` section, which names the node's certificate, its key and the trusted CAs.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::ConfigError;

/// The `[tls]` section. Without it, every listener uses plaintext.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// Path of a PEM file with the node's certificate, followed by any intermediates. The certificate must name every
    /// host or address that clients connect to, and `node-{id}.{cluster.name}.meridian`, which other nodes verify.
    pub certificate: PathBuf,
    /// Path of a PEM file with the private key of `tls.certificate`.
    pub key: PathBuf,
    /// Path of a PEM file with the CAs that are trusted to sign the certificates of nodes, clients and other regions.
    pub ca: PathBuf,
    /// Whether clients must present a certificate signed by a CA in `tls.ca`: `none` or `required`. Nodes always
    /// must.
    #[serde(default)]
    pub client_certificates: ClientCertificates,
}

/// Whether clients must authenticate with a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientCertificates {
    /// Clients need no certificate.
    #[default]
    None,
    /// Clients must present a certificate signed by a trusted CA.
    Required,
}

/// Checks that the cluster name is valid in a host name, because node certificates are verified against such a name.
pub(super) fn check(cluster: &str) -> Result<(), ConfigError> {
    let fit = cluster.len() <= 63
        && cluster
            .split('.')
            .all(|label| !label.is_empty() && !label.starts_with('-') && !label.ends_with('-'));
    match fit {
        true => Ok(()),
        false => Err(ConfigError::Value {
            field: "cluster.name",
            why: format!(
                "{cluster:?} is not valid in a host name, which `[tls]` requires (node-1.{cluster}.meridian)"
            ),
        }),
    }
}
