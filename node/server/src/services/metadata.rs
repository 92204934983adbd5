//! `MetadataService`: looks up a topic's partitions and their leaders.

use std::sync::Arc;

use meridian_cluster::failures::catch_up;
use meridian_cluster::resource::Resource;
use meridian_cluster::routing::Leader;
use meridian_cluster::routing::Routing;
use meridian_model::TopicName;
use meridian_model::topology::Topic;
use meridian_proto::requests::topic_name;
use meridian_proto::v1::metadata_service_server::MetadataService;
use meridian_proto::v1::{
    ErrorReason, Failure, LookupTopicRequest, LookupTopicResponse, NodeLocation, PartitionLocation,
};
use tonic::{Request, Response, Status};

/// Answers lookups from this node's replica of the control state.
#[derive(Clone)]
pub(crate) struct Metadata {
    pub(crate) routing: Arc<Routing>,
}

impl Metadata {
    fn find(&self, name: &TopicName) -> Result<(Option<Topic>, Vec<NodeLocation>), Failure> {
        let found = self.routing.control.with_state(|machine| {
            let nodes = machine.nodes().map(|record| NodeLocation {
                node: record.node.0,
                address: record.addresses.client.clone(),
                zone: record.zone.clone(),
            });
            (machine.topic(name).cloned(), nodes.collect())
        });
        let not_ready = || {
            let why = format!("node {} has not loaded the cluster metadata yet", self.routing.own.0);
            Failure::new(ErrorReason::Unavailable, why)
        };
        found.ok_or_else(not_ready)
    }
}

#[tonic::async_trait]
impl MetadataService for Metadata {
    async fn lookup_topic(
        &self,
        request: Request<LookupTopicRequest>,
    ) -> Result<Response<LookupTopicResponse>, Status> {
        let resource = Resource::topic(&request.get_ref().topic);
        let label = |failure: Failure| resource.label(failure);
        let name = topic_name(&request.into_inner().topic).map_err(label)?;
        let (mut topic, mut nodes) = self.find(&name).map_err(label)?;
        if topic.is_none() {
            catch_up(&self.routing.control).await.map_err(label)?;
            (topic, nodes) = self.find(&name).map_err(label)?;
        }
        let missing = || {
            Failure::new(ErrorReason::NotFound, format!("topic {name} does not exist")).with("field", "topic")
        };
        let topic = topic.ok_or_else(missing)?;
        let partitions = topic.partitions.iter().enumerate().map(|(number, placement)| PartitionLocation {
            partition: number as u32,
            log_id: placement.log.0.to_vec().into(),
            leader_node: match self.routing.leader_for_clients(placement) {
                Leader::Here => Some(self.routing.own.0),
                Leader::Elsewhere(node) => Some(node.0),
                Leader::Unknown => None,
            },
            replica_nodes: placement.replicas.iter().map(|replica| replica.node.0).collect(),
        });
        Ok(Response::new(LookupTopicResponse {
            topic: name.resource(),
            partitions: partitions.collect(),
            nodes,
        }))
    }
}
