//! Parses the `authorization` header, and names the reasons for rejecting a credential.

use std::fmt;

use meridian_model::access::{TOKEN_PREFIX, TokenDigest};
use meridian_model::limits::{BEARER_TOKEN_BYTES_MAX, SUBJECT_BYTES_MAX};

/// The authentication scheme and the space after it. It is matched in any case.
const SCHEME: &[u8] = b"Bearer ";

/// A well-formed credential that has not been verified.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Bearer<'a> {
    /// The hash of an API token or of the bootstrap token.
    ApiToken(TokenDigest),
    /// A JWT in compact form.
    Jwt(&'a str),
}

impl fmt::Debug for Bearer<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Bearer::ApiToken(digest) => write!(out, "ApiToken({})", digest.id()),
            Bearer::Jwt(_) => out.write_str("Jwt(..)"),
        }
    }
}

/// Why a credential is rejected. The message never quotes any part of the credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    /// The header does not use the bearer scheme.
    #[error("the `authorization` header must have the form `Bearer TOKEN`")]
    NotBearer,
    /// The token is longer than [`BEARER_TOKEN_BYTES_MAX`].
    #[error("the token is longer than {max} bytes", max = BEARER_TOKEN_BYTES_MAX)]
    TooLong,
    /// The token has neither the form of an API token nor that of a JWT.
    #[error("the token is malformed: it is neither an API token nor a JWT")]
    Malformed,
    /// The node has no `[auth.jwt]` section.
    #[error("this node does not accept JWTs")]
    JwtNotConfigured,
    /// The JWT is unsigned, or signed with another algorithm than those supported.
    #[error("the JWT's algorithm is not RS256, ES256 or EdDSA")]
    UnsupportedAlgorithm,
    /// The JWT's key is for another algorithm than its header names.
    #[error("the JWT's algorithm does not match its key")]
    AlgorithmMismatch,
    /// No trusted key has the JWT's key id.
    #[error("the JWT's signing key is unknown")]
    UnknownKey,
    /// The JWT may be signed by a key of the JWKS, which has never been fetched.
    #[error("this node has not loaded the issuer's keys yet")]
    KeysUnavailable,
    /// No trusted key has made the signature.
    #[error("the JWT's signature is invalid")]
    BadSignature,
    /// The `iss` claim is missing or different.
    #[error("the JWT is not from the configured issuer")]
    WrongIssuer,
    /// The `aud` claim is missing or lacks the configured audience.
    #[error("the JWT is not for the configured audience")]
    WrongAudience,
    /// The named claim is not a time. `exp` is required.
    #[error("the JWT's `{0}` claim is missing or not a number")]
    InvalidTime(&'static str),
    /// The subject claim is missing or cannot name a principal.
    #[error(
        "the JWT's subject claim must be 1 to {max} printable ASCII characters without spaces",
        max = SUBJECT_BYTES_MAX
    )]
    InvalidSubject,
    /// The time in `exp` has come.
    #[error("the JWT has expired")]
    Expired,
    /// The time in `nbf` has not come.
    #[error("the JWT is not valid yet")]
    NotYetValid,
}

impl CredentialError {
    /// Whether the node is at fault, so that the same credential may be accepted later or by another node.
    pub fn is_retryable(&self) -> bool {
        *self == Self::KeysUnavailable
    }
}

/// Parses the value of an `authorization` header, `Bearer TOKEN`.
pub fn parse_authorization(header: &[u8]) -> Result<Bearer<'_>, CredentialError> {
    let token = match header.split_at_checked(SCHEME.len()) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case(SCHEME) => token,
        _ => return Err(CredentialError::NotBearer),
    };
    if token.len() > BEARER_TOKEN_BYTES_MAX {
        return Err(CredentialError::TooLong);
    }
    match std::str::from_utf8(token.trim_ascii()) {
        Ok(token) if is_api_token(token) => Ok(Bearer::ApiToken(TokenDigest::of(token))),
        Ok(token) if is_compact_jwt(token) => Ok(Bearer::Jwt(token)),
        _ => Err(CredentialError::Malformed),
    }
}

/// Whether `token` is the prefix and 64 lowercase hexadecimal digits.
pub(crate) fn is_api_token(token: &str) -> bool {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    token.strip_prefix(TOKEN_PREFIX).is_some_and(|digits| digits.len() == 64 && digits.bytes().all(is_digit))
}

/// Whether `token` is three parts in the base64url alphabet, separated by dots.
fn is_compact_jwt(token: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    token.bytes().all(is_allowed) && token.split('.').count() == 3
}

#[cfg(test)]
mod tests {
    use meridian_model::access::token_from;

    use super::*;

    #[test]
    fn bearer_scheme_is_matched_in_any_case() {
        let token = token_from([7; 32]);
        for header in [format!("Bearer {token}"), format!("bEARER  {token} ")] {
            assert_eq!(parse_authorization(header.as_bytes()), Ok(Bearer::ApiToken(TokenDigest::of(&token))));
        }
        assert_eq!(parse_authorization(b"Bearer a-b.c_d.e"), Ok(Bearer::Jwt("a-b.c_d.e")));
    }

    #[test]
    fn malformed_headers_are_rejected() {
        let token = token_from([0xab; 32]);
        for (header, error) in [
            (String::new(), CredentialError::NotBearer),
            (token.clone(), CredentialError::NotBearer),
            (format!("Basic {token}"), CredentialError::NotBearer),
            ("Bearer ".into(), CredentialError::Malformed),
            (format!("Bearer {}", &token[..token.len() - 1]), CredentialError::Malformed),
            (format!("Bearer {token}0"), CredentialError::Malformed),
            (format!("Bearer {}", token.replace("ab", "AB")), CredentialError::Malformed),
            (format!("Bearer {token} {token}"), CredentialError::Malformed),
            ("Bearer a.b".into(), CredentialError::Malformed),
            ("Bearer a.b.c.d.e".into(), CredentialError::Malformed),
            ("Bearer a.b.é".into(), CredentialError::Malformed),
            (format!("Bearer a.b.{}", "c".repeat(BEARER_TOKEN_BYTES_MAX)), CredentialError::TooLong),
        ] {
            assert_eq!(parse_authorization(header.as_bytes()), Err(error), "{header}");
        }
        assert_eq!(parse_authorization(b"Bearer \xff.\xfe.\xfd"), Err(CredentialError::Malformed));
    }

    #[test]
    fn debug_output_hides_the_token() {
        assert!(!format!("{:?}", Bearer::Jwt("head.claims.secret")).contains("secret"));
    }
}
