//! The `[auth]` and `[auth.jwt]` sections, which turn on authentication and permissions.

use std::path::PathBuf;

use http::Uri;
use meridian_model::TopicName;
use serde::{Deserialize, Serialize};

use super::ConfigError;
use super::exposure::is_loopback_host;

/// The range of `auth.jwt.refresh_ms`: a second to a day.
const REFRESH_MS: std::ops::RangeInclusive<u64> = 1_000..=24 * 3_600_000;

/// The `[auth]` section. Without it, every caller may do everything.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuthConfig {
    /// Path of a file with a token from `meridian token generate`, which is reloaded when it changes. Its holder is the
    /// cluster administrator `token:bootstrap` on this node. An empty file disables the token.
    pub bootstrap_token_file: Option<PathBuf>,
    /// Whether a verified client certificate identifies the principal `cert:NAME`, by its first DNS name. It has no
    /// effect unless `tls.client_certificates` is `optional` or `required`.
    pub client_certificates: bool,
    /// Full name (`tenant/namespace/topic`) of the topic that receives audit events. It is created on demand.
    pub audit_topic: String,
    /// The section `[auth.jwt]`. Without it, JWTs are rejected.
    pub jwt: Option<JwtConfig>,
}

impl Default for AuthConfig {
    fn default() -> Self {
        Self {
            bootstrap_token_file: None,
            client_certificates: true,
            audit_topic: "meridian/system/audit".into(),
            jwt: None,
        }
    }
}

/// The `[auth.jwt]` section.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JwtConfig {
    /// Value that a token's `iss` claim must have.
    pub issuer: String,
    /// Value that a token's `aud` claim must have or contain.
    pub audience: String,
    /// Paths of files with the issuer's public keys, as PEM (`BEGIN PUBLIC KEY`) or as a JWKS. They are reloaded when
    /// they change. Required unless `auth.jwt.jwks_url` is set.
    #[serde(default)]
    pub key_files: Vec<PathBuf>,
    /// Address of the issuer's JWKS. It must use `https`, or `http` on loopback. Redirects are not followed.
    #[serde(default)]
    pub jwks_url: Option<String>,
    /// Path of a PEM file with the CAs that are trusted for `auth.jwt.jwks_url`. If absent, the system's CAs are.
    #[serde(default)]
    pub jwks_ca: Option<PathBuf>,
    /// Interval between fetches of `auth.jwt.jwks_url`, in milliseconds, from a second to a day. A key that the issuer
    /// has withdrawn is accepted until the next successful fetch.
    #[serde(default = "default_refresh_ms")]
    pub refresh_ms: u64,
    /// Name of the claim whose value is the `SUBJECT` of the principal `jwt:SUBJECT`.
    #[serde(default = "default_subject_claim")]
    pub subject_claim: String,
}

fn default_refresh_ms() -> u64 {
    300_000
}

fn default_subject_claim() -> String {
    "sub".into()
}

fn wrong<T>(field: &'static str, why: &str) -> Result<T, ConfigError> {
    Err(ConfigError::Value { field, why: why.into() })
}

impl AuthConfig {
    /// Validates the values and their combinations, and returns the first error. It reads no file.
    pub fn check(&self) -> Result<(), ConfigError> {
        if self.audit_topic.split('/').count() != 3 {
            return wrong("auth.audit_topic", "must be a full topic name, TENANT/NAMESPACE/TOPIC");
        }
        if let Err(error) = TopicName::parse(&self.audit_topic) {
            return wrong("auth.audit_topic", &error.to_string());
        }
        self.jwt.as_ref().map_or(Ok(()), JwtConfig::check)
    }
}

impl JwtConfig {
    /// A section with the required keys, the defaults, and no source of public keys yet.
    pub fn new(issuer: impl Into<String>, audience: impl Into<String>) -> Self {
        Self {
            issuer: issuer.into(),
            audience: audience.into(),
            key_files: Vec::new(),
            jwks_url: None,
            jwks_ca: None,
            refresh_ms: default_refresh_ms(),
            subject_claim: default_subject_claim(),
        }
    }

