//! `ReadService`: reads a partition's log and reports its bounds.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, TryStreamExt};
use meridian_api::ReadCommitted;
use meridian_cluster::failures::{await_partition, of_read, of_route};
use meridian_cluster::forward::{Forwarder, following, forwarded, is_forwarded, led_elsewhere, of_read_at};
use meridian_cluster::resource::Resource;
use meridian_cluster::routing::Routing;
use meridian_consume::reading::{Answers, ReadBudget, Reading};
use meridian_consume_core::ReadSession;
use meridian_model::{GroupId, NodeId, TopicName};
use meridian_proto::requests::{self, topic_name};
use meridian_proto::v1::read_service_server::ReadService;
use meridian_proto::v1::{
    ErrorReason, Failure, GetLogRequest, GetLogResponse, ReadFormat, ReadRequest, ReadResponse,
};
use meridian_publish::ClientConnection;
use meridian_quota::Quotas;
use meridian_replica::Replicas;
use tonic::{Request, Response, Status};

use super::errors::partition_moved;

/// How long a quorum may take to confirm the leader before a read.
const CONFIRM_MAX: Duration = Duration::from_secs(3);

/// Reads from a local replica, or forwards the request to the node that has one.
#[derive(Clone)]
pub(crate) struct Read {
    pub(crate) registry: Arc<Replicas>,
    pub(crate) routing: Arc<Routing>,
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) read_budget: ReadBudget,
    pub(crate) quotas: Arc<Quotas>,
}

/// The error reason for a read whose target node is unreachable.
fn unreachable_reason(replica: Option<u64>) -> ErrorReason {
    match replica {
        Some(_) => ErrorReason::ReplicaUnavailable,
        None => ErrorReason::Unavailable,
    }
}

type Pages = Pin<Box<dyn Stream<Item = Result<ReadResponse, Status>> + Send>>;

enum ReadTarget {
    Local(GroupId),
    Remote(GroupId, NodeId),
}

impl Read {
    /// Decides where to read: at the requested replica, or else at the leader.
    async fn locate(
        &self,
        topic: &TopicName,
        partition: u32,
        replica: Option<u64>,
        forwarded: bool,
    ) -> Result<ReadTarget, Failure> {
        await_partition(&self.routing, topic, partition).await?;
        let placement = self.routing.placement(topic, partition).map_err(|error| of_route(&error))?;
        if let Some(node) = replica.map(NodeId) {
            let held = placement.replicas.iter().any(|replica| replica.node == node);
            return match held {
                false => Err(Failure::new(
                    ErrorReason::ReplicaUnavailable,
                    format!("node {} has no replica of partition {partition} of topic {topic}", node.0),
                )),
                true if node == self.routing.own => Ok(ReadTarget::Local(placement.group)),
                true if forwarded => {
                    let why = format!("a read of partition {partition} of topic {topic} was forwarded twice");
                    Err(Failure::new(ErrorReason::Protocol, why))
                }
                true => Ok(ReadTarget::Remote(placement.group, node)),
            };
        }
        Ok(match led_elsewhere(&self.routing, &placement, forwarded)? {
            None => ReadTarget::Local(placement.group),
            Some(node) => ReadTarget::Remote(placement.group, node),
        })
    }

    /// Calls only `node` if the request names a replica. Otherwise calls the leader, following leader changes.
    async fn call_node<T, A>(
        &self,
        (group, node): (GroupId, NodeId),
        replica_node: Option<u64>,
        call: impl Fn(NodeId) -> A,
    ) -> Result<T, Status>
    where
        A: Future<Output = Result<T, Status>>,
    {
        match replica_node {
            Some(_) => call(node).await,
            None => following(&self.routing, (group, node), call).await,
        }
    }

    /// Confirms leadership with a quorum. Everything that was acked before the call is then applied on this node.
    async fn confirm(&self, group: GroupId) -> Result<(), Failure> {
        let gone = || partition_moved(&self.routing, group);
        let group = self.registry.get(group).ok_or_else(gone)?;
        let confirmed = group.linearizable(CONFIRM_MAX).await;
        confirmed.map(|_| ()).map_err(|error| Failure::new(ErrorReason::Unavailable, error.to_string()))
    }

