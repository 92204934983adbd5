//! Audits, which compare a partition's logs with another region's and scrub them on this region's disks.
//!
//! Hash chain heads are read from any replica, in either region, and compared by `geo/protocol`. No leader is needed,
//! so an audit also works in a region that has lost its quorums.

mod peer;
mod region;
mod replicas;

use std::sync::Arc;

use meridian_cluster::failures::of_route;
use meridian_geo_link::{PartitionName, Regions};
use meridian_geo_protocol::audit::{AskHeads, Comparison, Heads, Verdict};
use meridian_model::{LogId, NodeId, Offset, Region};
use meridian_proto::admin as pb;
use meridian_proto::v1::{ErrorReason, Failure};

pub use self::peer::AuditPeer;
pub(crate) use self::region::RegionAuditService;
use self::region::RemotePartition;
pub(crate) use self::replicas::ReplicaAudit;
use crate::directory::Directory;
use crate::transport::GrpcTransport;
use crate::wire;

/// The smallest heads request, used to learn where a log starts and ends.
const ENDS: AskHeads = AskHeads { from: Offset(0), step: 1, count: 1 };

/// A log that a partition stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeptLog {
    pub(super) log: LogId,
    /// The origin region. `None`: this region.
    pub(super) origin: Option<Region>,
}

/// Compares and scrubs logs for the admin API.
#[derive(Clone)]
pub struct Auditor {
    pub(super) replicas: Arc<ReplicaAudit>,
    pub(super) directory: Directory,
    pub(super) transport: Arc<GrpcTransport>,
}

impl Auditor {
    /// Compares every log of a partition with what the region `with` holds of it.
    pub async fn compare(&self, name: &PartitionName, with: &str) -> Result<Vec<pb::ComparedLog>, Failure> {
        let regions = self.regions()?;
        let claim =
            self.replicas.routing.control.with_state(|machine| machine.claim(machine.topic(&name.topic)?));
        let other = RemotePartition::find(&self.transport, &regions, (name, claim.flatten()), with)?;
        let placement = self.replicas.placement(name).map_err(|error| of_route(&error))?;
        let mut compared = Vec::new();
        for kept in self.replicas.logs(&placement).await? {
            let ours = |ask| self.replicas.heads(&placement, kept.log, ask);
            let theirs = |ask| other.heads(kept.log, ask);
            let origin = kept.origin.as_ref().unwrap_or(&regions.here).to_string();
            let compared_log = compare(name, ours, theirs).await?;
            compared.push(pb::ComparedLog { log_id: wire::log(kept.log), origin, ..compared_log });
        }
        Ok(compared)
    }

    /// Rehashes part of one node's replica of a log, starting at `from`. If `log` is `None`, the partition's own log is
    /// scrubbed.
    pub async fn scrub(
        &self,
        name: &PartitionName,
        log: Option<LogId>,
        node: NodeId,
        from: Offset,
    ) -> Result<pb::ScrubLogResponse, Failure> {
        let placement = self.replicas.placement(name).map_err(|error| of_route(&error))?;
        let log = match log {
            Some(log) => log,
            None => self.replicas.logs(&placement).await?.first().map_or(placement.log, |own| own.log),
        };
        let scrubbed = self.replicas.scrub(&placement, node, log, from).await?;
        Ok(pb::ScrubLogResponse {
            to: scrubbed.to,
            end: scrubbed.end,
            batches: scrubbed.batches,
            bytes: scrubbed.bytes,
            unverifiable: scrubbed.unverifiable,
            damage: scrubbed.damage,
        })
    }

    fn regions(&self) -> Result<Arc<Regions>, Failure> {
        let none = || {
            Failure::new(
                ErrorReason::Conflict,
                "this cluster does not belong to a region, so it has no other region to compare with",
            )
        };
        self.directory.borrow().clone().ok_or_else(none)
    }
}

/// Finds by bisection how far both sides of a log agree, and where they diverge.
async fn compare<A, B>(
    name: &PartitionName,
    ours: impl Fn(AskHeads) -> A,
    theirs: impl Fn(AskHeads) -> B,
) -> Result<pb::ComparedLog, Failure>
where
    A: Future<Output = Result<Option<Heads>, Failure>>,
    B: Future<Output = Result<Option<Heads>, Failure>>,
{
    let gone = || {
        let PartitionName { topic, partition } = name;
        let why = format!(
            "a log of partition {partition} of topic {topic} was removed during the audit; try again"
        );
        Failure::new(ErrorReason::Unavailable, why)
    };
    let here = ours(ENDS).await?.ok_or_else(gone)?;
    let mut compared = pb::ComparedLog { end_here: here.end.0, ..pb::ComparedLog::default() };
    let Some(there) = theirs(ENDS).await? else { return Ok(compared) };
    compared.end_there = Some(there.end.0);
    compared.unverified = here.unverified.max(there.unverified);
    let mut comparison = Comparison::new(&here, &there);
    let verdict = loop {
        match comparison.ask() {
            Err(verdict) => break verdict,
            Ok(ask) => {
                let (here, there) =
                    (ours(ask).await?.ok_or_else(gone)?, theirs(ask).await?.ok_or_else(gone)?);
                comparison.take(&here.heads, &there.heads);
            }
        }
    };
    match verdict {
        Verdict::Same { to } => compared.same_to = to.map(|to| to.0),
        Verdict::Differ { after, at, ours, theirs } => {
            let (head_here, head_there) = (wire::head(ours), wire::head(theirs));
            compared.same_to = after.map(|after| after.0);
            compared.difference = Some(pb::LogDifference { at: at.0, head_here, head_there });
        }
    }
    Ok(compared)
}
