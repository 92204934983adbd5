//! Which JWTs are accepted, and why the others are not.

use std::sync::Arc;

use meridian_config::{AuthConfig, JwtConfig};
use meridian_identity::{CredentialError, Identities};
use meridian_model::UnixMs;
use meridian_model::access::Principal;
use meridian_model::limits::{BEARER_TOKEN_BYTES_MAX, SUBJECT_BYTES_MAX};
use ring::hmac;
use serde_json::{Value, json};

use crate::issuer::{Key, NOW, NOW_S, alice, claims, config, encode, jwks};

fn trusting(document: &str) -> Arc<Identities> {
    Identities::with_keys(&config(), document.as_bytes()).expect("valid keys")
}

/// The valid claims with one changed, or removed if `value` is null.
fn claims_with(claim: &str, value: Value) -> Value {
    let mut changed = claims();
    let members = changed.as_object_mut().expect("an object");
    match value {
        Value::Null => members.remove(claim),
        value => members.insert(claim.into(), value),
    };
    changed
}

#[test]
fn each_algorithm_verifies_with_keys_from_pem_and_jwks() {
    let keys = Key::all();
    let pem: String = keys.iter().map(|key| key.pem.as_str()).collect();
    for document in [pem, jwks(&keys.each_ref())] {
        let identities = trusting(&document);
        for key in &keys {
            let without_id = key.sign(&json!({ "alg": key.algorithm }), &claims());
            assert_eq!(identities.verify_jwt(&key.token(), NOW), alice(), "{}", key.algorithm);
            assert_eq!(identities.verify_jwt(&without_id, NOW), alice(), "{}", key.algorithm);
        }
    }
}

#[test]
fn cached_token_is_valid_only_between_nbf_and_exp() {
    let key = Key::ed25519("one");
    let identities = trusting(&key.pem);
    let token = key.token_with(&claims_with("nbf", json!(NOW_S + 600)));
    let after = |ms: u64| identities.verify_jwt(&token, UnixMs(NOW.0 + ms));
    assert_eq!(after(539_999), Err(CredentialError::NotYetValid));
    assert_eq!(after(540_000), alice(), "the issuer's clock may be a minute ahead");
    assert_eq!(after(3_599_999), alice());
    assert_eq!(after(3_600_000), Err(CredentialError::Expired));
}

#[test]
fn invalid_claims_are_rejected() {
    let key = Key::ed25519("one");
    let identities = trusting(&key.pem);
    for (claim, value, error) in [
        ("exp", json!(NOW_S - 1), CredentialError::Expired),
        ("exp", json!(-1.5), CredentialError::Expired),
        ("exp", Value::Null, CredentialError::InvalidTime("exp")),
        ("exp", json!("never"), CredentialError::InvalidTime("exp")),
        ("nbf", json!("soon"), CredentialError::InvalidTime("nbf")),
        ("nbf", json!(1e300), CredentialError::NotYetValid),
        ("iss", json!("https://login.example/"), CredentialError::WrongIssuer),
        ("iss", Value::Null, CredentialError::WrongIssuer),
        ("aud", json!("other"), CredentialError::WrongAudience),
        ("aud", json!(["other"]), CredentialError::WrongAudience),
        ("aud", json!([]), CredentialError::WrongAudience),
        ("aud", Value::Null, CredentialError::WrongAudience),
        ("sub", Value::Null, CredentialError::InvalidSubject),
        ("sub", json!("two\nlines"), CredentialError::InvalidSubject),
        ("sub", json!("x".repeat(SUBJECT_BYTES_MAX + 1)), CredentialError::InvalidSubject),
        ("padding", json!("x".repeat(BEARER_TOKEN_BYTES_MAX)), CredentialError::TooLong),
    ] {
        let claims = claims_with(claim, value);
        assert_eq!(identities.verify_jwt(&key.token_with(&claims), NOW), Err(error), "{claims}");
        assert!(!error.is_retryable());
    }
    let several = claims_with("aud", json!(["other", "meridian"]));
    assert_eq!(identities.verify_jwt(&key.token_with(&several), NOW), alice());
}

