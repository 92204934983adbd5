//! A test CA that issues valid and invalid certificates.

use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};

/// A CA that signs any request.
pub(crate) struct TestCa {
    pub(crate) ca: PathBuf,
    folder: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

/// The paths of a certificate and its key.
#[derive(Clone)]
pub(crate) struct CertificateFiles {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

impl TestCa {
    /// Creates a CA whose files are in the subdirectory `name` of `folder`.
    pub(crate) fn new(folder: &Path, name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let pair = KeyPair::generate().expect("a key");
        let signed = params.self_signed(&pair).expect("signed");
        let folder = folder.join(name);
        std::fs::create_dir_all(&folder).expect("a folder");
        let ca = folder.join("ca.pem");
        std::fs::write(&ca, signed.pem()).expect("written");
        Self { ca, folder, issuer: Issuer::new(params, pair) }
    }

    /// The paths for the certificate called `name`.
    pub(crate) fn files(&self, name: &str) -> CertificateFiles {
        CertificateFiles {
            certificate: self.folder.join(format!("{name}.pem")),
            key: self.folder.join(format!("{name}.key")),
        }
    }

    /// Issues a certificate for `names`, optionally one that has already expired.
    pub(crate) fn sign(&self, name: &str, names: &[&str], expired: bool) -> CertificateFiles {
        let names: Vec<String> = names.iter().map(|name| name.to_string()).collect();
        let mut params = CertificateParams::new(names).expect("names");
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = date_time_ymd(2020, 1, 1);
        params.not_after = date_time_ymd(if expired { 2021 } else { 2090 }, 1, 1);
        let pair = KeyPair::generate().expect("a key");
        let signed = params.signed_by(&pair, &self.issuer).expect("signed");
        let files = self.files(name);
        std::fs::write(&files.key, pair.serialize_pem()).expect("written");
        std::fs::write(&files.certificate, signed.pem()).expect("written");
        files
    }

    /// A certificate for a node on this machine.
    pub(crate) fn node(&self, id: u64, cluster: &str) -> CertificateFiles {
        let name = format!("node-{id}.{cluster}.meridian");
        self.sign(&format!("{cluster}-{id}"), &["127.0.0.1", "localhost", &name], false)
    }
}

impl CertificateFiles {
    /// The `[tls]` section of a node that presents this certificate.
    pub(crate) fn section(&self, ca: &Path) -> String {
        let Self { certificate, key } = self;
        format!("[tls]\ncertificate = {certificate:?}\nkey = {key:?}\nca = {ca:?}\n")
    }
}
