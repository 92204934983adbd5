//! Reads and scrubs a partition's replicas in this region, on this node or another.

use std::sync::Arc;
use std::time::Duration;

use meridian_api::{Audit, OriginRefusal, Origins, OriginsError};
use meridian_cluster::routing::Routing;
use meridian_cluster::routing::{Leader, RouteError};
use meridian_geo_link::PartitionName;
use meridian_geo_protocol::audit::{AskHeads, Heads};
use meridian_machine::partition::PartitionMachine;
use meridian_model::topology::Placement;
use meridian_model::{GroupId, LogId, NodeId, Offset, OffsetRange};
use meridian_proto::internal as pb;
use meridian_proto::internal::audit_peer_service_client::AuditPeerServiceClient;
use meridian_proto::v1::{ErrorReason, Failure};
use meridian_raft::transport::{Links, PeerChannel};
use tonic::{Response, Status};

use super::{ENDS, KeptLog};
use crate::wire;

/// How long another node may take to respond. It may have to read part of a log.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// Approximate number of bytes hashed by one scrub request.
const SCRUB_BYTES: usize = 32 * 1024 * 1024;

/// Gives audits access to the replicas in this region.
pub(crate) struct ReplicaAudit {
    pub(crate) routing: Arc<Routing>,
    pub(crate) links: Arc<Links>,
    pub(crate) origins: Arc<dyn Origins>,
    pub(crate) audit: Arc<dyn Audit>,
}

type Client = AuditPeerServiceClient<PeerChannel>;

impl ReplicaAudit {
    pub(super) fn placement(&self, name: &PartitionName) -> Result<Placement, RouteError> {
        self.routing.placement(&name.topic, name.partition)
    }

    /// Lists the logs of a partition, starting with the one that it currently publishes to.
    pub(super) async fn logs(&self, placement: &Placement) -> Result<Vec<KeptLog>, Failure> {
        let group = placement.group;
        let here = || std::future::ready(self.logs_here(group));
        let there = async |mut client: Client| {
            let request = pb::ListLogsRequest { from_node: self.routing.own.0, group: group.0 };
            let logs = client.list_logs(request).await?.into_inner().logs;
            Ok(logs.iter().filter_map(wire::kept_log_from).collect())
        };
        self.on_any_replica(placement, here, there).await
    }

    /// Reads heads of a log from any replica. `None`: the replica has nothing of the log.
    pub(super) async fn heads(
        &self,
        placement: &Placement,
        log: LogId,
        ask: AskHeads,
    ) -> Result<Option<Heads>, Failure> {
        let here = || self.heads_here(placement.group, log, ask);
        let there = async |mut client: Client| {
            let (from_node, group) = (self.routing.own.0, placement.group.0);
            let asked = Some(wire::asked(ask));
            let request = pb::GetGroupHeadsRequest { from_node, group, log: wire::log(log), asked };
            let heads = client.get_heads(request).await?.into_inner().heads;
            Ok(heads.map(|heads| wire::heads_from(heads).ok_or_else(wire::malformed)).transpose()?)
        };
        self.on_any_replica(placement, here, there).await
    }

    /// Rehashes part of one node's replica of a log.
    pub(super) async fn scrub(
        &self,
        placement: &Placement,
        node: NodeId,
        log: LogId,
        from: Offset,
    ) -> Result<pb::ScrubLogResponse, Failure> {
        if !placement.replicas.iter().any(|replica| replica.node == node) {
            let why = format!("{node} has no replica of the partition (Raft group {})", placement.group.0);
            return Err(Failure::new(ErrorReason::ReplicaUnavailable, why));
        }
        if node == self.routing.own {
            return self.scrub_here(placement.group, log, from).await.map_err(|error| of_origins(&error));
        }
        let (from_node, group) = (self.routing.own.0, placement.group.0);
        let request = pb::ScrubLogRequest { from_node, group, log: wire::log(log), from: from.0 };
        let mut client = self.client(node)?;
        with_timeout(client.scrub_log(request))
            .await
            .map(Response::into_inner)
            .map_err(|why| of_node(node, &why))
    }

