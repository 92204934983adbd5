//! Protobuf conversions for audit requests and responses.

use bytes::Bytes;
use meridian_geo_protocol::audit::{AskHeads, HEADS_MAX, HeadAt, Heads};
use meridian_model::{LogId, Offset};
use meridian_proto::geo as pb;
use meridian_proto::internal;
use meridian_proto::v1::{ErrorReason, Failure};

use super::{head, head_from, log_from, region_from};
use crate::audit::KeptLog;

/// The failure for an audit response that cannot be decoded.
pub(crate) fn malformed() -> Failure {
    Failure::new(ErrorReason::Internal, "the audit response is malformed")
}

pub(crate) fn log(log: LogId) -> Bytes {
    Bytes::copy_from_slice(&log.0)
}

pub(crate) fn asked(ask: AskHeads) -> pb::HeadsAsked {
    pb::HeadsAsked { from: ask.from.0, step: ask.step, count: ask.count.min(HEADS_MAX) as u32 }
}

pub(crate) fn asked_from(asked: pb::HeadsAsked) -> AskHeads {
    let count = (asked.count as usize).min(HEADS_MAX);
    AskHeads { from: Offset(asked.from), step: asked.step.max(1), count }
}

pub(crate) fn heads(heads: Heads) -> pb::Heads {
    let at = |at: &HeadAt| pb::HeadAt { offset: at.offset.0, head: head(at.head) };
    pb::Heads {
        start: heads.start.0,
        end: heads.end.0,
        unverified: heads.unverified,
        heads: heads.heads.iter().map(at).collect(),
    }
}

pub(crate) fn heads_from(sent: pb::Heads) -> Option<Heads> {
    let at = |at: &pb::HeadAt| Some(HeadAt { offset: Offset(at.offset), head: head_from(&at.head)? });
    Some(Heads {
        start: Offset(sent.start),
        end: Offset(sent.end),
        unverified: sent.unverified,
        heads: sent.heads.iter().map(at).collect::<Option<_>>()?,
    })
}

pub(crate) fn kept_log(kept: &KeptLog) -> internal::KeptLog {
    let origin = kept.origin.as_ref().map(ToString::to_string).unwrap_or_default();
    internal::KeptLog { log: log(kept.log), origin }
}

pub(crate) fn kept_log_from(sent: &internal::KeptLog) -> Option<KeptLog> {
    let origin = match sent.origin.is_empty() {
        true => None,
        false => Some(region_from(&sent.origin)?),
    };
    Some(KeptLog { log: log_from(&sent.log)?, origin })
}
