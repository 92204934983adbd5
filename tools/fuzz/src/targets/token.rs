//! Fuzzes the `authorization` header, JWTs and the documents that hold public keys.
//!
//! No token is accepted unless the trusted key signed it, and a signed token only if its claims are valid.

use std::sync::{Arc, LazyLock};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use meridian_config::JwtConfig;
use meridian_identity::{Bearer, Identities, parse_authorization};
use meridian_model::UnixMs;
use meridian_model::access::{Principal, TokenDigest, token_from};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

use super::{Verdict, room};
use crate::memory;

/// The first byte of an input whose rest is an `authorization` header.
const HEADER: u8 = 0;
/// Likewise for a JWT's header and claims in JSON, separated by a newline, which the target signs.
const SIGNED: u8 = 1;
/// Likewise for a key file.
const KEYS: u8 = 2;

const NOW_S: u64 = 1_000;
const VALID_HEADER: &str = r#"{"alg":"EdDSA","kid":"k"}"#;
const VALID_CLAIMS: &str = r#"{"iss":"i","aud":["a"],"sub":"alice","nbf":900,"exp":2000}"#;
/// The DER that precedes an Ed25519 key in a `PUBLIC KEY` section.
const ED25519_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

static KEY: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("a key"));
static VALID_TOKEN: LazyLock<String> =
    LazyLock::new(|| sign(VALID_HEADER.as_bytes(), VALID_CLAIMS.as_bytes()));

fn jwks() -> String {
    let x = URL_SAFE_NO_PAD.encode(KEY.public_key());
    json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "k", "x": x }] }).to_string()
}

fn trusting(document: &[u8]) -> Option<Arc<Identities>> {
    Identities::with_keys(&JwtConfig::new("i", "a"), document).ok()
}

fn sign(header: &[u8], claims: &[u8]) -> String {
    let message = format!("{}.{}", URL_SAFE_NO_PAD.encode(header), URL_SAFE_NO_PAD.encode(claims));
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(KEY.sign(message.as_bytes())))
}

/// Verifies a token with new `Identities`, so that no input depends on an earlier one.
fn verify(document: &[u8], token: &str) -> Option<Principal> {
    let identities = trusting(document)?;
    let first = identities.verify_jwt(token, UnixMs(NOW_S * 1_000));
    assert_eq!(identities.verify_jwt(token, UnixMs(NOW_S * 1_000)), first, "the cache changed the outcome");
    first.ok()
}

pub(super) fn check(input: &[u8]) -> Verdict {
    let accepted = memory::within(room(input, 1024), || match input.split_first() {
        Some((&HEADER, header)) => check_header(header),
        Some((&SIGNED, parts)) => check_signed(parts),
        Some((&KEYS, document)) => verify(document, &VALID_TOKEN).is_some(),
        _ => false,
    });
    if accepted { Verdict::Understood } else { Verdict::Refused }
}

fn check_header(header: &[u8]) -> bool {
    match parse_authorization(header) {
        Ok(Bearer::ApiToken(digest)) => {
            let text = std::str::from_utf8(header).expect("an accepted header is text");
            assert_eq!(text.split_whitespace().nth(1).map(TokenDigest::of), Some(digest));
            true
        }
        Ok(Bearer::Jwt(token)) => {
            let accepted = verify(jwks().as_bytes(), token).is_some();
            assert_eq!(accepted, token == VALID_TOKEN.as_str(), "only the seed has a valid signature");
            accepted
        }
        Err(_) => false,
    }
}

fn check_signed(parts: &[u8]) -> bool {
    let Some(newline) = parts.iter().position(|byte| *byte == b'\n') else { return false };
    let (header, claims) = (&parts[..newline], &parts[newline + 1..]);
    let Some(principal) = verify(jwks().as_bytes(), &sign(header, claims)) else { return false };
    let claims: Value = serde_json::from_slice(claims).expect("accepted claims are JSON");
    assert_eq!(claims["iss"], "i");
    let audiences = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
    assert!(audiences.iter().any(|audience| audience.as_str() == Some("a")));
    assert!(claims["exp"].as_f64().is_some_and(|exp| exp > NOW_S as f64));
    assert_eq!(claims["sub"].as_str().map(|subject| Principal::Jwt(subject.into())), Some(principal.clone()));
    assert_eq!(principal.check(), Ok(()));
    true
}

/// An API token, a JWT in both forms, and its key as a JWKS and as PEM.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let der = STANDARD.encode([&ED25519_PREFIX[..], KEY.public_key().as_ref()].concat());
    let seeds = [
        (HEADER, format!("Bearer {}", token_from([9; 32]))),
        (HEADER, format!("Bearer {}", *VALID_TOKEN)),
        (SIGNED, format!("{VALID_HEADER}\n{VALID_CLAIMS}")),
        (KEYS, jwks()),
        (KEYS, format!("-----BEGIN PUBLIC KEY-----\n{der}\n-----END PUBLIC KEY-----\n")),
    ];
    seeds.into_iter().map(|(kind, text)| [&[kind][..], text.as_bytes()].concat()).collect()
}
