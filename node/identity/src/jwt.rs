//! Verifies JWTs against the current keys, and caches the result.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::Validation;
use jsonwebtoken::errors::ErrorKind;
use meridian_config::JwtConfig;
use meridian_model::UnixMs;
use meridian_model::access::{Principal, TokenDigest};
use meridian_model::limits::{BEARER_TOKEN_BYTES_MAX, JWTS_CACHED_MAX};
use parking_lot::{Mutex, RwLock};
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::sync::Notify;

use crate::credential::CredentialError;
use crate::keys::{self, PublicKey};
use crate::provider;

/// How far the issuer's clock may be ahead, so that a new token works at once. Expiry has no such allowance.
const CLOCK_SKEW_MS: u64 = 60_000;

type Claims = Map<String, Value>;

/// The members of a JWT's header that select a key. Those that carry or point to a key are never used.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
}

/// A token whose signature and claims are valid, apart from the time.
#[derive(Clone)]
struct Verified {
    principal: Principal,
    /// The first moment at which it is valid.
    not_before: UnixMs,
    /// The first moment at which it is no longer valid.
    expires_at: UnixMs,
}

/// The trusted keys at one time, and the tokens that they have verified. A change of the keys replaces both.
struct KeySet {
    /// The keys of each file.
    files: Vec<Vec<PublicKey>>,
    /// The keys of the JWKS address. `None` if there is an address that has never been fetched.
    fetched: Option<Vec<PublicKey>>,
    verified: Mutex<BTreeMap<TokenDigest, Verified>>,
}

impl KeySet {
    fn new(files: Vec<Vec<PublicKey>>, fetched: Option<Vec<PublicKey>>) -> Arc<Self> {
        Arc::new(Self { files, fetched, verified: Mutex::default() })
    }

    fn keys(&self) -> impl Iterator<Item = &PublicKey> {
        self.files.iter().chain(&self.fetched).flatten()
    }

    /// Caches a token. A full cache evicts the next digest in order, which amounts to a random entry.
    fn remember(&self, digest: TokenDigest, token: Verified) {
        let mut verified = self.verified.lock();
        if verified.len() >= JWTS_CACHED_MAX {
            let next = verified.range(digest..).chain(verified.iter()).next().map(|(next, _)| *next);
            if let Some(next) = next {
                verified.remove(&next);
            }
        }
        verified.insert(digest, token);
    }
}

/// Verifies the JWTs of one issuer.
pub(crate) struct Verifier {
    config: JwtConfig,
    current: RwLock<Arc<KeySet>>,
    /// Notified when a token is rejected that a newer JWKS might verify.
    pub(crate) key_missing: Notify,
}

impl Verifier {
    /// `files` has the keys of each file. `fetches` says whether [`Self::set_fetched_keys`] will bring more.
    pub(crate) fn new(config: &JwtConfig, files: Vec<Vec<PublicKey>>, fetches: bool) -> Self {
        provider::install();
        let current = RwLock::new(KeySet::new(files, (!fetches).then(Vec::new)));
        Self { config: config.clone(), current, key_missing: Notify::new() }
    }

    /// Replaces the keys of the file with the index `source`.
    pub(crate) fn set_file_keys(&self, source: usize, keys: Vec<PublicKey>) {
        let mut current = self.current.write();
        let mut files = current.files.clone();
        files[source] = keys;
        *current = KeySet::new(files, current.fetched.clone());
    }

    /// Replaces the keys of the JWKS address.
    pub(crate) fn set_fetched_keys(&self, keys: Vec<PublicKey>) {
        let mut current = self.current.write();
        *current = KeySet::new(current.files.clone(), Some(keys));
    }

    pub(crate) fn verify(&self, token: &str, now: UnixMs) -> Result<Principal, CredentialError> {
        if token.len() > BEARER_TOKEN_BYTES_MAX {
            return Err(CredentialError::TooLong);
        }
        let (set, digest) = (Arc::clone(&self.current.read()), TokenDigest::of(token));
        let cached = set.verified.lock().get(&digest).cloned();
        let verified = match cached {
            Some(verified) => verified,
            None => {
                let verified = self.check_claims(&self.signed_claims(&set, token)?)?;
                set.remember(digest, verified.clone());
                verified
            }
        };
        if now.0 >= verified.expires_at.0 {
            return Err(CredentialError::Expired);
        }
        if now.0.saturating_add(CLOCK_SKEW_MS) < verified.not_before.0 {
            return Err(CredentialError::NotYetValid);
        }
        Ok(verified.principal)
    }

