//! The bearer token that a client sends with every call.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::codegen::http::HeaderValue;

use crate::Error;

/// The maximum length of a token, and of a token file.
const TOKEN_BYTES_MAX: usize = 8 * 1024;
/// How often a token file is read while calls succeed.
const REREAD_INTERVAL: Duration = Duration::from_secs(1);

/// An API token or a JWT, for [`Client::connect_with_token`](crate::Client::connect_with_token).
///
/// The secret appears in no `Debug` output, error or log line. It is sent as it is, so use TLS beyond one machine.
#[derive(Clone)]
pub struct AuthToken(Source);

#[derive(Clone)]
enum Source {
    Secret(String),
    File(PathBuf),
}

impl AuthToken {
    /// A fixed token. Whitespace around it is ignored. It is validated when the client is created.
    pub fn new(secret: impl Into<String>) -> Self {
        Self(Source::Secret(secret.into()))
    }

    /// The token in a file, which must be readable when the client is created.
    ///
    /// The client reads the file again at most once a second, and whenever a node rejects the token. If the token has
    /// changed, the rejected call or stream is retried with the new one. While the file is missing or invalid, the last
    /// token stays in use.
    pub fn from_file(path: impl Into<PathBuf>) -> Self {
        Self(Source::File(path.into()))
    }
}

impl fmt::Debug for AuthToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Source::Secret(_) => f.write_str("AuthToken(<redacted>)"),
            Source::File(path) => write!(f, "AuthToken(file {})", path.display()),
        }
    }
}

/// The current `authorization` header of a client. Clones share it.
#[derive(Clone)]
pub(crate) struct Credential {
    file: Option<Arc<Path>>,
    current: Arc<Mutex<Current>>,
}

struct Current {
    header: HeaderValue,
    /// The number of times that the token has changed.
    version: u64,
    read_at: Instant,
}

impl Credential {
    pub(crate) fn load(token: AuthToken) -> Result<Self, Error> {
        let (header, file) = match token.0 {
            Source::Secret(secret) => (header(&secret), None),
            Source::File(path) => (read(&path), Some(Arc::from(path))),
        };
        let header = header.map_err(|why| Error::invalid("auth token", why))?;
        let current = Current { header, version: 0, read_at: Instant::now() };
        Ok(Self { file, current: Arc::new(Mutex::new(current)) })
    }

    /// The header to send now.
    pub(crate) fn header(&self) -> HeaderValue {
        let mut current = self.current.lock();
        self.refresh(&mut current, REREAD_INTERVAL);
        current.header.clone()
    }

    /// The version of the token, after reading its file unless that was done within `age_max`.
    fn version_within(&self, age_max: Duration) -> u64 {
        let mut current = self.current.lock();
        self.refresh(&mut current, age_max);
        current.version
    }

    /// Identifies the token that a call made now would carry.
    pub(crate) fn version(&self) -> u64 {
        self.version_within(REREAD_INTERVAL)
    }

    /// Reads the file now, and returns whether the token is newer than `version`.
    pub(crate) fn is_newer_than(&self, version: u64) -> bool {
        self.version_within(Duration::ZERO) > version
    }

    fn refresh(&self, current: &mut Current, age_max: Duration) {
        let Some(path) = self.file.as_deref().filter(|_| current.read_at.elapsed() >= age_max) else {
            return;
        };
        current.read_at = Instant::now();
        match read(path) {
            Ok(header) if header == current.header => {}
            Ok(header) => (current.header, current.version) = (header, current.version + 1),
            Err(why) => tracing::debug!(%why, "keeping the previous auth token"),
        }
    }
}

/// The error does not name the file, in case the secret was given in place of its path.
fn read(path: &Path) -> Result<HeaderValue, String> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(TOKEN_BYTES_MAX as u64 + 1).read_to_end(&mut bytes));
    read.map_err(|error| format!("cannot read the token file: {error}"))?;
    header(&String::from_utf8_lossy(&bytes))
}

fn header(text: &str) -> Result<HeaderValue, String> {
    let secret = text.trim();
    if secret.is_empty() {
        return Err("the token is empty".into());
    }
    if text.len() > TOKEN_BYTES_MAX {
        return Err(format!("the token is longer than {TOKEN_BYTES_MAX} bytes"));
    }
    let header = HeaderValue::from_str(&format!("Bearer {secret}")).ok();
    let header = header.filter(|_| secret.bytes().all(|byte| byte.is_ascii_graphic()));
    let mut header = header.ok_or("the token must be one word of printable ASCII characters")?;
    header.set_sensitive(true);
    Ok(header)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_sensitive_and_redacted() {
        let token = AuthToken::new(" mrd_secret\n");
        assert!(!format!("{token:?}").contains("mrd_secret"));
        let header = Credential::load(token).expect("valid").header();
        assert_eq!(header, "Bearer mrd_secret");
        assert!(header.is_sensitive());
    }

    #[test]
    fn invalid_token_is_rejected_without_being_quoted() {
        let long = "secret".repeat(TOKEN_BYTES_MAX);
        let texts = ["", " \n", "Bearer secret", "secret\nsecret", "secret\u{e9}", long.as_str()];
        for token in texts.map(AuthToken::new).into_iter().chain([AuthToken::from_file("/missing/secret")]) {
            let error = Credential::load(token).err().expect("invalid");
            assert_eq!(error.reason(), "INVALID_ARGUMENT");
            assert!(!format!("{error} {error:?}").contains("secret"), "{error}");
        }
    }
}
