//! Converts between the link's types and protobuf messages.
//!
//! Everything that another region sends is parsed here, once.

mod access;
mod acks;
mod audit;
mod history;
mod homes;
mod messages;
mod peer;
mod refusal;
mod shares;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use meridian_geo_link::Envelope;
use meridian_model::{Head, LogId, Region};
use meridian_proto::geo as pb;

pub use acks::{covered, covered_from};
pub(super) use audit::{asked, asked_from, heads, heads_from, kept_log, kept_log_from, log, malformed};
pub(super) use history::{claim, claim_from};
pub(super) use messages::{heard, heard_from, hello, hello_from, said, said_from};
pub(super) use peer::{answer, answer_from, brought, open, opened, request_from};
pub(super) use shares::{lease, lease_from, report, reports_from};
pub use shares::{normalized_lease, normalized_reports};

fn head_from(bytes: &Bytes) -> Option<Head> {
    bytes[..].try_into().ok().map(Head)
}

pub(super) fn head(head: Head) -> Bytes {
    Bytes::copy_from_slice(&head.0)
}

pub(super) fn log_from(bytes: &Bytes) -> Option<LogId> {
    bytes[..].try_into().ok().map(LogId)
}

/// Parses a field that may be absent. The outer `None`: it is present and malformed.
fn optional<S, T>(sent: Option<S>, parse: impl FnOnce(S) -> Option<T>) -> Option<Option<T>> {
    sent.map_or(Some(None), |sent| parse(sent).map(Some))
}

fn region_from(name: &str) -> Option<Region> {
    Region::parse(name)
}

fn envelope(Envelope { raw_bytes, bytes }: Envelope) -> pb::FrameBytes {
    pb::FrameBytes { raw_bytes, bytes }
}

fn envelope_from(frame: Option<pb::FrameBytes>) -> Option<Envelope> {
    frame.map(|pb::FrameBytes { raw_bytes, bytes }| Envelope { raw_bytes, bytes })
}