    async fn open(&self, request: Request<ReadRequest>) -> Result<Pages, Status> {
        let (was_forwarded, connection) = (is_forwarded(&request), ClientConnection::of(&request));
        let request = request.into_inner();
        let topic = topic_name(&request.topic)?;
        let target = self.locate(&topic, request.partition, request.replica_node, was_forwarded).await?;
        let (meter, read_budget) = (self.quotas.meter(&topic), self.read_budget.of(topic.tenant()));
        connection.count(&topic, &meter).await?;
        let group = match target {
            ReadTarget::Local(group) => group,
            ReadTarget::Remote(group, node) => {
                let reason = unreachable_reason(request.replica_node);
                let read = async |node| {
                    let answer = self.forwarder.read(node)?.read(forwarded(request.clone())).await;
                    answer.map_err(|status| of_read_at(node, reason, status))
                };
                let answer = self.call_node((group, node), request.replica_node, read).await?;
                // The other node charges the pages. Delaying them here would leave its stream unread, and use up the
                // flow-control window of a connection that Raft shares.
                return Ok(Box::pin(read_budget.passed_on(answer.into_inner())));
            }
        };
        if request.replica_node.is_none() {
            self.confirm(group).await?;
        }
        let start = requests::start(request.start);
        let log: Arc<dyn ReadCommitted> = Arc::clone(&self.registry) as _;
        let session =
            ReadSession::open(log, group, start, request.clamp).await.map_err(|error| of_read(&error))?;
        let answers = Answers {
            from: session.position(),
            decode: request.format() == ReadFormat::Messages,
            left: (request.messages_max > 0).then_some(request.messages_max),
        };
        let reading = Reading { session, answers, follow: request.follow, meter };
        Ok(Box::pin(reading.stream(read_budget)))
    }

    async fn describe(&self, request: Request<GetLogRequest>) -> Result<Response<GetLogResponse>, Status> {
        let was_forwarded = is_forwarded(&request);
        let request = request.into_inner();
        if request.linearizable && request.replica_node.is_some() {
            return Err(Failure::invalid(
                "linearizable",
                "only the leader serves linearizable reads; omit replica_node",
            )
            .into());
        }
        let topic = topic_name(&request.topic)?;
        let group = match self.locate(&topic, request.partition, request.replica_node, was_forwarded).await? {
            ReadTarget::Local(group) => group,
            ReadTarget::Remote(group, node) => {
                let reason = unreachable_reason(request.replica_node);
                let get = async |node| {
                    let answer = self.forwarder.read(node)?.get_log(forwarded(request.clone())).await;
                    answer.map_err(|status| of_read_at(node, reason, status))
                };
                return self.call_node((group, node), request.replica_node, get).await;
            }
        };
        if request.linearizable {
            self.confirm(group).await?;
        }
        let bounds = self.registry.bounds(group).map_err(|error| of_read(&error))?;
        Ok(Response::new(GetLogResponse {
            log_start: bounds.start.0,
            log_end: bounds.end.0,
            log_id: bounds.log.0.to_vec().into(),
            chain_head: bounds.head.to_vec().into(),
            applied_index: bounds.applied_index,
            log_bytes: bounds.log_bytes,
        }))
    }
}

#[tonic::async_trait]
impl ReadService for Read {
    type ReadStream = Pages;

    async fn read(&self, request: Request<ReadRequest>) -> Result<Response<Self::ReadStream>, Status> {
        let resource = Resource::topic(&request.get_ref().topic).partition(request.get_ref().partition);
        let pages = Box::pin(self.open(request)).await.map_err(|status| resource.label_status(status))?;
        Ok(Response::new(Box::pin(pages.map_err(move |status| resource.label_status(status)))))
    }

    async fn get_log(&self, request: Request<GetLogRequest>) -> Result<Response<GetLogResponse>, Status> {
        let resource = Resource::topic(&request.get_ref().topic).partition(request.get_ref().partition);
        Box::pin(self.describe(request)).await.map_err(|status| resource.label_status(status))
    }
}
