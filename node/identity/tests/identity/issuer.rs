//! An issuer of JWTs, which signs whatever it is given.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use meridian_config::{AuthConfig, JwtConfig};
use meridian_identity::CredentialError;
use meridian_model::UnixMs;
use meridian_model::access::Principal;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RSA_PKCS1_SHA256, RsaKeyPair,
    RsaPublicKeyComponents,
};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};

/// The private key of [`Key::rsa`], in PEM. Neither ring nor rcgen can generate one.
pub(crate) const RSA_PRIVATE_KEY: &str = include_str!("../fixtures/rsa-2048.key");
/// The time of the tests, in seconds. It is long past, so a check against the system's clock would fail.
pub(crate) const NOW_S: u64 = 1_000_000;
pub(crate) const NOW: UnixMs = UnixMs(NOW_S * 1_000);

pub(crate) fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// The section that accepts [`claims`], without keys.
pub(crate) fn config() -> JwtConfig {
    JwtConfig::new("https://login.example", "meridian")
}

pub(crate) fn auth(jwt: JwtConfig) -> AuthConfig {
    AuthConfig { jwt: Some(jwt), ..AuthConfig::default() }
}

/// Valid claims for [`alice`], for an hour from [`NOW`].
pub(crate) fn claims() -> Value {
    json!({ "iss": "https://login.example", "aud": "meridian", "sub": "alice", "exp": NOW_S + 3_600 })
}

/// The outcome of verifying a valid token.
pub(crate) fn alice() -> Result<Principal, CredentialError> {
    Ok(Principal::Jwt("alice".into()))
}

pub(crate) fn jwks(keys: &[&Key]) -> String {
    let keys: Vec<&Value> = keys.iter().map(|key| &key.jwk).collect();
    json!({ "keys": keys }).to_string()
}

type Sign = Box<dyn Fn(&[u8]) -> Vec<u8>>;

/// A signing key, with its public key in both formats.
pub(crate) struct Key {
    pub(crate) algorithm: &'static str,
    pub(crate) pem: String,
    pub(crate) jwk: Value,
    sign: Sign,
}

impl Key {
    /// Always the same key.
    pub(crate) fn rsa(id: &str) -> Self {
        let der = PrivatePkcs8KeyDer::from_pem_slice(RSA_PRIVATE_KEY.as_bytes()).expect("PEM");
        let pair = RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()).expect("an RSA key");
        let public = RsaPublicKeyComponents::<Vec<u8>>::from(pair.public());
        let jwk =
            json!({ "kty": "RSA", "kid": id, "use": "sig", "n": encode(&public.n), "e": encode(&public.e) });
        let sign = move |message: &[u8]| {
            let mut signature = vec![0; pair.public().modulus_len()];
            pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), message, &mut signature).expect("signed");
            signature
        };
        let pem = include_str!("../fixtures/rsa-2048.pem").to_string();
        Self { algorithm: "RS256", pem, jwk, sign: Box::new(sign) }
    }

    pub(crate) fn p256(id: &str) -> Self {
        let generated = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let (der, random) = (generated.serialize_der(), SystemRandom::new());
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &der, &random).expect("a key");
        let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
        let jwk = json!({ "kty": "EC", "kid": id, "crv": "P-256", "x": encode(x), "y": encode(y) });
        let sign = move |message: &[u8]| pair.sign(&random, message).expect("signed").as_ref().to_vec();
        Self { algorithm: "ES256", pem: generated.public_key_pem(), jwk, sign: Box::new(sign) }
    }

    pub(crate) fn ed25519(id: &str) -> Self {
        let generated = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).expect("a key");
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&generated.serialize_der()).expect("a key");
        let jwk = json!({ "kty": "OKP", "kid": id, "crv": "Ed25519", "x": encode(pair.public_key()) });
        let sign = move |message: &[u8]| pair.sign(message).as_ref().to_vec();
        Self { algorithm: "EdDSA", pem: generated.public_key_pem(), jwk, sign: Box::new(sign) }
    }

    /// One key of each algorithm.
    pub(crate) fn all() -> [Self; 3] {
        [Self::rsa("rsa"), Self::p256("p256"), Self::ed25519("ed25519")]
    }

    pub(crate) fn sign(&self, header: &Value, claims: &Value) -> String {
        let message = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
        format!("{message}.{}", encode((self.sign)(message.as_bytes())))
    }

    /// A token with this key's algorithm and id.
    pub(crate) fn token_with(&self, claims: &Value) -> String {
        self.sign(&json!({ "typ": "JWT", "alg": self.algorithm, "kid": self.jwk["kid"] }), claims)
    }

    /// A valid token.
    pub(crate) fn token(&self) -> String {
        self.token_with(&claims())
    }
}
