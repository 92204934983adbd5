//! The `[tls]` section, which names the node's certificate, its key and the trusted CAs.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{ConfigError, ListenConfig};

/// The `[tls]` section. Without it, every listener uses plaintext.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    /// Path of a PEM file with the node's certificate, followed by any intermediates. The certificate must name every
    /// host or address that clients connect to, and `node-{id}.{cluster.name}.meridian`, which other nodes verify.
    pub certificate: PathBuf,
    /// Path of a PEM file with the private key of `tls.certificate`.
    pub key: PathBuf,
    /// Path of a PEM file with the CAs that are trusted to sign the certificates of this cluster's nodes. They are also
    /// trusted for clients, operators and other regions, unless those have their own file.
    pub ca: PathBuf,
    /// Path of a PEM file with the CAs that are trusted on the client listener, in place of `tls.ca`.
    #[serde(default)]
    pub client_ca: Option<PathBuf>,
    /// Path of a PEM file with the CAs that are trusted on the admin listener, in place of `tls.ca`. Requires
    /// `listen.admin`.
    #[serde(default)]
    pub admin_ca: Option<PathBuf>,
    /// Path of a PEM file with the CAs that are trusted for the nodes of other regions, on incoming and outgoing links,
    /// in place of `tls.ca`.
    #[serde(default)]
    pub geo_ca: Option<PathBuf>,
    /// Whether the client and admin listeners ask for a certificate from a trusted CA: `none`, `optional` or
    /// `required`. Nodes always must present one.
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
    /// Clients may present a certificate, which must then be signed by a trusted CA.
    Optional,
    /// Clients must present a certificate signed by a trusted CA.
    Required,
}

impl TlsConfig {
    /// Rejects a trust root that nothing would be verified against, since it suggests a protection that is absent.
    pub(super) fn check_trust_roots(&self, listen: &ListenConfig) -> Result<(), ConfigError> {
        let wrong = |field, why: &str| Err(ConfigError::Value { field, why: why.into() });
        if self.admin_ca.is_some() && listen.admin.is_none() {
            return wrong(
                "tls.admin_ca",
                "requires `listen.admin`; without it the client listener serves operators",
            );
        }
        for (field, path) in [("tls.client_ca", &self.client_ca), ("tls.admin_ca", &self.admin_ca)] {
            if path.is_some() && self.client_certificates == ClientCertificates::None {
                return wrong(field, "requires `tls.client_certificates` to be `optional` or `required`");
            }
        }
        Ok(())
    }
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
