//! Authenticates the sending region from the first message of a stream.

use std::time::Duration;

use meridian_model::{Region, TopicName};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::LinkReceiver;
use crate::messages::{Hello, PROTOCOL_VERSION};
use crate::{Regions, SenderMessage, StreamRejection};

/// The identity in the peer's TLS certificate. Empty unless the peer presented one that this cluster trusts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerCertificate {
    /// The names in the certificate.
    pub names: Vec<String>,
}

impl LinkReceiver {
    /// Waits for the hello and authenticates it. The error includes the region that the peer claims to be.
    pub(super) async fn handshake(
        &self,
        certificate: &PeerCertificate,
        incoming: &mut mpsc::Receiver<SenderMessage>,
    ) -> Result<Hello, (Option<Region>, StreamRejection)> {
        let limit = Duration::from_millis(self.config.hello_ms);
        let Ok(Some(SenderMessage::Hello(hello))) = timeout(limit, incoming.recv()).await else {
            return Err((None, StreamRejection::NoHello));
        };
        let regions = self.directory.borrow().clone();
        authenticate(&regions, certificate, &hello).map_err(|why| (Some(hello.from.clone()), why))?;
        Ok(hello)
    }

    /// Authenticates the region that makes a unary call. Rejections are counted.
    pub fn authenticate_call(
        &self,
        certificate: &PeerCertificate,
        hello: &Hello,
    ) -> Result<(), StreamRejection> {
        let regions = self.directory.borrow().clone();
        authenticate(&regions, certificate, hello).inspect_err(|why| {
            self.count(|counts| *counts.dismissed.entry(why.reason()).or_default() += 1);
        })
    }

    /// Checks that a region may audit `topic`: it must authenticate, and the topic must be replicated in both regions.
    /// Rejections are counted.
    pub fn authorize_audit(
        &self,
        certificate: &PeerCertificate,
        hello: &Hello,
        topic: &TopicName,
    ) -> Result<(), StreamRejection> {
        let regions = self.directory.borrow().clone();
        let shares = |region| regions.of(topic).is_some_and(|sets| sets.regions.contains(region));
        let may = authenticate(&regions, certificate, hello).and_then(|()| {
            if shares(&hello.from) && shares(&regions.here) { Ok(()) } else { Err(StreamRejection::NotAsked) }
        });
        may.inspect_err(|why| {
            self.count(|counts| *counts.dismissed.entry(why.reason()).or_default() += 1);
        })
    }
}

/// Authenticates a hello against the current configuration. Called again whenever the configuration changes.
pub(super) fn authenticate(
    regions: &Regions,
    certificate: &PeerCertificate,
    hello: &Hello,
) -> Result<(), StreamRejection> {
    if hello.version != PROTOCOL_VERSION {
        return Err(StreamRejection::Version);
    }
    if hello.to != regions.here {
        return Err(StreamRejection::WrongDestination);
    }
    if hello.from == regions.here || hello.cluster == regions.cluster {
        return Err(StreamRejection::Itself);
    }
    let link = regions.links.get(&hello.from).ok_or(StreamRejection::UnknownRegion)?;
    // If the link has tokens, only a token is accepted. Otherwise the certificate must name the region.
    let accepted = match link.tokens.believed.is_empty() {
        true => certificate.names.iter().any(|name| name == hello.from.name()),
        false => link.tokens.believes(&hello.token),
    };
    if accepted { Ok(()) } else { Err(StreamRejection::Unauthenticated) }
}