#[test]
fn subject_comes_from_the_configured_claim() {
    let key = Key::p256("one");
    let by_email = JwtConfig { subject_claim: "email".into(), ..config() };
    let identities = Identities::with_keys(&by_email, key.pem.as_bytes()).expect("valid keys");
    let token = key.token_with(&claims_with("email", json!("alice@example.com")));
    assert_eq!(identities.verify_jwt(&token, NOW), Ok(Principal::Jwt("alice@example.com".into())));
    assert_eq!(identities.verify_jwt(&key.token(), NOW), Err(CredentialError::InvalidSubject));
}

#[test]
fn changed_claims_and_missing_signatures_are_rejected() {
    for key in Key::all() {
        let (identities, token) = (trusting(&jwks(&[&key])), key.token());
        assert_eq!(identities.verify_jwt(&token, NOW), alice());
        let parts: Vec<&str> = token.split('.').collect();
        let root = encode(claims_with("sub", json!("root")).to_string());
        for forged in [[parts[0], root.as_str(), parts[2]], [parts[0], parts[1], ""]] {
            let outcome = identities.verify_jwt(&forged.join("."), NOW);
            assert_eq!(outcome, Err(CredentialError::BadSignature), "{}", key.algorithm);
        }
    }
}

#[test]
fn untrusted_key_is_rejected_even_if_the_token_carries_it() {
    let (ours, theirs) = (Key::p256("one"), Key::p256("one"));
    let identities = trusting(&jwks(&[&ours]));
    let carrying = theirs.sign(&json!({ "alg": "ES256", "jwk": theirs.jwk }), &claims());
    assert_eq!(identities.verify_jwt(&theirs.token(), NOW), Err(CredentialError::BadSignature));
    assert_eq!(identities.verify_jwt(&carrying, NOW), Err(CredentialError::BadSignature));
    assert_eq!(identities.verify_jwt(&Key::p256("two").token(), NOW), Err(CredentialError::UnknownKey));
}

#[test]
fn unsigned_and_hmac_tokens_are_rejected() {
    let key = Key::rsa("one");
    let identities = trusting(&key.pem);
    let message =
        |alg: &str| format!("{}.{}", encode(json!({ "alg": alg }).to_string()), encode(claims().to_string()));
    let with_public_key = hmac::Key::new(hmac::HMAC_SHA256, key.pem.as_bytes());
    let tag = hmac::sign(&with_public_key, message("HS256").as_bytes());
    for token in [
        format!("{}.", message("none")),
        format!("{}.", message("None")),
        format!("{}.{}", message("HS256"), encode(tag)),
        key.sign(&json!({ "alg": "RS512" }), &claims()),
    ] {
        assert_eq!(identities.verify_jwt(&token, NOW), Err(CredentialError::UnsupportedAlgorithm), "{token}");
    }
}

#[test]
fn algorithm_must_match_the_key() {
    let keys = Key::all();
    let identities = trusting(&jwks(&keys.each_ref()));
    for signer in &keys {
        for other in keys.iter().filter(|other| other.algorithm != signer.algorithm) {
            for (algorithm, named) in [(signer.algorithm, other), (other.algorithm, signer)] {
                let token = signer.sign(&json!({ "alg": algorithm, "kid": named.jwk["kid"] }), &claims());
                assert_eq!(identities.verify_jwt(&token, NOW), Err(CredentialError::AlgorithmMismatch));
            }
        }
    }
}

#[test]
fn malformed_tokens_are_rejected() {
    let key = Key::ed25519("one");
    let (identities, valid) = (trusting(&key.pem), key.token());
    for token in [
        String::new(),
        "a.b.c".to_string(),
        format!("{valid}.more"),
        format!("{valid}="),
        key.sign(&json!({ "typ": "JWT" }), &claims()),
        key.sign(&json!({ "alg": "EdDSA", "crit": ["unknown"], "unknown": 1 }), &claims()),
        key.token_with(&json!("not an object")),
    ] {
        assert_eq!(identities.verify_jwt(&token, NOW), Err(CredentialError::Malformed), "{token}");
    }
}

#[test]
fn jwts_are_rejected_without_a_jwt_section() {
    let identities = Identities::load(&AuthConfig::default()).expect("loaded");
    assert_eq!(identities.verify_jwt(&Key::p256("one").token(), NOW), Err(CredentialError::JwtNotConfigured));
}
