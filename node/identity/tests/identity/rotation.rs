//! Keys from a JWKS address: the first fetch, rotation, failures and TLS.

use std::path::Path;
use std::sync::Arc;

use meridian_config::JwtConfig;
use meridian_identity::{CredentialError, Identities};
use meridian_model::limits::KEY_DOCUMENT_BYTES_MAX;

use crate::issuer::{Key, NOW, alice, auth, config, jwks};
use crate::jwks_server::{JwksServer, self_signed};
use crate::until;

fn following(server: &JwksServer, refresh_ms: u64, ca: Option<&Path>) -> Arc<Identities> {
    let (jwks_url, jwks_ca) = (Some(server.url.clone()), ca.map(Path::to_path_buf));
    let identities = Identities::load(&auth(JwtConfig { jwks_url, jwks_ca, refresh_ms, ..config() }));
    let identities = identities.expect("loaded");
    tokio::spawn(Arc::clone(&identities).refresh_forever());
    identities
}

#[tokio::test]
async fn tokens_get_a_retryable_error_until_the_first_fetch_succeeds() {
    let (server, key) = (JwksServer::start(None).await, Key::rsa("one"));
    let (identities, token) = (following(&server, 1_000, None), key.token());
    server.fetched().await;
    assert!(identities.verify_jwt(&token, NOW).is_err_and(|error| error.is_retryable()));
    server.respond("200 OK", &jwks(&[&key]));
    until("the key is fetched", || identities.verify_jwt(&token, NOW) == alice()).await;
}

#[tokio::test]
async fn unknown_key_is_fetched_before_the_interval_ends() {
    let (server, old, new) = (JwksServer::start(None).await, Key::p256("old"), Key::ed25519("new"));
    server.respond("200 OK", &jwks(&[&old]));
    let (identities, old_token, new_token) = (following(&server, 3_600_000, None), old.token(), new.token());
    until("the old key is fetched", || identities.verify_jwt(&old_token, NOW).is_ok()).await;
    server.respond("200 OK", &jwks(&[&new]));
    until("the new key is fetched", || identities.verify_jwt(&new_token, NOW).is_ok()).await;
    assert_eq!(
        identities.verify_jwt(&old_token, NOW),
        Err(CredentialError::UnknownKey),
        "although it was cached"
    );
}

#[tokio::test]
async fn failed_refresh_keeps_the_old_keys() {
    let (server, key) = (JwksServer::start(None).await, Key::p256("one"));
    server.respond("200 OK", &jwks(&[&key]));
    let (identities, token) = (following(&server, 1_000, None), key.token());
    until("the key is fetched", || identities.verify_jwt(&token, NOW).is_ok()).await;
    let empty = jwks(&[]);
    let oversized = format!("{empty}{}", " ".repeat(KEY_DOCUMENT_BYTES_MAX));
    for (status, body) in
        [("302 Found", empty.as_str()), ("200 OK", "<html>"), ("200 OK", oversized.as_str())]
    {
        server.respond(status, body);
        server.fetched().await;
        assert_eq!(identities.verify_jwt(&token, NOW), alice(), "{status}, {} bytes", body.len());
    }
    server.respond("200 OK", &empty);
    until("the key is withdrawn", || identities.verify_jwt(&token, NOW).is_err()).await;
}

#[tokio::test]
async fn https_server_must_have_a_certificate_from_the_configured_ca() {
    let directory = tempfile::tempdir().expect("a directory");
    let [ca, of_server] = ["ca.pem", "server.pem"].map(|name| directory.path().join(name));
    drop(self_signed(&ca));
    let (server, key) = (JwksServer::start(Some(self_signed(&of_server))).await, Key::p256("one"));
    server.respond("200 OK", &jwks(&[&key]));
    let (identities, token) = (following(&server, 1_000, Some(ca.as_path())), key.token());
    server.fetched().await;
    assert_eq!(identities.verify_jwt(&token, NOW), Err(CredentialError::KeysUnavailable));
    std::fs::copy(&of_server, &ca).expect("copied");
    until("the key is fetched", || identities.verify_jwt(&token, NOW) == alice()).await;
}
