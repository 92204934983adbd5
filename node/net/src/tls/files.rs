//! Reads and parses the certificate, key and CA files.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use meridian_config::TlsConfig;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::TlsError;

/// The bytes of each file at one moment, or why it could not be read.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Contents {
    certificate: Result<Vec<u8>, String>,
    key: Result<Vec<u8>, String>,
    ca: Result<Vec<u8>, String>,
    /// The files of [`listener_cas`] that are configured.
    listener_cas: [Option<Result<Vec<u8>, String>>; 3],
}

/// The configuration key and file of the client, admin and geo listeners' own trust roots.
fn listener_cas(config: &TlsConfig) -> [(&'static str, &Option<PathBuf>); 3] {
    [("tls.client_ca", &config.client_ca), ("tls.admin_ca", &config.admin_ca), ("tls.geo_ca", &config.geo_ca)]
}

impl Contents {
    /// Blocks on the disk.
    pub(super) fn read(config: &TlsConfig) -> Self {
        let read = |path: &Path| std::fs::read(path).map_err(|error| error.to_string());
        Self {
            certificate: read(&config.certificate),
            key: read(&config.key),
            ca: read(&config.ca),
            listener_cas: listener_cas(config).map(|(_, path)| path.as_deref().map(read)),
        }
    }
}

pub(super) struct Files {
    /// The certificate chain, starting with the node's certificate. Never empty.
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    /// The certificates of `tls.ca`, in the order of `roots`.
    pub(super) cas: Vec<CertificateDer<'static>>,
    /// The roots for nodes of this cluster.
    pub(super) roots: Arc<RootCertStore>,
    /// The roots of the client listener, which are `roots` unless it has its own; likewise the next two.
    pub(super) client_roots: Arc<RootCertStore>,
    pub(super) admin_roots: Arc<RootCertStore>,
    pub(super) geo_roots: Arc<RootCertStore>,
}

pub(super) fn file_error(key: &'static str, path: &Path, why: impl ToString) -> TlsError {
    TlsError::File { key, path: path.display().to_string(), why: why.to_string() }
}

fn certificates(pem: &Result<Vec<u8>, String>) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_ref()?).collect();
    let found = found.map_err(|error| format!("the file is truncated or not in PEM format: {error}"))?;
    match found.is_empty() {
        true => Err("the file contains no certificate".into()),
        false => Ok(found),
    }
}

fn root_store(cas: &[CertificateDer<'static>]) -> Result<Arc<RootCertStore>, String> {
    let mut roots = RootCertStore::empty();
    for ca in cas {
        roots.add(ca.clone()).map_err(|error| error.to_string())?;
    }
    Ok(Arc::new(roots))
}

impl Files {
    pub(super) fn parse(contents: &Contents, config: &TlsConfig) -> Result<Self, TlsError> {
        let chain = certificates(&contents.certificate)
            .map_err(|why| file_error("tls.certificate", &config.certificate, why))?;
        let pem = contents.key.as_ref().map_err(|why| file_error("tls.key", &config.key, why))?;
        let key = PrivateKeyDer::from_pem_slice(pem)
            .map_err(|error| file_error("tls.key", &config.key, format!("no private key: {error}")))?;
        let cas = certificates(&contents.ca).map_err(|why| file_error("tls.ca", &config.ca, why))?;
        let roots = root_store(&cas).map_err(|why| file_error("tls.ca", &config.ca, why))?;
        let roots_of =
            |listener: usize| match (listener_cas(config)[listener], &contents.listener_cas[listener]) {
                ((field, Some(path)), Some(pem)) => certificates(pem)
                    .and_then(|cas| root_store(&cas))
                    .map_err(|why| file_error(field, path, why)),
                _ => Ok(Arc::clone(&roots)),
            };
        let (client_roots, admin_roots, geo_roots) = (roots_of(0)?, roots_of(1)?, roots_of(2)?);
        Ok(Self { chain, key, cas, roots, client_roots, admin_roots, geo_roots })
    }
}
