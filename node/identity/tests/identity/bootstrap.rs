//! The bootstrap token and its file.

use std::path::Path;
use std::sync::Arc;

use meridian_config::AuthConfig;
use meridian_identity::{Identities, IdentityError};
use meridian_model::access::{TokenDigest, token_from};

use crate::until;

fn load(path: &Path) -> Result<Arc<Identities>, IdentityError> {
    Identities::load(&AuthConfig { bootstrap_token_file: Some(path.into()), ..AuthConfig::default() })
}

#[test]
fn bootstrap_file_must_hold_a_generated_token_or_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("token");
    assert!(matches!(load(&path), Err(IdentityError::File { key: "auth.bootstrap_token_file", .. })));
    std::fs::write(&path, "hunter2").expect("written");
    let Err(error) = load(&path) else { panic!("a password was accepted") };
    let error = error.to_string();
    assert!(error.contains("meridian token generate") && !error.contains("hunter2"), "{error}");
    std::fs::write(&path, "\n").expect("written");
    assert!(!load(&path).expect("loaded").is_bootstrap(&TokenDigest::of("")));
}

#[tokio::test(start_paused = true)]
async fn bootstrap_token_is_replaced_and_revoked_through_its_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("token");
    let (old, new) = (token_from([1; 32]), token_from([2; 32]));
    std::fs::write(&path, format!("{old}\n")).expect("written");
    let identities = load(&path).expect("loaded");
    tokio::spawn(Arc::clone(&identities).refresh_forever());
    let accepts = |token: &str| identities.is_bootstrap(&TokenDigest::of(token));
    assert!(accepts(&old) && !accepts(&new));
    for replacement in [Some(""), Some("revoked"), None] {
        std::fs::write(&path, &new).expect("written");
        until("the new token is accepted", || accepts(&new)).await;
        assert!(!accepts(&old));
        match replacement {
            Some(text) => std::fs::write(&path, text).expect("written"),
            None => std::fs::remove_file(&path).expect("removed"),
        }
        until("the token is revoked", || !accepts(&new)).await;
    }
}
