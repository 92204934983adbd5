//! Which key files are accepted, and how their changes take effect.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use meridian_config::JwtConfig;
use meridian_identity::{CredentialError, Identities, IdentityError};
use meridian_model::limits::{KEY_DOCUMENT_BYTES_MAX, KEYS_DOCUMENT_MAX};
use serde_json::json;

use crate::issuer::{Key, NOW, RSA_PRIVATE_KEY, alice, auth, config, encode, jwks};
use crate::until;

fn load(paths: &[&Path]) -> Result<Arc<Identities>, IdentityError> {
    let key_files = paths.iter().map(|path| path.to_path_buf()).collect();
    Identities::load(&auth(JwtConfig { key_files, ..config() }))
}

#[test]
fn invalid_key_file_stops_the_start_and_is_not_quoted() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("keys");
    assert!(matches!(load(&[&path]), Err(IdentityError::File { key: "auth.jwt.key_files", .. })));
    let key = Key::ed25519("one");
    let p384 = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).expect("a key");
    for (text, reason) in [
        (RSA_PRIVATE_KEY.to_string(), "`PUBLIC KEY` section"),
        (key.pem[..key.pem.len() / 2].to_string(), "truncated"),
        (p384.public_key_pem(), "key 1 is not"),
        (r#"{"keys": "MIIEsecret"}"#.to_string(), "not a JWKS"),
        (key.pem.repeat(KEYS_DOCUMENT_MAX + 1), "more than"),
        (" ".repeat(KEY_DOCUMENT_BYTES_MAX + 1), "larger than"),
    ] {
        std::fs::write(&path, text).expect("written");
        let Err(error) = load(&[&path]) else { panic!("{reason}: the file was accepted") };
        let error = error.to_string();
        assert!(error.contains(reason) && !error.contains("MIIE"), "{reason}: {error}");
    }
}

#[test]
fn jwks_keys_for_other_purposes_are_skipped() {
    let (usable, skipped) = (Key::ed25519("usable"), Key::rsa("skipped"));
    for (member, value) in [
        ("use", json!("enc")),
        ("key_ops", json!(["encrypt"])),
        ("alg", json!("PS256")),
        ("alg", json!("ES256")),
        ("kty", json!("oct")),
        ("n", json!(encode([0xff_u8; 128]))),
        ("e", json!(3)),
    ] {
        let mut changed = skipped.jwk.clone();
        changed[member] = value;
        let document = json!({ "keys": [changed, usable.jwk] }).to_string();
        let identities = Identities::with_keys(&config(), document.as_bytes()).expect("a JWKS");
        assert_eq!(identities.verify_jwt(&usable.token(), NOW), alice(), "{member}");
        assert_eq!(
            identities.verify_jwt(&skipped.token(), NOW),
            Err(CredentialError::UnknownKey),
            "{member}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn key_file_rotates_and_survives_an_invalid_version() {
    let directory = tempfile::tempdir().expect("a directory");
    let [first, second] = ["first", "second"].map(|name| directory.path().join(name));
    let (old, new, other) = (Key::p256("old"), Key::p256("new"), Key::ed25519("other"));
    std::fs::write(&first, jwks(&[&other])).expect("written");
    std::fs::write(&second, &old.pem).expect("written");
    let identities = load(&[&first, &second]).expect("loaded");
    tokio::spawn(Arc::clone(&identities).refresh_forever());
    let [old_token, new_token, other_token] = [&old, &new, &other].map(Key::token);
    let verify = |token: &str| identities.verify_jwt(token, NOW);
    assert_eq!(verify(&old_token), alice());

    std::fs::write(&second, "damaged").expect("written");
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(verify(&old_token), alice(), "the old key is kept");

    std::fs::write(&second, &new.pem).expect("written");
    until("the new key is loaded", || verify(&new_token).is_ok()).await;
    assert_eq!(verify(&old_token), Err(CredentialError::BadSignature), "although it was cached");
    assert_eq!(verify(&other_token), alice(), "the other file is unaffected");

    std::fs::write(&first, jwks(&[])).expect("written");
    until("an empty JWKS removes its keys", || verify(&other_token).is_err()).await;
}
