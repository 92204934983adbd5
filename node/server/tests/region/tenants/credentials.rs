//! A CA, a JWT issuer and a bootstrap token for one test, with their files in a temporary directory.

use std::path::PathBuf;

use meridian_config::{AuthConfig, JwtConfig, TlsConfig};
use meridian_model::access::token_from;
use meridian_sdk::{ClientCertificate, ClientTls};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SigningKey,
};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(super) const ISSUER: &str = "https://login.example";
pub(super) const AUDIENCE: &str = "meridian";

pub(super) struct Credentials {
    directory: TempDir,
    ca: Issuer<'static, KeyPair>,
    ca_pem: String,
    /// The key of the trusted JWT issuer.
    pub(super) jwt_key: KeyPair,
    pub(super) bootstrap_token: String,
}

impl Credentials {
    pub(super) fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "test CA");
        let key = KeyPair::generate().expect("a key");
        let ca_pem = params.self_signed(&key).expect("a CA").pem();
        Self {
            directory: tempfile::tempdir().expect("a directory"),
            ca: Issuer::new(params, key),
            ca_pem,
            jwt_key: jwt_key(),
            bootstrap_token: token_from([7; 32]),
        }
    }

    /// Each node has its own files, so that none is rewritten while a node reads it.
    fn write(&self, node: u64, name: &str, text: &str) -> PathBuf {
        let path = self.directory.path().join(format!("{node}-{name}"));
        std::fs::write(&path, text).expect("the file is written");
        path
    }

    /// A certificate with these names, and its key, in PEM.
    fn sign(&self, names: &[&str]) -> (String, String) {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).expect("valid names");
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().expect("a key");
        (params.signed_by(&key, &self.ca).expect("a certificate").pem(), key.serialize_pem())
    }

    /// The `[tls]` section of a node with these names. Clients may present a certificate.
    pub(super) fn tls(&self, node: u64, names: &[&str]) -> TlsConfig {
        let (certificate, key) = self.sign(names);
        let section = json!({
            "certificate": self.write(node, "node.pem", &certificate),
            "key": self.write(node, "node.key", &key),
            "ca": self.write(node, "ca.pem", &self.ca_pem),
            "client_certificates": "optional",
        });
        serde_json::from_value(section).expect("a [tls] section")
    }

    /// The `[auth]` section of a node.
    pub(super) fn auth(&self, node: u64) -> AuthConfig {
        let key_files = vec![self.write(node, "issuer.pem", &self.jwt_key.public_key_pem())];
        AuthConfig {
            bootstrap_token_file: Some(self.write(node, "bootstrap", &self.bootstrap_token)),
            jwt: Some(JwtConfig { key_files, ..JwtConfig::new(ISSUER, AUDIENCE) }),
            ..AuthConfig::default()
        }
    }

    /// The TLS settings of a client with a certificate for `names`, or without one if there are none.
    pub(super) fn client(&self, names: &[&str]) -> ClientTls {
        let signed = (!names.is_empty()).then(|| self.sign(names));
        let certificate = signed
            .as_ref()
            .map(|(chain, key)| ClientCertificate { chain: chain.as_bytes(), key: key.as_bytes() });
        ClientTls::from_pem(self.ca_pem.as_bytes(), certificate).expect("valid PEM")
    }
}

/// A new key for EdDSA.
pub(super) fn jwt_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("a key")
}

/// A JWT that is signed with EdDSA, whatever `algorithm` its header names.
pub(super) fn jwt(algorithm: &str, claims: &Value, key: &KeyPair) -> String {
    let header = json!({ "alg": algorithm, "typ": "JWT" });
    let signed = [&header, claims].map(|part| base64url(part.to_string().as_bytes())).join(".");
    format!("{signed}.{}", base64url(&key.sign(signed.as_bytes()).expect("a signature")))
}

fn base64url(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let mut text = String::new();
    for chunk in bytes.chunks(3) {
        let bits: usize = chunk.iter().zip([16, 8, 0]).map(|(byte, shift)| usize::from(*byte) << shift).sum();
        let shifts = [18, 12, 6, 0].into_iter().take(chunk.len() + 1);
        text.extend(shifts.map(|shift| char::from(DIGITS[(bits >> shift) & 63])));
    }
    text
}
