//! The server and client of `AuditService`, through which regions read each other's hash chain heads.

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::failures::of_route;
use meridian_geo_link::{LinkReceiver, PartitionName, PeerCertificate, Regions};
use meridian_geo_protocol::audit::{AskHeads, Heads};
use meridian_model::home::TopicClaim;
use meridian_model::limits::RPC_BYTES_MAX;
use meridian_model::{LogId, Region, TopicName};
use meridian_net::acceptor::Peer;
use meridian_proto::geo as pb;
use meridian_proto::geo::audit_service_client::AuditServiceClient;
use meridian_proto::geo::audit_service_server::AuditService;
use meridian_proto::v1::{ErrorReason, Failure};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::ReplicaAudit;
use crate::transport::{GrpcTransport, hello};
use crate::wire;

/// How long the other region may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves audit requests from other regions.
pub(crate) struct RegionAuditService {
    pub(crate) receiver: Arc<LinkReceiver>,
    pub(crate) replicas: Arc<ReplicaAudit>,
}

#[tonic::async_trait]
impl AuditService for RegionAuditService {
    async fn get_heads(
        &self,
        request: Request<pb::GetHeadsRequest>,
    ) -> Result<Response<pb::GetHeadsResponse>, Status> {
        let peer = request.extensions().get::<Peer>().cloned().unwrap_or_else(Peer::unknown);
        let names = peer.names().to_vec();
        let request = request.into_inner();
        let malformed = |field: &str| Failure::invalid(field, "is missing or malformed");
        let hello = request.hello.and_then(wire::hello_from).ok_or_else(|| malformed("hello"))?;
        let topic = TopicName::new(&request.tenant, &request.namespace, &request.topic)
            .map_err(|error| Failure::invalid("topic", error))?;
        // Authorize first: a region that may not replicate into a namespace must not learn whether it exists.
        let authorized = self.receiver.authorize_audit(&PeerCertificate { names }, &hello, &topic);
        authorized.map_err(|why| Status::permission_denied(why.to_string()))?;
        if !peer.authenticate() {
            let why = "the geo listener has reached its connection limit";
            return Err(Failure::new(ErrorReason::Unavailable, why).into());
        }
        let log = wire::log_from(&request.log).ok_or_else(|| malformed("log"))?;
        let asked = request.asked.map(wire::asked_from).ok_or_else(|| malformed("asked"))?;
        let claim = wire::claim_from(request.claim).ok_or_else(|| malformed("claim"))?;
        if self.replicas.routing.control.with_state(|machine| machine.is_other_topic(&topic, claim.as_ref()))
            == Some(true)
        {
            let why = format!("topic {topic} in this region is a different topic with the same name");
            return Err(Failure::new(ErrorReason::NotFound, why).into());
        }
        let name = PartitionName { topic, partition: request.partition };
        let placement = self.replicas.placement(&name).map_err(|error| of_route(&error))?;
        let heads = self.replicas.heads(&placement, log, asked).await?;
        Ok(Response::new(pb::GetHeadsResponse { heads: heads.map(wire::heads) }))
    }
}

/// An audit client for one partition in another region.
pub(super) struct RemotePartition {
    /// One for each endpoint of the link.
    clients: Vec<AuditServiceClient<Channel>>,
    region: Region,
    hello: pb::Hello,
    name: PartitionName,
    claim: Option<pb::TopicClaim>,
}

impl RemotePartition {
    /// Creates a client from the link to the region `with`. Sends no request.
    pub(super) fn find(
        transport: &GrpcTransport,
        regions: &Regions,
        (name, claim): (&PartitionName, Option<TopicClaim>),
        with: &str,
    ) -> Result<Self, Failure> {
        let link = regions.links.values().find(|link| link.region.name() == with).ok_or_else(|| {
            Failure::new(ErrorReason::NotFound, format!("there is no link to region {with:?}"))
                .with("field", "region")
        })?;
        let client = |endpoint: &String| {
            let channel = transport.channel(endpoint);
            let channel = channel.map_err(|error| unreachable(&link.region, &error.to_string()))?;
            Ok(AuditServiceClient::new(channel).max_decoding_message_size(RPC_BYTES_MAX))
        };
        let clients = link.endpoints.iter().map(client).collect::<Result<Vec<_>, Failure>>()?;
        let (region, hello) = (link.region.clone(), wire::hello(hello(regions, link)));
        Ok(Self { clients, region, hello, name: name.clone(), claim: claim.map(wire::claim) })
    }

    /// Reads heads of a log from the first endpoint that responds. `None`: the region has nothing of the log.
    pub(super) async fn heads(&self, log: LogId, ask: AskHeads) -> Result<Option<Heads>, Failure> {
        let topic = &self.name.topic;
        let request = pb::GetHeadsRequest {
            hello: Some(self.hello.clone()),
            tenant: topic.tenant().into(),
            namespace: topic.namespace().into(),
            topic: topic.topic().into(),
            partition: self.name.partition,
            log: wire::log(log),
            asked: Some(wire::asked(ask)),
            claim: self.claim.clone(),
        };
        let mut failure = unreachable(&self.region, "the link has no endpoints");
        for client in &self.clients {
            let mut client = client.clone();
            let answer = tokio::time::timeout(RESPONSE_TIMEOUT, client.get_heads(request.clone())).await;
            failure = match answer {
                Ok(Ok(answer)) => {
                    let heads = answer.into_inner().heads.map(wire::heads_from);
                    return heads.map(|heads| heads.ok_or_else(wire::malformed)).transpose();
                }
                Ok(Err(status)) => self.failure_of(&status),
                Err(_) => unreachable(&self.region, "the request timed out"),
            };
            if failure.reason() != ErrorReason::Unavailable {
                break;
            }
        }
        Err(failure)
    }

    fn failure_of(&self, status: &Status) -> Failure {
        let region = &self.region;
        match Failure::told_by(status) {
            Some(failure) => {
                Failure { message: format!("region {region} responded: {}", failure.message), ..failure }
            }
            None if status.code() == tonic::Code::PermissionDenied => {
                let why = format!("region {region} denied the audit request: {}", status.message());
                Failure::new(ErrorReason::Conflict, why)
            }
            None => unreachable(region, status.message()),
        }
    }
}

fn unreachable(region: &Region, why: &str) -> Failure {
    Failure::new(ErrorReason::Unavailable, format!("region {region} is unreachable: {why}"))
}
