//! Audits: what this region has of a partition's logs beside what another region has, and beside its own disks.
//!
//! Heads are asked of whoever has a copy, here or there, and compared by `geo/protocol`. Nobody needs to lead anything,
//! so an audit also works where a region has lost its quorums.

mod copies;
mod peer;
mod region;

use std::sync::Arc;

use meridian_geo_link::{Place, Regions};
use meridian_geo_protocol::audit::{AskHeads, Comparison, Heads, Verdict};
use meridian_model::{LogId, NodeId, Offset, Region};
use meridian_proto::admin as pb;
use meridian_proto::v1::{ErrorReason, Failure};

pub(crate) use self::copies::Copies;
pub(crate) use self::peer::AuditsOfNode;
pub(crate) use self::region::AuditsOfRegion;
use self::region::OtherRegion;
use super::carrier::GrpcCarrier;
use super::directory::Directory;
use super::wire;
use crate::services::of_route;

/// Heads that tell where a log begins and ends.
const ENDS: AskHeads = AskHeads { from: Offset(0), step: 1, count: 1 };

/// A log that a partition has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeptLog {
    pub(super) log: LogId,
    /// `None`: it was published here.
    pub(super) origin: Option<Region>,
}

/// Compares and scrubs, for operators.
#[derive(Clone)]
pub(crate) struct Auditor {
    pub(super) copies: Arc<Copies>,
    pub(super) directory: Directory,
    pub(super) carrier: Arc<GrpcCarrier>,
}

impl Auditor {
    /// Every log of a partition, beside what another region has of it.
    pub(crate) async fn compare(&self, place: &Place, with: &str) -> Result<Vec<pb::ComparedLog>, Failure> {
        let regions = self.regions()?;
        let claim = self.copies.routing.control.look(|machine| machine.claim(machine.topic(&place.topic)?));
        let other = OtherRegion::find(&self.carrier, &regions, (place, claim.flatten()), with)?;
        let placement = self.copies.placement(place).map_err(|error| of_route(&error))?;
        let mut compared = Vec::new();
        for kept in self.copies.logs(&placement).await? {
            let ours = |ask| self.copies.heads(&placement, kept.log, ask);
            let theirs = |ask| other.heads(kept.log, ask);
            let origin = kept.origin.as_ref().unwrap_or(&regions.here).to_string();
            let compared_log = compare(ours, theirs).await?;
            compared.push(pb::ComparedLog { log_id: wire::log(kept.log), origin, ..compared_log });
        }
        Ok(compared)
    }

    /// A part of one node's copy of a log, hashed anew. `log` of `None`: the partition's own one.
    pub(crate) async fn scrub(
        &self,
        place: &Place,
        log: Option<LogId>,
        node: NodeId,
        from: Offset,
    ) -> Result<pb::ScrubLogResponse, Failure> {
        let placement = self.copies.placement(place).map_err(|error| of_route(&error))?;
        let log = match log {
            Some(log) => log,
            None => self.copies.logs(&placement).await?.first().map_or(placement.log, |own| own.log),
        };
        let scrubbed = self.copies.scrub(&placement, node, log, from).await?;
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
        let none = || Failure::new(ErrorReason::Conflict, "this cluster is no region: there is no other one");
        self.directory.borrow().clone().ok_or_else(none)
    }
}

/// Finds by bisection what both sides have of a log, and where they part.
async fn compare<A, B>(
    ours: impl Fn(AskHeads) -> A,
    theirs: impl Fn(AskHeads) -> B,
) -> Result<pb::ComparedLog, Failure>
where
    A: Future<Output = Result<Option<Heads>, Failure>>,
    B: Future<Output = Result<Option<Heads>, Failure>>,
{
    let gone = || Failure::new(ErrorReason::Unavailable, "a log was removed meanwhile; ask again");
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
