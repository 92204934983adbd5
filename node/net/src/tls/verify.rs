//! Verifies a node's own certificate the way its peers and clients will.

use std::time::{Duration, UNIX_EPOCH};

use humantime::Rfc3339Timestamp;
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

use super::files::Files;

/// A reason for which a handshake with this certificate fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Defect {
    #[error("the certificate or one of its intermediates expired at {}", timestamp(*.0))]
    Expired(UnixTime),
    #[error("the certificate or one of its intermediates is not valid before {}", timestamp(*.0))]
    NotYetValid(UnixTime),
    #[error(
        "the certificate does not chain to a CA in tls.ca: it is from another CA, an intermediate is missing from \
         tls.certificate, or its CA is missing from tls.ca"
    )]
    Untrusted,
    #[error("the certificate's CA in tls.ca has expired or is not valid yet")]
    CaOutsideValidity,
    #[error("the certificate's extended key usage lacks {0}; a node both accepts and opens connections")]
    MissingUsage(&'static str),
    #[error("the certificate does not name {0}, by which clients or other regions know this node")]
    MissingName(String),
    #[error("the certificate is invalid: {0}")]
    Invalid(String),
}

fn timestamp(time: UnixTime) -> Rfc3339Timestamp {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time.as_secs()))
}

impl Defect {
    /// Whether this defect keeps new files from replacing files with the defects `in_use`. A defect that both have
    /// does not: a single node may run with a certificate that only its clients trust, and must be able to renew it.
    pub(super) fn blocks_reload(&self, in_use: &[Defect]) -> bool {
        matches!(self, Self::Expired(_) | Self::NotYetValid(_)) || !in_use.contains(self)
    }

    fn of(error: webpki::Error, usage: &'static str) -> Self {
        use webpki::Error;
        match error {
            Error::CertExpired { not_after, .. } => Self::Expired(not_after),
            Error::CertNotValidYet { not_before, .. } => Self::NotYetValid(not_before),
            // The second and third: a CA of the same name with another key.
            Error::UnknownIssuer
            | Error::InvalidSignatureForPublicKey
            | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => Self::Untrusted,
            Error::RequiredEkuNotFoundContext(_) => Self::MissingUsage(usage),
            other => Self::Invalid(other.to_string()),
        }
    }
}

/// Verifies the first certificate of `chain`, which is not empty, with the others as intermediates.
fn verify(
    chain: &[CertificateDer<'_>],
    roots: &[TrustAnchor<'_>],
    usage: KeyUsage,
    now: UnixTime,
) -> Result<(), webpki::Error> {
    let algorithms = rustls::crypto::ring::default_provider().signature_verification_algorithms.all;
    let leaf = EndEntityCert::try_from(&chain[0])?;
    leaf.verify_for_usage(algorithms, roots, &chain[1..], now, usage, None, None).map(drop)
}

/// Whether a node with the trust file of `verifier` accepts the certificate of `presenter`.
pub(super) fn trusts(verifier: &Files, presenter: &Files, now: UnixTime) -> bool {
    let verified = verify(&presenter.chain, &verifier.roots.roots, KeyUsage::server_auth(), now);
    verified.err().is_none_or(|error| Defect::of(error, "serverAuth") != Defect::Untrusted)
}

/// The CAs that are within their validity period. rustls ignores the period of a trust anchor; other TLS libraries,
/// which clients use, do not.
fn current_roots(files: &Files, now: UnixTime) -> Vec<TrustAnchor<'static>> {
    let is_current = |ca: &CertificateDer<'static>| {
        // The period is the first thing that webpki checks of any certificate.
        let verified = verify(std::slice::from_ref(ca), &[], KeyUsage::server_auth(), now);
        !matches!(verified, Err(webpki::Error::CertExpired { .. } | webpki::Error::CertNotValidYet { .. }))
    };
    let cas = files.cas.iter().zip(&files.roots.roots);
    cas.filter(|(ca, _)| is_current(ca)).map(|(_, root)| root.clone()).collect()
}

/// The defects of the certificate in `files` at `now`. It should name each of `hosts`.
pub(super) fn defects(files: &Files, hosts: &[String], now: UnixTime) -> Vec<Defect> {
    let mut found = Vec::new();
    let current = current_roots(files, now);
    for (usage, name) in [(KeyUsage::server_auth(), "serverAuth"), (KeyUsage::client_auth(), "clientAuth")] {
        match verify(&files.chain, &files.roots.roots, usage, now) {
            Err(error) => found.push(Defect::of(error, name)),
            Ok(()) if verify(&files.chain, &current, usage, now).is_err() => {
                found.push(Defect::CaOutsideValidity);
            }
            Ok(()) => {}
        }
    }
    found.dedup();
    if let Ok(leaf) = EndEntityCert::try_from(&files.chain[0]) {
        let is_named = |host: &str| {
            ServerName::try_from(host).is_ok_and(|name| leaf.verify_is_valid_for_subject_name(&name).is_ok())
        };
        found.extend(hosts.iter().filter(|host| !is_named(host)).cloned().map(Defect::MissingName));
    }
    found
}
