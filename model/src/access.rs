//! Who may do what: principals, resources, grants and API tokens.

mod principal;
mod resource;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use self::principal::Principal;
pub use self::resource::Resource;
use crate::UnixMs;

/// Text that is not a valid principal, resource, action or quota.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {why}")]
pub struct ParseError {
    /// The field that holds the text.
    pub field: &'static str,
    /// What is wrong with it.
    pub why: String,
}

impl ParseError {
    pub(crate) fn new(field: &'static str, why: impl ToString) -> Self {
        Self { field, why: why.to_string() }
    }
}

/// What a grant allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Action {
    /// Publish messages.
    Produce,
    /// Read and consume messages.
    Consume,
    /// Create, change and delete resources, and manage their grants. Includes the other actions.
    Administer,
}

impl Action {
    /// Whether a grant of this action allows `other`.
    pub fn includes(self, other: Action) -> bool {
        self == other || self == Action::Administer
    }

    /// The name in the CLI and in audit events.
    pub fn name(self) -> &'static str {
        match self {
            Action::Produce => "produce",
            Action::Consume => "consume",
            Action::Administer => "administer",
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}

impl FromStr for Action {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let mut all = [Action::Produce, Action::Consume, Action::Administer].into_iter();
        all.find(|action| action.name() == text)
            .ok_or_else(|| ParseError::new("action", "must be produce, consume or administer"))
    }
}

/// Allows a principal an action on a resource and on everything in it. Neither needs to exist.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// Who is allowed.
    pub principal: Principal,
    /// Where.
    pub resource: Resource,
    /// What.
    pub action: Action,
}

/// The BLAKE3 hash of an API token. The token itself is never stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenDigest(pub [u8; 32]);

impl TokenDigest {
    /// Hashes a token.
    pub fn of(token: &str) -> Self {
        Self(*blake3::hash(token.as_bytes()).as_bytes())
    }

    /// The token's public id: the first eight bytes of the hash, in hexadecimal.
    pub fn id(&self) -> String {
        self.0[..8].iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

impl fmt::Debug for TokenDigest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "TokenDigest({})", self.id())
    }
}

/// The start of every API token, which tells it from a JWT. 64 hexadecimal digits follow.
pub const TOKEN_PREFIX: &str = "mrd_";

/// Formats 32 random bytes as an API token.
pub fn token_from(random: [u8; 32]) -> String {
    let digits: String = random.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{TOKEN_PREFIX}{digits}")
}

/// A stored API token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiToken {
    /// The hash of the secret.
    pub digest: TokenDigest,
    /// Whom the token identifies. Always a [`Principal::Token`].
    pub principal: Principal,
    /// When it was created, by the control leader's clock.
    pub created_at: UnixMs,
    /// The first moment at which it is no longer valid. `None`: it does not expire.
    pub expires_at: Option<UnixMs>,
}

impl ApiToken {
    /// Whether the token has expired at `now`.
    pub fn is_expired(&self, now: UnixMs) -> bool {
        self.expires_at.is_some_and(|at| at <= now)
    }
}
