//! Principals: the identities to which permissions are granted.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::ParseError;
use crate::limits::SUBJECT_BYTES_MAX;
use crate::name;

/// An identity. Each kind of credential has its own names, so that one cannot pass for another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Principal {
    /// The holder of an API token: `token:TENANT/NAME`, or `token:NAME`.
    Token {
        /// The tenant whose administrators manage its tokens. `None`: only cluster administrators do.
        tenant: Option<String>,
        /// The name within the tenant or the cluster.
        name: String,
    },
    /// The subject of a JWT: `jwt:SUBJECT`.
    Jwt(String),
    /// The name in a client certificate: `cert:NAME`.
    Certificate(String),
}

impl Principal {
    /// The tenant that owns the principal. Only token principals have one.
    pub fn tenant(&self) -> Option<&str> {
        match self {
            Principal::Token { tenant, .. } => tenant.as_deref(),
            Principal::Jwt(_) | Principal::Certificate(_) => None,
        }
    }

    /// Validates a principal that was constructed or deserialized rather than parsed.
    pub fn check(&self) -> Result<(), ParseError> {
        let invalid = |why: String| ParseError::new("principal", why);
        match self {
            Principal::Token { tenant, name } => {
                let tenant = tenant.as_deref().map_or(Ok(()), |tenant| name::check("tenant", tenant));
                tenant.and(name::check("name", name)).map_err(|error| invalid(error.to_string()))
            }
            Principal::Jwt(subject) | Principal::Certificate(subject) => {
                let printable = subject.bytes().all(|byte| byte.is_ascii_graphic());
                match printable && (1..=SUBJECT_BYTES_MAX).contains(&subject.len()) {
                    true => Ok(()),
                    false => Err(invalid(format!(
                        "a subject must have 1 to {SUBJECT_BYTES_MAX} printable ASCII characters and no spaces"
                    ))),
                }
            }
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Principal::Token { tenant: Some(tenant), name } => write!(out, "token:{tenant}/{name}"),
            Principal::Token { tenant: None, name } => write!(out, "token:{name}"),
            Principal::Jwt(subject) => write!(out, "jwt:{subject}"),
            Principal::Certificate(name) => write!(out, "cert:{name}"),
        }
    }
}

/// Parses the displayed form. Text without a kind is a token principal.
impl FromStr for Principal {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        let principal = match text.split_once(':').unwrap_or(("token", text)) {
            ("token", name) => match name.split_once('/') {
                Some((tenant, name)) => Principal::Token { tenant: Some(tenant.into()), name: name.into() },
                None => Principal::Token { tenant: None, name: name.into() },
            },
            ("jwt", subject) => Principal::Jwt(subject.into()),
            ("cert", name) => Principal::Certificate(name.into()),
            _ => {
                let why = "must be token:TENANT/NAME, token:NAME, jwt:SUBJECT or cert:NAME";
                return Err(ParseError::new("principal", why));
            }
        };
        principal.check().map(|()| principal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principal_round_trips_through_text() {
        for text in ["token:acme/alice", "token:root", "jwt:auth0|7:a/b@example.com", "cert:billing.example"]
        {
            assert_eq!(text.parse::<Principal>().expect(text).to_string(), text);
        }
        assert_eq!("acme/alice".parse::<Principal>().expect("valid").tenant(), Some("acme"));
    }

    #[test]
    fn invalid_principals_are_rejected() {
        let long = format!("jwt:{}", "x".repeat(SUBJECT_BYTES_MAX + 1));
        for text in ["", "token:", "a/b/c", "/a", "user:a", "jwt:", "jwt:a b", "cert:a\nb", &long] {
            assert!(text.parse::<Principal>().is_err(), "{text:?}");
        }
    }
}
