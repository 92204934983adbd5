//! Opens producers.
//!
//! A named producer gets its next epoch, and every partition commits the fence before the call returns.

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::control_plane::ControlPlane;
use meridian_cluster::failures::{await_partition, of_control, of_refusal, of_route};
use meridian_cluster::routing::Routing;
use meridian_cluster::routing::{Leader, Routes};
use meridian_control::{ControlChange, ControlDone};
use meridian_machine::Command;
use meridian_machine::command::PartitionCommand;
use meridian_machine::partition::PartitionReply;
use meridian_model::topology::Placement;
use meridian_model::{ProducerId, TopicName, UnixMs};
use meridian_proto::internal as pb;
use meridian_proto::requests::topic_name;
use meridian_proto::v1::{ErrorReason, Failure, OpenProducerRequest, OpenProducerResponse};
use meridian_raft::transport::Links;
use meridian_raft::{ProposeError, Reply};
use meridian_replica::Replicas;
use tokio::time::Instant;

/// Timeout for the control group's change, and for fencing one partition including retries.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of one attempt to commit a fence.
const FENCE_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Opens producers.
pub struct Producers {
    /// Locates partitions and their leaders.
    pub routing: Arc<Routing>,
    /// The control group, which assigns epochs.
    pub control: Arc<ControlPlane>,
    /// The replicas on this node.
    pub registry: Arc<Replicas>,
    /// Connections to the other nodes.
    pub links: Arc<Links>,
}

impl Producers {
    /// Opens a producer, named or not.
    pub async fn open(&self, request: OpenProducerRequest) -> Result<OpenProducerResponse, Failure> {
        let topic = topic_name(&request.topic)?;
        await_partition(&self.routing, &topic, 0).await?;
        let partitions = self.routing.partitions(&topic).map_err(|error| of_route(&error))?;
        if request.name.is_empty() {
            return Ok(self.unnamed());
        }
        meridian_model::name::check("name", &request.name)
            .map_err(|error| Failure::invalid("name", error.to_string().trim_start_matches("name: ")))?;
        let change = ControlChange::OpenProducer {
            topic: topic.clone(),
            name: request.name,
            request_id: request.request_id,
        };
        let changed = self.control.change(change, OPEN_TIMEOUT).await.map_err(|error| of_control(&error))?;
        let ControlDone::ProducerOpened { producer, epoch } = changed.done else {
            let why =
                format!("unexpected reply from the control group when opening a producer on topic {topic}");
            return Err(Failure::new(ErrorReason::Internal, why));
        };
        let fences = (0..partitions).map(|partition| self.fence(&topic, partition, producer, epoch));
        for fenced in futures::future::join_all(fences).await {
            fenced?;
        }
        let opened_at_ms = self.links.clocks().now().0;
        Ok(OpenProducerResponse {
            producer_id: producer.0.to_vec().into(),
            epoch,
            opened_at_ms,
            ..Default::default()
        })
    }

    fn unnamed(&self) -> OpenProducerResponse {
        let high = u128::from(meridian_raft::runtime::next_random());
        let producer =
            ProducerId::from_u128(high << 64 | u128::from(meridian_raft::runtime::next_random()) | 1);
        let opened_at_ms = self.links.clocks().now().0;
        OpenProducerResponse {
            producer_id: producer.0.to_vec().into(),
            epoch: 1,
            opened_at_ms,
            ..Default::default()
        }
    }

    /// Commits the fence in one partition, through its leader on this node or another.
    pub async fn fence(
        &self,
        topic: &TopicName,
        partition: u32,
        producer: ProducerId,
        epoch: u32,
    ) -> Result<(), Failure> {
        let deadline = Instant::now() + OPEN_TIMEOUT;
        loop {
            let placement = self.routing.placement(topic, partition).map_err(|error| of_route(&error))?;
            let reply = match self.routing.leader_of(&placement) {
                Leader::Here => self.fence_here(topic, &placement, producer, epoch).await,
                Leader::Elsewhere(node) => {
                    let request = pb::FenceRequest {
                        group: placement.group.0,
                        producer_id: producer.0.to_vec().into(),
                        epoch,
                    };
                    let answer = match self.links.client(node) {
                        Ok(mut client) => {
                            tokio::time::timeout(FENCE_TIMEOUT, client.fence(request)).await.ok()
                        }
                        Err(_) => None,
                    };
                    let reply = match answer {
                        Some(Ok(answer)) => reply_of(topic, answer.into_inner()),
                        _ => Ok(None),
                    };
                    if matches!(reply, Ok(None)) {
                        self.routing.failed(placement.group, node);
                    }
                    reply
                }
                Leader::Unknown => Ok(None),
            };
            if let Some(done) = reply? {
                return done;
            }
            if Instant::now() >= deadline {
                let why = format!(
                    "cannot open the producer: partition {partition} of topic {topic} has no leader; try again"
                );
                return Err(Failure::new(ErrorReason::Unavailable, why));
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    async fn fence_here(
        &self,
        topic: &TopicName,
        placement: &Placement,
        producer: ProducerId,
        epoch: u32,
    ) -> Result<Option<Result<(), Failure>>, Failure> {
        reply_of(topic, self.serve(placement.group.0, producer, epoch).await)
    }

    /// Commits a fence in a group that this node leads.
    pub async fn serve(&self, group: u64, producer: ProducerId, epoch: u32) -> pb::FenceResponse {
        let again = pb::FenceResponse { not_leader: true, ..Default::default() };
        let Some(group) = self.registry.get(group.into()) else { return again };
        let stamp: UnixMs = group.stamp();
        let command = Command::Partition(PartitionCommand::Fence { stamp, producer, epoch });
        match group.propose(&command, FENCE_TIMEOUT).await {
            Ok((_, Reply::Partition(PartitionReply::Fenced { .. }))) => pb::FenceResponse::default(),
            Ok((_, Reply::Partition(PartitionReply::FenceStale { current }))) => {
                pb::FenceResponse { stale_current: Some(current), ..Default::default() }
            }
            Ok((_, Reply::Partition(PartitionReply::FenceRefused(refusal)))) => {
                let failure = of_refusal(&refusal);
                pb::FenceResponse {
                    refused_reason: failure.reason,
                    refused: failure.message,
                    ..Default::default()
                }
            }
            // Fencing is idempotent, so an unknown outcome is retried.
            Ok(_)
            | Err(
                ProposeError::NotLeader { .. }
                | ProposeError::Unavailable(_)
                | ProposeError::Indeterminate(_),
            ) => again,
        }
    }
}

fn reply_of(topic: &TopicName, answer: pb::FenceResponse) -> Result<Option<Result<(), Failure>>, Failure> {
    if answer.not_leader {
        return Ok(None);
    }
    if let Some(current) = answer.stale_current {
        let why =
            format!("another producer with the same name on topic {topic} took over with epoch {current}");
        return Err(Failure::new(ErrorReason::StaleEpoch, why).with("current", current));
    }
    if !answer.refused.is_empty() {
        let reason = ErrorReason::try_from(answer.refused_reason).unwrap_or(ErrorReason::Internal);
        return Err(Failure::new(reason, answer.refused));
    }
    Ok(Some(Ok(())))
}
