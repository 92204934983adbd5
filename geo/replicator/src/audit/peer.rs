//! `AuditPeerService`, through which other nodes of this region audit this node's replicas.

use std::sync::Arc;

use meridian_geo_protocol::audit::AskHeads;
use meridian_model::{GroupId, LogId, Offset};
use meridian_net::peer_identity::peer_identity;
use meridian_proto::geo::GetHeadsResponse;
use meridian_proto::internal as pb;
use meridian_proto::internal::audit_peer_service_server::AuditPeerService;
use meridian_proto::v1::Failure;
use tonic::{Request, Response, Status};

use super::ReplicaAudit;
use super::replicas::of_origins;
use crate::wire;

/// Serves audit requests from this node's replicas.
#[derive(Clone)]
pub struct AuditPeer(pub(crate) Arc<ReplicaAudit>);

fn log(bytes: &bytes::Bytes) -> Result<LogId, Failure> {
    wire::log_from(bytes).ok_or_else(|| Failure::invalid("log", "must be 16 bytes"))
}

fn asked(asked: Option<meridian_proto::geo::HeadsAsked>) -> Result<AskHeads, Failure> {
    asked.map(wire::asked_from).ok_or_else(|| Failure::invalid("asked", "is missing"))
}

#[tonic::async_trait]
impl AuditPeerService for AuditPeer {
    async fn list_logs(
        &self,
        request: Request<pb::ListLogsRequest>,
    ) -> Result<Response<pb::ListLogsResponse>, Status> {
        let peer = peer_identity(&request);
        let request = request.into_inner();
        peer.check(request.from_node)?;
        let group = GroupId(request.group);
        let logs = self.0.logs_here(group).map_err(|error| of_origins(&error))?;
        Ok(Response::new(pb::ListLogsResponse { logs: logs.iter().map(wire::kept_log).collect() }))
    }

    async fn get_heads(
        &self,
        request: Request<pb::GetGroupHeadsRequest>,
    ) -> Result<Response<GetHeadsResponse>, Status> {
        let peer = peer_identity(&request);
        let request = request.into_inner();
        peer.check(request.from_node)?;
        let (log, ask) = (log(&request.log)?, asked(request.asked)?);
        let heads = self.0.heads_here(GroupId(request.group), log, ask).await;
        let heads = heads.map_err(|error| of_origins(&error))?;
        Ok(Response::new(GetHeadsResponse { heads: heads.map(wire::heads) }))
    }

    async fn scrub_log(
        &self,
        request: Request<pb::ScrubLogRequest>,
    ) -> Result<Response<pb::ScrubLogResponse>, Status> {
        let peer = peer_identity(&request);
        let request = request.into_inner();
        peer.check(request.from_node)?;
        let scrubbed =
            self.0.scrub_here(GroupId(request.group), log(&request.log)?, Offset(request.from)).await;
        Ok(Response::new(scrubbed.map_err(|error| of_origins(&error))?))
    }
}
