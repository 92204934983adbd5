//! Tests of `Identities` with generated keys, temporary files and a JWKS server on loopback.

mod bootstrap;
mod issuer;
mod jwks_server;
mod key_files;
mod rotation;
mod tokens;

use std::time::Duration;

/// Waits until a condition holds.
async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(60), waiting).await.is_ok(), "never happened: {what}");
}
