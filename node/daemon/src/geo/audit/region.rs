//! `AuditService`: what another region may ask about what is stored here; and asking it there.

use std::sync::Arc;
use std::time::Duration;

use meridian_geo_link::{Entry, Hello, PROTOCOL_VERSION, Place, Regions, Shown};
use meridian_geo_protocol::audit::{AskHeads, Heads};
use meridian_model::home::TopicClaim;
use meridian_model::limits::RPC_BYTES_MAX;
use meridian_model::link::Link;
use meridian_model::{LogId, Region, TopicName};
use meridian_proto::geo as pb;
use meridian_proto::geo::audit_service_client::AuditServiceClient;
use meridian_proto::geo::audit_service_server::AuditService;
use meridian_proto::v1::{ErrorReason, Failure};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::Copies;
use crate::entrance::Peer;
use crate::geo::carrier::GrpcCarrier;
use crate::geo::wire;
use crate::services::of_route;

/// How long the other region may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// What other regions may ask.
pub(crate) struct AuditsOfRegion {
    pub(in crate::geo) entry: Arc<Entry>,
    pub(in crate::geo) copies: Arc<Copies>,
}

#[tonic::async_trait]
impl AuditService for AuditsOfRegion {
    async fn get_heads(
        &self,
        request: Request<pb::GetHeadsRequest>,
    ) -> Result<Response<pb::GetHeadsResponse>, Status> {
        let peer = request.extensions().get::<Peer>().cloned().unwrap_or_else(Peer::unknown);
        let names = peer.names().to_vec();
        let request = request.into_inner();
        let nonsense = |field: &str| Failure::invalid(field, "makes no sense");
        let hello = request.hello.and_then(wire::hello_from).ok_or_else(|| nonsense("hello"))?;
        let topic = TopicName::new(&request.tenant, &request.namespace, &request.topic)
            .map_err(|error| Failure::invalid("topic", error))?;
        // Whoever may not ship into a namespace learns nothing of it, not even that it is there.
        let believed = self.entry.may_ask(&Shown { names }, &hello, &topic);
        believed.map_err(|why| Status::permission_denied(why.to_string()))?;
        if !peer.authenticate() {
            let why = "the geo listener has as many connections as it may";
            return Err(Failure::new(ErrorReason::Unavailable, why).into());
        }
        let log = wire::log_from(&request.log).ok_or_else(|| nonsense("log"))?;
        let asked = request.asked.map(wire::asked_from).ok_or_else(|| nonsense("asked"))?;
        let claim = wire::claim_from(request.claim).ok_or_else(|| nonsense("claim"))?;
        if self.copies.routing.control.look(|machine| machine.is_other_topic(&topic, claim.as_ref()))
            == Some(true)
        {
            let why = format!("{topic} is another topic of the same name here");
            return Err(Failure::new(ErrorReason::NotFound, why).into());
        }
        let place = Place { topic, partition: request.partition };
        let placement = self.copies.placement(&place).map_err(|error| of_route(&error))?;
        let heads = self.copies.heads(&placement, log, asked).await?;
        Ok(Response::new(pb::GetHeadsResponse { heads: heads.map(wire::heads) }))
    }
}

/// A partition in another region, to be asked.
pub(super) struct OtherRegion {
    /// One for each endpoint of the link.
    clients: Vec<AuditServiceClient<Channel>>,
    region: Region,
    hello: pb::Hello,
    place: Place,
    claim: Option<pb::TopicClaim>,
}

impl OtherRegion {
    /// By the link that there is to it. Nothing is asked yet.
    pub(super) fn find(
        carrier: &GrpcCarrier,
        regions: &Regions,
        (place, claim): (&Place, Option<TopicClaim>),
        with: &str,
    ) -> Result<Self, Failure> {
        let link = regions.links.values().find(|link| link.region.name() == with).ok_or_else(|| {
            Failure::new(ErrorReason::NotFound, format!("there is no link to a region {with:?}"))
                .with("field", "region")
        })?;
        let client = |endpoint: &String| {
            let channel = carrier.channel(endpoint);
            let channel = channel.map_err(|error| unreachable(&link.region, &error.to_string()))?;
            Ok(AuditServiceClient::new(channel).max_decoding_message_size(RPC_BYTES_MAX))
        };
        let clients = link.endpoints.iter().map(client).collect::<Result<Vec<_>, Failure>>()?;
        let (region, hello) = (link.region.clone(), wire::hello(hello(regions, link)));
        Ok(Self { clients, region, hello, place: place.clone(), claim: claim.map(wire::claim) })
    }

    /// Heads of a log there, by the first endpoint that answers. `None`: nothing of it is there.
    pub(super) async fn heads(&self, log: LogId, ask: AskHeads) -> Result<Option<Heads>, Failure> {
        let topic = &self.place.topic;
        let request = pb::GetHeadsRequest {
            hello: Some(self.hello.clone()),
            tenant: topic.tenant().into(),
            namespace: topic.namespace().into(),
            topic: topic.topic().into(),
            partition: self.place.partition,
            log: wire::log(log),
            asked: Some(wire::asked(ask)),
            claim: self.claim.clone(),
        };
        let mut failure = unreachable(&self.region, "the link has no endpoints");
        for client in &self.clients {
            let mut client = client.clone();
            let answer = tokio::time::timeout(ANSWER_MAX, client.get_heads(request.clone())).await;
            failure = match answer {
                Ok(Ok(answer)) => {
                    let heads = answer.into_inner().heads.map(wire::heads_from);
                    return heads.map(|heads| heads.ok_or_else(wire::nonsense)).transpose();
                }
                Ok(Err(status)) => self.why(&status),
                Err(_) => unreachable(&self.region, "it took too long to answer"),
            };
            if failure.reason() != ErrorReason::Unavailable {
                break;
            }
        }
        Err(failure)
    }

    fn why(&self, status: &Status) -> Failure {
        let region = &self.region;
        match Failure::told_by(status) {
            Some(told) => Failure { message: format!("{region} says: {}", told.message), ..told },
            None if status.code() == tonic::Code::PermissionDenied => {
                let why = format!("{region} does not let this region ask: {}", status.message());
                Failure::new(ErrorReason::Conflict, why)
            }
            None => unreachable(region, status.message()),
        }
    }
}

fn hello(regions: &Regions, link: &Link) -> Hello {
    Hello {
        version: PROTOCOL_VERSION,
        from: regions.here.clone(),
        to: link.region.clone(),
        cluster: regions.cluster,
        token: link.tokens.shown.clone(),
        level: regions.level,
    }
}

fn unreachable(region: &Region, why: &str) -> Failure {
    Failure::new(ErrorReason::Unavailable, format!("{region} cannot be asked: {why}"))
}
