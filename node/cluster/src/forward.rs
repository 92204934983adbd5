//! Forwards a request that reached the wrong node to the partition's leader.
//!
//! The receiving node never forwards it again, but may redirect to the leader. One redirect is followed.

use std::sync::Arc;

use meridian_model::limits::RPC_BYTES_MAX;
use meridian_model::topology::Placement;
use meridian_model::{GroupId, NodeId};
use meridian_net::call_outcome::never_sent;
use meridian_proto::v1::publish_service_client::PublishServiceClient;
use meridian_proto::v1::read_service_client::ReadServiceClient;
use meridian_proto::v1::regions_service_client::RegionsServiceClient;
use meridian_proto::v1::{ErrorReason, Failure};
use meridian_raft::transport::{Links, PeerChannel};
use tonic::{Request, Status};

use crate::routing::{Leader, Routing};

/// The metadata key that marks a forwarded request: it is not forwarded again.
const FORWARDED: &str = "meridian-forwarded";

/// Whether this request was forwarded by another node.
pub fn is_forwarded<T>(request: &Request<T>) -> bool {
    request.metadata().contains_key(FORWARDED)
}

/// Returns the node to forward to, or `None` if this node leads the partition. Fails with a redirect if the request was
/// already forwarded, and with `Unavailable` if no leader is known.
pub fn led_elsewhere(
    routing: &Routing,
    placement: &Placement,
    forwarded: bool,
) -> Result<Option<NodeId>, Failure> {
    match routing.leader_of(placement) {
        Leader::Here => Ok(None),
        Leader::Elsewhere(node) if !forwarded => Ok(Some(node)),
        Leader::Elsewhere(node) => {
            let why = format!("{node} leads the partition ({})", placement.group);
            Err(Failure::new(ErrorReason::NotLeader, why).with("node", node.0))
        }
        Leader::Unknown => {
            let why = format!("the partition ({}) has no leader at the moment; try again", placement.group);
            Err(Failure::new(ErrorReason::Unavailable, why))
        }
    }
}

/// Wraps a message in a request that is marked as forwarded.
pub fn forwarded<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(FORWARDED, tonic::metadata::MetadataValue::from_static("1"));
    request
}

/// Creates clients for the services of other nodes.
pub struct Forwarder {
    /// The connections to the other nodes.
    pub links: Arc<Links>,
}

/// The failure for a leader that cannot be reached. The request was not sent.
pub fn unreachable(node: NodeId) -> Failure {
    Failure::new(
        ErrorReason::Unavailable,
        format!("the partition's leader {node} cannot be reached; try again"),
    )
}

/// Maps the error of a forwarded publish. A failure from the leader is passed on, except for `NotFound`. A transport
/// error becomes `Unavailable` if the request was never sent, and `Indeterminate` otherwise.
pub fn of_publish_at(node: NodeId, status: Status) -> Status {
    if let Some(failure) = Failure::told_by(&status) {
        return of_peer_failure(node, status, failure);
    }
    match never_sent(&status) {
        true => unreachable(node).into(),
        false => Failure::new(ErrorReason::Indeterminate, broken(node)).into(),
    }
}

/// Maps the error of a forwarded read. A read can be retried, so every transport error gets `reason`.
pub fn of_read_at(node: NodeId, reason: ErrorReason, status: Status) -> Status {
    match Failure::told_by(&status) {
        Some(failure) => of_peer_failure(node, status, failure),
        None => Failure::new(reason, format!("{node} cannot be reached; try again")).into(),
    }
}

fn of_peer_failure(node: NodeId, status: Status, failure: Failure) -> Status {
    match failure.reason() {
        ErrorReason::NotFound => not_found_as_unavailable(node, failure).into(),
        _ => status,
    }
}

/// Turns a peer's `NotFound` into `Unavailable`. This node knows the topic, so one of the two has stale metadata.
pub fn not_found_as_unavailable(node: NodeId, failure: Failure) -> Failure {
    match failure.reason() {
        ErrorReason::NotFound => Failure::new(
            ErrorReason::Unavailable,
            format!("the topic is not in the metadata of the partition's leader {node}; try again"),
        ),
        _ => failure,
    }
}

/// The leader that a `NotLeader` failure redirects to.
pub fn named(failure: &Failure) -> Option<NodeId> {
    let node = failure.metadata.get("node").filter(|_| failure.reason() == ErrorReason::NotLeader);
    node.and_then(|node| node.parse().ok()).map(NodeId)
}

/// Whether a request that failed this way may succeed on another node.
pub fn may_retry_elsewhere(failure: &Failure) -> bool {
    use ErrorReason::{Indeterminate, NotLeader, ReplicaUnavailable, Unavailable};
    matches!(failure.reason(), Unavailable | ReplicaUnavailable | Indeterminate | NotLeader)
}

/// Replaces a redirect with [`moved`], for callers that do not follow redirects.
pub fn without_redirect(failure: Failure) -> Failure {
    match failure.reason() {
        ErrorReason::NotLeader => moved(),
        _ => failure,
    }
}

/// The retryable failure for a partition whose leader is changing.
pub fn moved() -> Failure {
    Failure::new(ErrorReason::Unavailable, "the partition's leader is changing; try again")
}

/// Calls `node` about `group`, follows at most one redirect, and updates the leader hints with the result.
pub async fn following<T, A>(
    routing: &Routing,
    (group, node): (GroupId, NodeId),
    call: impl Fn(NodeId) -> A,
) -> Result<T, Status>
where
    A: Future<Output = Result<T, Status>>,
{
    let refused = match call(node).await {
        Ok(answer) => return Ok(answer),
        Err(status) => status,
    };
    let failure = Failure::from_status(&refused);
    let Some(leader) = named(&failure) else {
        if may_retry_elsewhere(&failure) {
            routing.failed(group, node);
        }
        return Err(refused);
    };
    routing.set_leader_hint(group, leader);
    if leader == routing.own {
        return Err(moved().into());
    }
    call(leader).await.map_err(|refused| {
        let failure = Failure::from_status(&refused);
        if may_retry_elsewhere(&failure) {
            routing.failed(group, leader);
        }
        match failure.reason() {
            ErrorReason::NotLeader => moved().into(),
            _ => refused,
        }
    })
}

/// The message for a connection that failed while a request was in flight.
pub fn broken(node: NodeId) -> String {
    format!("the connection to {node} was lost before it responded")
}

impl Forwarder {
    /// The publish service of a node.
    pub fn publish(&self, node: NodeId) -> Result<PublishServiceClient<PeerChannel>, Failure> {
        let channel = self.links.channel(node).map_err(|_| unreachable(node))?;
        let client = PublishServiceClient::new(channel);
        Ok(client.max_decoding_message_size(RPC_BYTES_MAX).max_encoding_message_size(RPC_BYTES_MAX))
    }

    /// The read service of a node.
    pub fn read(&self, node: NodeId) -> Result<ReadServiceClient<PeerChannel>, Failure> {
        let channel = self.links.channel(node).map_err(|_| unreachable(node))?;
        Ok(ReadServiceClient::new(channel).max_decoding_message_size(RPC_BYTES_MAX))
    }

    /// The regions service of a node.
    pub fn regions(&self, node: NodeId) -> Result<RegionsServiceClient<PeerChannel>, Failure> {
        Ok(RegionsServiceClient::new(self.links.channel(node).map_err(|_| unreachable(node))?))
    }
}
