//! A group's voters and learners, and membership changes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use futures::future::BoxFuture;
use meridian_model::{NodeId, ReplicaId};
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;

use crate::group::Group;
use crate::types::ReplicaNode;

/// A member that lags by at most this many entries counts as caught up, because they are in flight.
const CAUGHT_UP_ENTRIES: u64 = 64;

impl Group {
    /// The number of entries that a member lacks. `None` unless this replica leads and the member has answered.
    pub fn lag(&self, replica: ReplicaId) -> Option<u64> {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.as_ref()?.get(&replica.0)?.as_ref()?.index;
        Some(metrics.last_log_index.unwrap_or(0).saturating_sub(matched))
    }

    /// Voters and learners with their nodes.
    pub fn members(&self) -> (BTreeMap<ReplicaId, NodeId>, BTreeMap<ReplicaId, NodeId>) {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let all = membership.nodes().map(|(id, node)| (ReplicaId(*id), node.node));
        all.partition(|(id, _)| voters.contains(&id.0))
    }

    /// Whether the membership is joint: a change of voters has begun and not finished.
    pub fn is_joint(&self) -> bool {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_joint_config().len() > 1
    }

    /// Whether this replica knows of a committed, non-joint membership without `replica`.
    pub fn has_left(&self, replica: ReplicaId) -> bool {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let config = &metrics.membership_config;
        let set_at = config.log_id().as_ref().map(|id| id.index);
        let committed = set_at.is_some() && metrics.last_applied.as_ref().map(|id| id.index) >= set_at;
        let uniform = config.membership().get_joint_config().len() == 1;
        committed && uniform && config.membership().get_node(&replica.0).is_none()
    }

    /// Adds a learner. [`Group::caught_up`] tells when it may become a voter.
    pub fn add_learner(&self, replica: ReplicaId, node: NodeId) -> BoxFuture<'_, Result<(), io::Error>> {
        Box::pin(async move {
            let added = self.lease().renew().await.add_learner(replica.0, ReplicaNode { node }, false).await;
            added.map(|_| ()).map_err(io::Error::other)
        })
    }

    /// Waits until a member lacks only entries in flight. Returns `false` if this replica stops or loses leadership
    /// first. Cancel safe.
    pub fn caught_up(&self, replica: ReplicaId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let mut metrics = self.metrics();
            loop {
                match self.lag(replica) {
                    Some(lag) if lag <= CAUGHT_UP_ENTRIES => return true,
                    _ if !self.is_leader() || metrics.changed().await.is_err() => return false,
                    _ => {}
                }
            }
        })
    }

    /// Removes these replicas, none of which may be a voter.
    pub fn remove_learners(&self, learners: BTreeSet<ReplicaId>) -> BoxFuture<'_, Result<(), io::Error>> {
        Box::pin(async move {
            let learners = learners.into_iter().map(|replica| replica.0).collect();
            let raft = self.lease().renew().await;
            let removed = raft.change_membership(ChangeMembers::RemoveNodes(learners), false).await;
            removed.map(|_| ()).map_err(io::Error::other)
        })
    }

    /// Makes exactly these replicas the voters, through joint consensus. Former voters leave the group.
    pub fn change_voters(&self, voters: BTreeSet<ReplicaId>) -> BoxFuture<'_, Result<(), io::Error>> {
        Box::pin(async move {
            let voters: BTreeSet<u64> = voters.into_iter().map(|replica| replica.0).collect();
            let changed = self.lease().renew().await.change_membership(voters, false).await;
            changed.map(|_| ()).map_err(io::Error::other)
        })
    }
}
