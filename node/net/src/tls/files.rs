//! Reads and parses the certificate, key and CA files.

use std::path::Path;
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
}

impl Contents {
    /// Blocks on the disk.
    pub(super) fn read(config: &TlsConfig) -> Self {
        let read = |path: &Path| std::fs::read(path).map_err(|error| error.to_string());
        Self { certificate: read(&config.certificate), key: read(&config.key), ca: read(&config.ca) }
    }
}

pub(super) struct Files {
    /// The certificate chain, starting with the node's certificate. Never empty.
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    /// The certificates of `tls.ca`, in the order of `roots`.
    pub(super) cas: Vec<CertificateDer<'static>>,
    pub(super) roots: Arc<RootCertStore>,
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

impl Files {
    pub(super) fn parse(contents: &Contents, config: &TlsConfig) -> Result<Self, TlsError> {
        let chain = certificates(&contents.certificate)
            .map_err(|why| file_error("tls.certificate", &config.certificate, why))?;
        let pem = contents.key.as_ref().map_err(|why| file_error("tls.key", &config.key, why))?;
        let key = PrivateKeyDer::from_pem_slice(pem)
            .map_err(|error| file_error("tls.key", &config.key, format!("no private key: {error}")))?;
        let cas = certificates(&contents.ca).map_err(|why| file_error("tls.ca", &config.ca, why))?;
        let mut roots = RootCertStore::empty();
        for ca in &cas {
            roots.add(ca.clone()).map_err(|error| file_error("tls.ca", &config.ca, error))?;
        }
        Ok(Self { chain, key, cas, roots: Arc::new(roots) })
    }
}
