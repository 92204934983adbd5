//! Copies of partitions in this region, wherever they are.

use std::sync::Arc;
use std::time::Duration;

use meridian_commitlog::{Audit, Origins, OriginsError, OriginsRefusal};
use meridian_geo_link::Place;
use meridian_geo_protocol::audit::{AskHeads, Heads};
use meridian_machine::partition::PartitionMachine;
use meridian_model::topology::Placement;
use meridian_model::{GroupId, LogId, NodeId, Offset, OffsetRange};
use meridian_proto::internal as pb;
use meridian_proto::internal::audit_peer_service_client::AuditPeerServiceClient;
use meridian_proto::v1::{ErrorReason, Failure};
use meridian_publish::{Leader, RouteError};
use meridian_raft::network::{Links, PeerChannel};
use tonic::{Response, Status};

use super::{ENDS, KeptLog};
use crate::geo::wire;
use crate::routes::Routing;

/// How long another node may take to answer: a part of a log may have to be read.
const ANSWER_MAX: Duration = Duration::from_secs(30);
/// About so many bytes are hashed in one go.
const SCRUB_BYTES: usize = 32 * 1024 * 1024;

/// The way to what is stored in this region.
pub(crate) struct Copies {
    pub(in crate::geo) routing: Arc<Routing>,
    pub(in crate::geo) links: Arc<Links>,
    pub(in crate::geo) origins: Arc<dyn Origins>,
    pub(in crate::geo) audit: Arc<dyn Audit>,
}

type Client = AuditPeerServiceClient<PeerChannel>;

impl Copies {
    pub(super) fn placement(&self, place: &Place) -> Result<Placement, RouteError> {
        self.routing.placement(&place.topic, place.partition)
    }

    /// The logs of a partition, the one first that it publishes to.
    pub(super) async fn logs(&self, placement: &Placement) -> Result<Vec<KeptLog>, Failure> {
        let group = placement.group;
        let here = || std::future::ready(self.logs_here(group));
        let there = async |mut client: Client| {
            let request = pb::ListLogsRequest { from_node: self.routing.own.0, group: group.0 };
            let logs = client.list_logs(request).await?.into_inner().logs;
            Ok(logs.iter().filter_map(wire::kept_log_from).collect())
        };
        self.somewhere(placement, here, there).await
    }

    /// Heads of a log, from a copy. `None`: nothing of it is there.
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
            Ok(heads.map(|heads| wire::heads_from(heads).ok_or_else(wire::nonsense)).transpose()?)
        };
        self.somewhere(placement, here, there).await
    }

    /// Hashes a part of one node's copy of a log.
    pub(super) async fn scrub(
        &self,
        placement: &Placement,
        node: NodeId,
        log: LogId,
        from: Offset,
    ) -> Result<pb::ScrubLogResponse, Failure> {
        if !placement.replicas.iter().any(|replica| replica.node == node) {
            let why = format!("{node} has no copy of the partition");
            return Err(Failure::new(ErrorReason::ReplicaUnavailable, why));
        }
        if node == self.routing.own {
            return self.scrub_here(placement.group, log, from).await.map_err(|error| of_origins(&error));
        }
        let (from_node, group) = (self.routing.own.0, placement.group.0);
        let request = pb::ScrubLogRequest { from_node, group, log: wire::log(log), from: from.0 };
        let mut client = self.client(node)?;
        in_time(client.scrub_log(request)).await.map(Response::into_inner).map_err(|why| of_node(node, &why))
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
            Err(OriginsError::Refused(OriginsRefusal::Unknown | OriginsRefusal::NoRegion)) => Ok(None),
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

    /// Asks one copy after the other until one answers: the leader's first, which is behind nobody.
    async fn somewhere<T, A, B>(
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
        let mut failure = Failure::new(ErrorReason::ReplicaUnavailable, "the partition has no copy");
        for node in nodes {
            let answer = match node == self.routing.own {
                true => here().await.map_err(|error| of_origins(&error)),
                false => match self.client(node) {
                    Ok(client) => in_time(there(client)).await.map_err(|why| of_node(node, &why)),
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

async fn in_time<T>(answer: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let late = |_| Err(Status::deadline_exceeded("it took too long to answer"));
    tokio::time::timeout(ANSWER_MAX, answer).await.unwrap_or_else(late)
}

fn of_node(node: NodeId, status: &Status) -> Failure {
    Failure::told_by(status).unwrap_or_else(|| {
        Failure::new(ErrorReason::ReplicaUnavailable, format!("{node}: {}", status.message()))
    })
}

pub(super) fn of_origins(error: &OriginsError) -> Failure {
    let reason = match error {
        OriginsError::Refused(OriginsRefusal::Unknown) => ErrorReason::NotFound,
        OriginsError::BeyondEnd { .. } => ErrorReason::InvalidArgument,
        _ => ErrorReason::ReplicaUnavailable,
    };
    Failure::new(reason, error.to_string())
}