    /// Verifies the signature. A token whose key id is known must be signed by that key; any other token by a key
    /// without an id, or by any key if it has no key id itself.
    fn signed_claims(&self, set: &KeySet, token: &str) -> Result<Claims, CredentialError> {
        let header = parse_header(token).ok_or(CredentialError::Malformed)?;
        let algorithm = keys::algorithm_named(&header.alg).ok_or(CredentialError::UnsupportedAlgorithm)?;
        let is_known = header.kid.is_some() && set.keys().any(|key| key.id == header.kid);
        let candidates = set.keys().filter(|key| match is_known {
            true => key.id == header.kid,
            false => key.id.is_none() || header.kid.is_none(),
        });
        // The library would read the system's clock, so the claims are checked here instead.
        let mut validation = Validation::new(algorithm);
        validation.required_spec_claims.clear();
        (validation.validate_exp, validation.validate_aud) = (false, false);

        let mut error = CredentialError::UnknownKey;
        for key in candidates {
            if key.algorithm != algorithm {
                if error == CredentialError::UnknownKey {
                    error = CredentialError::AlgorithmMismatch;
                }
                continue;
            }
            match jsonwebtoken::decode::<Claims>(token, &key.key, &validation) {
                Ok(decoded) => return Ok(decoded.claims),
                Err(failed) if matches!(failed.kind(), ErrorKind::InvalidSignature) => {
                    error = CredentialError::BadSignature;
                }
                Err(_) => return Err(CredentialError::Malformed),
            }
        }
        if is_known {
            return Err(error);
        }
        self.key_missing.notify_one();
        Err(if set.fetched.is_none() { CredentialError::KeysUnavailable } else { error })
    }

    fn check_claims(&self, claims: &Claims) -> Result<Verified, CredentialError> {
        let text = |claim: &str| claims.get(claim).and_then(Value::as_str);
        if text("iss") != Some(self.config.issuer.as_str()) {
            return Err(CredentialError::WrongIssuer);
        }
        let audiences: &[Value] = match claims.get("aud") {
            Some(Value::Array(several)) => several.as_slice(),
            Some(one) => std::slice::from_ref(one),
            None => &[],
        };
        if !audiences.iter().any(|audience| audience.as_str() == Some(self.config.audience.as_str())) {
            return Err(CredentialError::WrongAudience);
        }
        let time = |claim: &'static str| {
            let seconds = claims.get(claim).and_then(Value::as_f64);
            // The conversion saturates.
            seconds
                .map(|seconds| UnixMs((seconds * 1_000.0) as u64))
                .ok_or(CredentialError::InvalidTime(claim))
        };
        let expires_at = time("exp")?;
        let not_before = if claims.contains_key("nbf") { time("nbf")? } else { UnixMs(0) };
        let principal = Principal::Jwt(text(&self.config.subject_claim).unwrap_or_default().to_owned());
        principal.check().map_err(|_| CredentialError::InvalidSubject)?;
        Ok(Verified { principal, not_before, expires_at })
    }
}

fn parse_header(token: &str) -> Option<Header> {
    let json = URL_SAFE_NO_PAD.decode(token.split_once('.')?.0).ok()?;
    serde_json::from_slice(&json).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_is_bounded_and_keeps_the_newest_token() {
        let set = KeySet::new(Vec::new(), None);
        let principal = Principal::Jwt("alice".into());
        let token = Verified { principal, not_before: UnixMs(0), expires_at: UnixMs(1) };
        for number in 0..JWTS_CACHED_MAX + 100 {
            let digest = TokenDigest::of(&number.to_string());
            set.remember(digest, token.clone());
            assert!(set.verified.lock().contains_key(&digest));
        }
        assert_eq!(set.verified.lock().len(), JWTS_CACHED_MAX);
    }
}
