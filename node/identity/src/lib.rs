//! Verifies the credentials that need no control state: the bootstrap token and JWTs.
//!
//! API tokens are only parsed and hashed here; the control group knows whom they identify.
#![forbid(unsafe_code)]

mod credential;
mod files;
mod jwks;
mod jwt;
mod keys;
mod provider;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use meridian_config::{AuthConfig, ConfigError, JwtConfig};
use meridian_model::UnixMs;
use meridian_model::access::{Principal, TokenDigest};
use parking_lot::{Mutex, RwLock};

pub use crate::credential::{Bearer, CredentialError, parse_authorization};
use crate::files::{Contents, WatchedFile};
use crate::jwks::Endpoint;
use crate::jwt::Verifier;
use crate::keys::PublicKey;

/// How often the files are read. A change takes effect when two reads in a row agree.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Why the `[auth]` section cannot be put to use.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A key of the section has an invalid value.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A file cannot be read or has invalid contents.
    #[error("{key}: {path}: {why}")]
    File {
        /// The configuration key.
        key: &'static str,
        /// The file.
        path: String,
        /// What is wrong with the file. It never quotes a secret.
        why: String,
    },
    /// The document given to [`Identities::with_keys`] is invalid.
    #[error("invalid public keys: {0}")]
    Keys(String),
}

fn file_error(key: &'static str, path: &Path, why: String) -> IdentityError {
    IdentityError::File { key, path: path.display().to_string(), why }
}

/// The bootstrap token and the JWT keys of one node.
#[derive(Default)]
pub struct Identities {
    bootstrap: RwLock<Option<TokenDigest>>,
    verifier: Option<Verifier>,
    endpoint: Option<Endpoint>,
    files: Mutex<Files>,
}

/// The files that are reloaded when they change.
#[derive(Default)]
struct Files {
    bootstrap: Option<WatchedFile>,
    /// In the order of `auth.jwt.key_files`.
    keys: Vec<WatchedFile>,
}

impl Identities {
    /// Reads the files that `config` names, which blocks briefly. Fails if one is missing or invalid. The JWKS address
    /// is first contacted by [`Self::refresh_forever`], so an unreachable issuer does not keep the node from starting.
    pub fn load(config: &AuthConfig) -> Result<Arc<Self>, IdentityError> {
        config.check()?;
        let mut loaded = Self::default();
        if let Some(path) = &config.bootstrap_token_file {
            let file = WatchedFile::open(path);
            *loaded.bootstrap.get_mut() = bootstrap_digest(file.contents())
                .map_err(|why| file_error("auth.bootstrap_token_file", path, why))?;
            loaded.files.get_mut().bootstrap = Some(file);
        }
        if let Some(jwt) = &config.jwt {
            let mut keys = Vec::new();
            for path in &jwt.key_files {
                let file = WatchedFile::open(path);
                keys.push(keys_in(&file).map_err(|why| file_error("auth.jwt.key_files", path, why))?);
                loaded.files.get_mut().keys.push(file);
            }
            loaded.endpoint = Endpoint::of(jwt)?;
            loaded.verifier = Some(Verifier::new(jwt, keys, loaded.endpoint.is_some()));
        }
        Ok(Arc::new(loaded))
    }

    /// Verifies JWTs with the keys in `document`, which is PEM or a JWKS, instead of the sources that `config` names.
    /// There is no bootstrap token.
    pub fn with_keys(config: &JwtConfig, document: &[u8]) -> Result<Arc<Self>, IdentityError> {
        let keys = keys::parse(document).map_err(IdentityError::Keys)?;
        Ok(Arc::new(Self { verifier: Some(Verifier::new(config, vec![keys], false)), ..Self::default() }))
    }

    /// Follows changes of the files and of the JWKS. It never returns, and may be cancelled at any time.
    pub async fn refresh_forever(self: Arc<Self>) {
        let polling = async {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let this = Arc::clone(&self);
                files::unblocked(move || this.poll_files()).await;
            }
        };
        let fetching = async {
            match (&self.endpoint, &self.verifier) {
                (Some(endpoint), Some(verifier)) => endpoint.follow(verifier).await,
                _ => std::future::pending::<()>().await,
            }
        };
        tokio::select! {
            biased;
            () = polling => {}
            () = fetching => {}
        }
    }

    /// Whether `digest` is that of the bootstrap token.
    pub fn is_bootstrap(&self, digest: &TokenDigest) -> bool {
        // The time of comparing two hashes says nothing about the secret.
        *self.bootstrap.read() == Some(*digest)
    }

    /// The principal that a JWT identifies at `now`. The signature is verified once for each set of keys and then
    /// cached, so a token stops working as soon as it expires or its key is removed. Never blocks.
    pub fn verify_jwt(&self, token: &str, now: UnixMs) -> Result<Principal, CredentialError> {
        self.verifier.as_ref().ok_or(CredentialError::JwtNotConfigured)?.verify(token, now)
    }

    /// Reads the files, which blocks, and applies those that have changed.
    fn poll_files(&self) {
        let mut files = self.files.lock();
        if let Some(file) = &mut files.bootstrap
            && file.poll()
        {
            // Whoever deletes or overwrites the file means to revoke the token, so the old one is never kept.
            let digest = bootstrap_digest(file.contents());
            let path = file.path().display();
            match &digest {
                Ok(Some(_)) => tracing::info!(%path, "loaded a new bootstrap token"),
                Ok(None) => tracing::info!(%path, "the bootstrap token is disabled: its file is empty"),
                Err(why) => tracing::warn!(%path, %why, "the bootstrap token is disabled"),
            }
            *self.bootstrap.write() = digest.ok().flatten();
        }
        let Some(verifier) = &self.verifier else { return };
        for (source, file) in files.keys.iter_mut().enumerate() {
            if !file.poll() {
                continue;
            }
            let path = file.path().display();
            match keys_in(file) {
                Ok(keys) => {
                    tracing::info!(%path, keys = keys.len(), "loaded new JWT keys");
                    verifier.set_file_keys(source, keys);
                }
                Err(why) => {
                    tracing::error!(%path, %why, "cannot load the new JWT keys; keeping the old ones")
                }
            }
        }
    }
}

/// The digest of the token in a bootstrap token file, or `None` if the file is empty.
fn bootstrap_digest(contents: &Contents) -> Result<Option<TokenDigest>, String> {
    let text = contents.as_ref().map_err(String::clone)?.trim_ascii();
    if text.is_empty() {
        return Ok(None);
    }
    match std::str::from_utf8(text) {
        Ok(token) if credential::is_api_token(token) => Ok(Some(TokenDigest::of(token))),
        _ => Err("the file must contain exactly one token from `meridian token generate`".into()),
    }
}

fn keys_in(file: &WatchedFile) -> Result<Vec<PublicKey>, String> {
    let keys = keys::parse(file.contents().as_ref().map_err(String::clone)?)?;
    if keys.is_empty() {
        tracing::warn!(path = %file.path().display(), "the file has no key for RS256, ES256 or EdDSA");
    }
    Ok(keys)
}