    pub(super) fn logs_here(&self, group: GroupId) -> Result<Vec<KeptLog>, OriginsError> {
        let others = self.origins.origins(group)?;
        let own = |machine: &PartitionMachine| {
            let own = machine.own_logs().rev().map(|own| KeptLog { log: own.log, origin: None });
            own.collect::<Vec<_>>()
        };
        let own = self.routing.registry.get(group).and_then(|group| group.view().partition(own));
        let others = others
            .into_iter()
            .map(|origin| KeptLog { log: origin.log, origin: Some(origin.coverage.origin) });
        Ok(own.unwrap_or_default().into_iter().chain(others).collect())
    }

    pub(super) async fn heads_here(
        &self,
        group: GroupId,
        log: LogId,
        ask: AskHeads,
    ) -> Result<Option<Heads>, OriginsError> {
        match self.audit.heads(group, log, ask).await {
            Ok(heads) => Ok(Some(heads)),
            Err(OriginsError::Refused(OriginRefusal::Unknown | OriginRefusal::NoRegion)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn scrub_here(
        &self,
        group: GroupId,
        log: LogId,
        from: Offset,
    ) -> Result<pb::ScrubLogResponse, OriginsError> {
        let end = self.audit.heads(group, log, ENDS).await?.end;
        let done = self.audit.scrub(group, log, OffsetRange::new(from, end), SCRUB_BYTES).await?;
        Ok(pb::ScrubLogResponse {
            to: done.to.0,
            end: end.0,
            batches: done.batches,
            bytes: done.bytes,
            unverifiable: done.unverifiable,
            damage: done.damage.map(|damage| damage.to_string()),
        })
    }

    /// Tries the replicas in turn until one succeeds, starting with the leader, which is the most up to date.
    async fn on_any_replica<T, A, B>(
        &self,
        placement: &Placement,
        here: impl Fn() -> A,
        there: impl Fn(Client) -> B,
    ) -> Result<T, Failure>
    where
        A: Future<Output = Result<T, OriginsError>>,
        B: Future<Output = Result<T, Status>>,
    {
        let leader = match self.routing.leader_of(placement) {
            Leader::Here => Some(self.routing.own),
            Leader::Elsewhere(node) => Some(node),
            Leader::Unknown => None,
        };
        let others = placement.replicas.iter().map(|replica| replica.node);
        let nodes = leader.into_iter().chain(others.filter(|node| Some(*node) != leader));
        let no_replica = format!("the partition (Raft group {}) has no replica", placement.group.0);
        let mut failure = Failure::new(ErrorReason::ReplicaUnavailable, no_replica);
        for node in nodes {
            let answer = match node == self.routing.own {
                true => here().await.map_err(|error| of_origins(&error)),
                false => match self.client(node) {
                    Ok(client) => with_timeout(there(client)).await.map_err(|why| of_node(node, &why)),
                    Err(failure) => Err(failure),
                },
            };
            match answer {
                Ok(answer) => return Ok(answer),
                Err(why) => failure = why,
            }
        }
        Err(failure)
    }

    fn client(&self, node: NodeId) -> Result<Client, Failure> {
        let unreachable =
            |_| Failure::new(ErrorReason::ReplicaUnavailable, format!("{node} cannot be reached"));
        Ok(AuditPeerServiceClient::new(self.links.channel(node).map_err(unreachable)?))
    }
}

async fn with_timeout<T>(answer: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let late = |_| Err(Status::deadline_exceeded("the request timed out"));
    tokio::time::timeout(RESPONSE_TIMEOUT, answer).await.unwrap_or_else(late)
}

fn of_node(node: NodeId, status: &Status) -> Failure {
    Failure::told_by(status).unwrap_or_else(|| {
        Failure::new(ErrorReason::ReplicaUnavailable, format!("{node}: {}", status.message()))
    })
}

pub(super) fn of_origins(error: &OriginsError) -> Failure {
    let reason = match error {
        OriginsError::Refused(OriginRefusal::Unknown) => ErrorReason::NotFound,
        OriginsError::BeyondEnd { .. } => ErrorReason::InvalidArgument,
        _ => ErrorReason::ReplicaUnavailable,
    };
    Failure::new(reason, error.to_string())
}
