//! `RegionsService`: waits until messages have been replicated to or from other regions.

mod causal_tokens;
mod geo_ack;

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use meridian_cluster::failures::{await_partition, of_route};
use meridian_cluster::forward::{Forwarder, following, forwarded, is_forwarded, led_elsewhere, of_read_at};
use meridian_cluster::resource::Resource;
use meridian_cluster::routing::Routing;
use meridian_geo_replicator::ActiveLinks;
use meridian_model::{GroupId, TopicName};
use meridian_proto::requests::topic_name;
use meridian_proto::v1::regions_service_client::RegionsServiceClient;
use meridian_proto::v1::regions_service_server::RegionsService;
use meridian_proto::v1::{
    AwaitCausalTokenRequest, AwaitCausalTokenResponse, AwaitRegionsRequest, AwaitRegionsResponse,
    CausalToken, ErrorReason, Failure, GetCausalTokenRequest, GetCausalTokenResponse,
};
use meridian_raft::transport::PeerChannel;
use meridian_replica::Replicas;
use prost::Message;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// Maximum time that one call waits.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Maximum size of a causal token in bytes, enough for some ten thousand logs.
const TOKEN_BYTES_MAX: usize = 1024 * 1024;

/// Handles each request at the leader of its partition.
#[derive(Clone)]
pub(crate) struct RegionsHandler {
    pub(crate) registry: Arc<Replicas>,
    pub(crate) routing: Arc<Routing>,
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) links: watch::Receiver<Option<ActiveLinks>>,
}

fn until(wait_ms_max: u64) -> Instant {
    Instant::now() + Duration::from_millis(wait_ms_max).min(WAIT_MAX)
}

impl RegionsHandler {
    /// Runs `here` if this node leads the partition, and otherwise forwards to the leader with `there`.
    async fn at_leader<T, A, B>(
        &self,
        (topic, partition): (&TopicName, u32),
        was_forwarded: bool,
        here: impl FnOnce(GroupId) -> A,
        there: impl Fn(RegionsServiceClient<PeerChannel>) -> B,
    ) -> Result<T, Status>
    where
        A: Future<Output = Result<T, Failure>>,
        B: Future<Output = Result<Response<T>, Status>>,
    {
        let resource = Resource::topic(&topic.resource()).partition(partition);
        let label = |failure: Failure| resource.label(failure);
        await_partition(&self.routing, topic, partition).await.map_err(label)?;
        let placement = self.routing.placement(topic, partition).map_err(|error| label(of_route(&error)))?;
        let Some(node) = led_elsewhere(&self.routing, &placement, was_forwarded).map_err(label)? else {
            return Ok(here(placement.group).await.map_err(label)?);
        };
        let there = &there;
        let ask = async |node| {
            let answer = there(self.forwarder.regions(node)?).await;
            answer.map_err(|status| of_read_at(node, ErrorReason::Unavailable, status))
        };
        let answer = following(&self.routing, (placement.group, node), ask).await;
        answer.map(Response::into_inner).map_err(|status| resource.label_status(status))
    }

    async fn partitions(&self, topic: &TopicName) -> Result<u32, Failure> {
        await_partition(&self.routing, topic, 0).await?;
        // The topic exists if its partition 0 does.
        self.routing.placement(topic, 0).map_err(|error| of_route(&error))?;
        let count = self
            .routing
            .control
            .with_state(|machine| machine.topic(topic).map(|found| found.partitions.len()));
        Ok(count.flatten().unwrap_or(0) as u32)
    }
}

#[tonic::async_trait]
impl RegionsService for RegionsHandler {
    async fn await_regions(
        &self,
        request: Request<AwaitRegionsRequest>,
    ) -> Result<Response<AwaitRegionsResponse>, Status> {
        let was_forwarded = is_forwarded(&request);
        let request = request.into_inner();
        let topic = topic_name(&request.topic)?;
        let here = |group| self.await_geo_ack(&topic, group, &request);
        let there = async |mut client: RegionsServiceClient<PeerChannel>| {
            client.await_regions(forwarded(request.clone())).await
        };
        let answer = self.at_leader((&topic, request.partition), was_forwarded, here, there).await?;
        Ok(Response::new(answer))
    }

    async fn get_causal_token(
        &self,
        request: Request<GetCausalTokenRequest>,
    ) -> Result<Response<GetCausalTokenResponse>, Status> {
        let was_forwarded = is_forwarded(&request);
        let request = request.into_inner();
        let topic = topic_name(&request.topic)?;
        let partitions = match request.partition {
            Some(partition) => vec![partition],
            None => {
                let count = self.partitions(&topic).await;
                (0..count.map_err(|failure| Resource::topic(&request.topic).label(failure))?).collect()
            }
        };
        let marks = partitions.into_iter().map(async |partition| {
            let here = |group| self.partition_token(partition, group);
            let there = async |mut client: RegionsServiceClient<PeerChannel>| {
                let request = GetCausalTokenRequest { partition: Some(partition), ..request.clone() };
                client.get_causal_token(forwarded(request)).await
            };
            self.at_leader((&topic, partition), was_forwarded, here, there).await
        });
        let mut token = CausalToken::default();
        for part in try_join_all(marks).await? {
            token.marks.extend(read_token(&part.token)?.marks);
        }
        let token = token.encode_to_vec();
        if token.len() > TOKEN_BYTES_MAX {
            let why = format!(
                "the causal token of topic {topic} would exceed {TOKEN_BYTES_MAX} bytes; request one per partition"
            );
            return Err(Failure::new(ErrorReason::Limit, why).into());
        }
        Ok(Response::new(GetCausalTokenResponse { token: token.into() }))
    }

    async fn await_causal_token(
        &self,
        request: Request<AwaitCausalTokenRequest>,
    ) -> Result<Response<AwaitCausalTokenResponse>, Status> {
        let was_forwarded = is_forwarded(&request);
        let request = request.into_inner();
        let topic = topic_name(&request.topic)?;
        let token =
            read_token(&request.token).map_err(|failure| Resource::topic(&request.topic).label(failure))?;
        let mut partitions: Vec<u32> = token.marks.iter().map(|mark| mark.partition).collect();
        partitions.sort_unstable();
        partitions.dedup();
        partitions.retain(|partition| request.partition.is_none_or(|only| only == *partition));
        let waits = partitions.into_iter().map(async |partition| {
            let marks = token.marks.iter().filter(|mark| mark.partition == partition).cloned().collect();
            let part = CausalToken { marks };
            let here = |group| self.await_token(&topic, group, &part, until(request.wait_ms_max));
            let there = async |mut client: RegionsServiceClient<PeerChannel>| {
                let (partition, token) = (Some(partition), part.encode_to_vec().into());
                let request = AwaitCausalTokenRequest { partition, token, ..request.clone() };
                client.await_causal_token(forwarded(request)).await
            };
            self.at_leader((&topic, partition), was_forwarded, here, there).await
        });
        let parts = try_join_all(waits).await?;
        Ok(Response::new(AwaitCausalTokenResponse {
            reached: parts.iter().all(|part| part.reached),
            missing_messages: parts.iter().map(|part| part.missing_messages).sum(),
        }))
    }
}

fn read_token(bytes: &[u8]) -> Result<CausalToken, Failure> {
    if bytes.len() > TOKEN_BYTES_MAX {
        return Err(Failure::invalid("token", format!("exceeds the limit of {TOKEN_BYTES_MAX} bytes")));
    }
    CausalToken::decode(bytes).map_err(|_| Failure::invalid("token", "is not a valid causal token"))
}
