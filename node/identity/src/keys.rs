//! Parses public keys from PEM and from a JWKS. Each key is bound to exactly one algorithm.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey};
use meridian_model::limits::KEYS_DOCUMENT_MAX;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{SubjectPublicKeyInfoDer, alg_id};
use serde::Deserialize;
use serde_json::Value;

/// The DER tags in a public key.
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const SEQUENCE: u8 = 0x30;
/// The first byte of an uncompressed elliptic curve point.
const UNCOMPRESSED: u8 = 0x04;

/// A key that verifies JWTs.
#[derive(Clone)]
pub(crate) struct PublicKey {
    /// The `kid`. A key from PEM has none.
    pub(crate) id: Option<String>,
    pub(crate) algorithm: Algorithm,
    pub(crate) key: DecodingKey,
}

impl PublicKey {
    /// Takes big-endian numbers. The modulus must have 2,048 to 8,192 bits.
    fn rsa(modulus: &[u8], exponent: &[u8]) -> Option<Self> {
        let (modulus, exponent) = (without_leading_zeros(modulus), without_leading_zeros(exponent));
        let fits = (256..=1_024).contains(&modulus.len()) && (1..=5).contains(&exponent.len());
        let key = DecodingKey::from_rsa_raw_components(modulus, exponent);
        fits.then_some(Self { id: None, algorithm: Algorithm::RS256, key })
    }

    fn p256(point: &[u8]) -> Option<Self> {
        let fits = point.len() == 65 && point[0] == UNCOMPRESSED;
        fits.then(|| Self { id: None, algorithm: Algorithm::ES256, key: DecodingKey::from_ec_der(point) })
    }

    fn ed25519(point: &[u8]) -> Option<Self> {
        let fits = point.len() == 32;
        fits.then(|| Self { id: None, algorithm: Algorithm::EdDSA, key: DecodingKey::from_ed_der(point) })
    }
}

fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

/// The supported algorithm with this name in a JWT or JWK.
pub(crate) fn algorithm_named(name: &str) -> Option<Algorithm> {
    match name {
        "RS256" => Some(Algorithm::RS256),
        "ES256" => Some(Algorithm::ES256),
        "EdDSA" => Some(Algorithm::EdDSA),
        _ => None,
    }
}

/// Parses a file, which is a JWKS or PEM. Errors never quote it, since it may be a private key by mistake.
pub(crate) fn parse(document: &[u8]) -> Result<Vec<PublicKey>, String> {
    match document.trim_ascii_start().starts_with(b"{") {
        true => parse_jwks(document),
        false => parse_pem(document),
    }
}

fn bounded(keys: Vec<PublicKey>) -> Result<Vec<PublicKey>, String> {
    match keys.len() > KEYS_DOCUMENT_MAX {
        true => Err(format!("there are more than {KEYS_DOCUMENT_MAX} keys")),
        false => Ok(keys),
    }
}

fn parse_pem(document: &[u8]) -> Result<Vec<PublicKey>, String> {
    let mut keys = Vec::new();
    for (number, der) in (1_u32..).zip(SubjectPublicKeyInfoDer::pem_slice_iter(document)) {
        let der = der.map_err(|_| "the file is truncated or not in PEM format".to_string())?;
        keys.push(from_der(der.as_ref()).ok_or_else(|| {
            format!("key {number} is not an RSA key of 2,048 to 8,192 bits, a P-256 key or an Ed25519 key")
        })?);
    }
    match keys.is_empty() {
        true => Err("the file is neither a JWKS nor PEM with a `PUBLIC KEY` section".into()),
        false => bounded(keys),
    }
}

/// Splits a DER element with this tag from the start of `input`, and returns its contents and the rest.
fn element(input: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (found, input) = input.split_first()?;
    let (length, rest) = match input {
        [length @ 0..=0x7f, rest @ ..] | [0x81, length, rest @ ..] => (usize::from(*length), rest),
        [0x82, high, low, rest @ ..] => (usize::from(u16::from_be_bytes([*high, *low])), rest),
        _ => return None,
    };
    rest.split_at_checked(length).filter(|_| *found == tag)
}

/// Parses an X.509 `SubjectPublicKeyInfo`.
fn from_der(der: &[u8]) -> Option<PublicKey> {
    let (info, _) = element(der, SEQUENCE)?;
    let (algorithm, rest) = element(info, SEQUENCE)?;
    // A bit string begins with its number of unused bits.
    let key = element(rest, BIT_STRING)?.0.strip_prefix(&[0_u8])?;
    if algorithm == &*alg_id::RSA_ENCRYPTION {
        let (modulus, rest) = element(element(key, SEQUENCE)?.0, INTEGER)?;
        PublicKey::rsa(modulus, element(rest, INTEGER)?.0)
    } else if algorithm == &*alg_id::ECDSA_P256 {
        PublicKey::p256(key)
    } else if algorithm == &*alg_id::ED25519 {
        PublicKey::ed25519(key)
    } else {
        None
    }
}

#[derive(Deserialize)]
struct Jwks {
    keys: Vec<Value>,
}

/// The members of a JSON Web Key (RFC 7517) that matter for verifying.
#[derive(Deserialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    key_ops: Option<Vec<String>>,
    alg: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

/// Parses a JWKS. Keys for encryption or for other algorithms are skipped, so the result may be empty.
pub(crate) fn parse_jwks(document: &[u8]) -> Result<Vec<PublicKey>, String> {
    let set: Jwks = serde_json::from_slice(document).map_err(|error| {
        format!("not a JWKS (a JSON object with a `keys` array): error in line {}", error.line())
    })?;
    bounded(set.keys.into_iter().filter_map(|key| from_jwk(serde_json::from_value(key).ok()?)).collect())
}

fn from_jwk(jwk: Jwk) -> Option<PublicKey> {
    let bytes = |member: Option<String>| URL_SAFE_NO_PAD.decode(member?.trim_end_matches('=')).ok();
    let key = match (jwk.kty.as_str(), jwk.crv.as_deref()) {
        ("RSA", _) => PublicKey::rsa(&bytes(jwk.n)?, &bytes(jwk.e)?)?,
        ("EC", Some("P-256")) => {
            PublicKey::p256(&[vec![UNCOMPRESSED], bytes(jwk.x)?, bytes(jwk.y)?].concat())?
        }
        ("OKP", Some("Ed25519")) => PublicKey::ed25519(&bytes(jwk.x)?)?,
        _ => return None,
    };
    let verifies = jwk.usage.is_none_or(|usage| usage == "sig")
        && jwk.key_ops.is_none_or(|operations| operations.iter().any(|operation| operation == "verify"))
        && jwk.alg.is_none_or(|name| algorithm_named(&name) == Some(key.algorithm));
    verifies.then_some(PublicKey { id: jwk.kid, ..key })
}
