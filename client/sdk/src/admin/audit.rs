//! Audits logs: compares them between regions, and rehashes them from disk.

use futures::FutureExt;
use meridian_model::{LogId, NodeId, Offset, Region};
use meridian_proto::admin as wire;

use super::Admin;
use super::geo::service;
use crate::Error;
use crate::metadata::log_id;

/// The comparison of one log between the local region and a remote one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComparedLog {
    /// The log id.
    pub log: LogId,
    /// The region where the log's messages were published.
    pub origin: String,
    /// The log's end in the local region.
    pub end_here: Offset,
    /// The log's end in the remote region, or `None` if that has none of it.
    pub end_there: Option<Offset>,
    /// The regions agree below this offset. `None` if they have no offsets in common.
    pub same_to: Option<Offset>,
    /// The first difference lies after `same_to` and no later than this offset. `None` if all common offsets agree.
    pub differs_at: Option<Offset>,
    /// The number of offsets that either region accepted without comparing hash chains. Agreement after them proves
    /// nothing about earlier offsets.
    pub unverified: u64,
}

/// The result of rehashing a part of one replica's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScrubbedPart {
    /// The log was verified up to this offset, where the next part starts.
    pub to: Offset,
    /// The log's end on that node. The scrub is complete when `to` reaches it.
    pub end: Offset,
    /// The number of batches hashed.
    pub batches: u64,
    /// The bytes hashed.
    pub bytes: u64,
    /// The number of offsets that the replica does not store and so could not verify.
    pub unverifiable: u64,
    /// A description of the first corruption after `to`, if any was found.
    pub damage: Option<String>,
}

impl Admin {
    /// Compares every log of a partition with another region by their hash chains, which takes seconds at any size. It
    /// needs a link to that region, but no leader on either side.
    pub async fn compare_logs(
        &self,
        topic: &str,
        partition: u32,
        region: &Region,
    ) -> Result<Vec<ComparedLog>, Error> {
        let what = format!("compare {topic} partition {partition} with region {region}");
        let request = wire::CompareLogsRequest { topic: topic.into(), partition, region: region.to_string() };
        let call = self.shared.call(&what, |channel| {
            let request = request.clone();
            async move { service(channel).compare_logs(request).await }.boxed()
        });
        call.await?.logs.into_iter().map(compared).collect()
    }

    /// Reads a small part of a log from the disk of `node` and verifies its hashes. A `log` of `None` means the
    /// partition's own log. To scrub the whole log, repeat the call from the returned `to` until that reaches `end`.
    pub async fn scrub_log(
        &self,
        topic: &str,
        partition: u32,
        log: Option<LogId>,
        node: NodeId,
        from: Offset,
    ) -> Result<ScrubbedPart, Error> {
        let what = format!("scrub {topic} partition {partition} on node {}", node.0);
        let log_id = log.map(|log| log.0.to_vec().into()).unwrap_or_default();
        let (topic, node, from) = (topic.into(), node.0, from.0);
        let request = wire::ScrubLogRequest { topic, partition, log_id, node, from };
        let call = self.shared.call(&what, |channel| {
            let request = request.clone();
            async move { service(channel).scrub_log(request).await }.boxed()
        });
        let part = call.await?;
        Ok(ScrubbedPart {
            to: Offset(part.to),
            end: Offset(part.end),
            batches: part.batches,
            bytes: part.bytes,
            unverifiable: part.unverifiable,
            damage: part.damage,
        })
    }
}

fn compared(log: wire::ComparedLog) -> Result<ComparedLog, Error> {
    Ok(ComparedLog {
        log: log_id(&log.log_id)?,
        origin: log.origin,
        end_here: Offset(log.end_here),
        end_there: log.end_there.map(Offset),
        same_to: log.same_to.map(Offset),
        differs_at: log.difference.map(|difference| Offset(difference.at)),
        unverified: log.unverified,
    })
}