    /// Parses `jwks_url`. Fails unless it uses `https`, or `http` on loopback. The error does not quote the address,
    /// which may contain a secret.
    pub fn jwks_uri(&self) -> Result<Option<Uri>, ConfigError> {
        const FIELD: &str = "auth.jwt.jwks_url";
        let Some(text) = &self.jwks_url else { return Ok(None) };
        let Ok(uri) = text.parse::<Uri>() else { return wrong(FIELD, "is not a valid URL") };
        let (Some(scheme), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
            return wrong(FIELD, "must be a full URL, such as https://login.example/jwks.json");
        };
        if authority.as_str().contains('@') {
            return wrong(FIELD, "must not contain a user name or password");
        }
        let host = authority.host();
        if host.is_empty() || (authority.as_str() != host && authority.port_u16().is_none()) {
            return wrong(FIELD, "has an invalid host or port");
        }
        if scheme != "https" && !(scheme == "http" && is_loopback_host(host)) {
            return wrong(FIELD, "must use https; http is allowed only on loopback");
        }
        Ok(Some(uri))
    }

    fn check(&self) -> Result<(), ConfigError> {
        let texts = [
            ("auth.jwt.issuer", &self.issuer),
            ("auth.jwt.audience", &self.audience),
            ("auth.jwt.subject_claim", &self.subject_claim),
        ];
        if let Some((field, _)) = texts.into_iter().find(|(_, text)| text.is_empty()) {
            return wrong(field, "must not be empty");
        }
        let uri = self.jwks_uri()?;
        if uri.is_none() && self.key_files.is_empty() {
            return wrong("auth.jwt.key_files", "must list a file, unless auth.jwt.jwks_url is set");
        }
        if self.jwks_ca.is_some() && uri.as_ref().and_then(Uri::scheme_str) != Some("https") {
            return wrong("auth.jwt.jwks_ca", "requires an https address in auth.jwt.jwks_url");
        }
        if !REFRESH_MS.contains(&self.refresh_ms) {
            let why = format!("must be from {} to {}", REFRESH_MS.start(), REFRESH_MS.end());
            return wrong("auth.jwt.refresh_ms", &why);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_error(text: &str) -> String {
        let config: AuthConfig = toml::from_str(text).expect("parses");
        config.check().err().map(|error| error.to_string()).unwrap_or_default()
    }

    fn jwt_error(keys: &str) -> String {
        check_error(&format!("[jwt]\nissuer = \"i\"\naudience = \"a\"\n{keys}"))
    }

    #[test]
    fn empty_auth_section_is_valid() {
        assert_eq!(toml::from_str::<AuthConfig>("").expect("parses"), AuthConfig::default());
        assert_eq!(check_error(""), "");
    }

    #[test]
    fn audit_topic_must_be_a_full_name() {
        for topic in ["audit", "a/b", "a/b/c/d", "a//c", "a/b/c d"] {
            let refused = check_error(&format!("audit_topic = {topic:?}"));
            assert!(refused.starts_with("auth.audit_topic"), "{topic}: {refused}");
        }
    }

    #[test]
    fn jwks_url_must_use_https_beyond_loopback() {
        for url in ["https://login.example/keys?v=1", "http://127.0.0.1:8080/keys", "http://[::1]/keys"] {
            assert_eq!(jwt_error(&format!("jwks_url = {url:?}")), "", "{url}");
        }
        for url in [
            "http://login.example/keys",
            "http://localhost.example/keys",
            "http://127.0.0.1@login.example/keys",
            "https://user:hunter2@login.example/keys",
            "https://login.example:99999/keys",
            "ftp://127.0.0.1/keys",
            "login.example",
            "/keys",
            "",
        ] {
            let refused = jwt_error(&format!("jwks_url = {url:?}"));
            assert!(refused.starts_with("auth.jwt.jwks_url"), "{url}: {refused}");
            assert!(!refused.contains("hunter2"), "{refused}");
        }
    }

    #[test]
    fn invalid_jwt_setting_is_named() {
        assert_eq!(jwt_error("key_files = [\"k\"]"), "");
        for (keys, field) in [
            ("", "auth.jwt.key_files"),
            ("key_files = [\"k\"]\njwks_ca = \"c\"", "auth.jwt.jwks_ca"),
            ("key_files = [\"k\"]\nrefresh_ms = 0", "auth.jwt.refresh_ms"),
            ("key_files = [\"k\"]\nsubject_claim = \"\"", "auth.jwt.subject_claim"),
        ] {
            assert!(jwt_error(keys).starts_with(field), "{keys}: {}", jwt_error(keys));
        }
    }
}
