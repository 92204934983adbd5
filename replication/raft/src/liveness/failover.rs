//! Fast failover: starts an election as soon as the lease of a lost leader allows.
//!
//! openraft's own timer would add a random timeout. If the leader's process is known to be gone, its lease ends at
//! once.

mod candidate_order;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_model::{GroupId, NodeId, ReplicaId};
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use self::candidate_order::{Candidacy, Step, rank};
use crate::group::Group;
use crate::liveness::FailureDetector;
use crate::registry::Registry;
use crate::runtime::next_random;

/// How often to check for lost nodes.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The shortest sleep, so that candidates that are due close together wake together.
const GRAIN: Duration = Duration::from_millis(5);

/// Starts elections in the groups of a node whose leaders were lost.
pub struct FastFailover {
    registry: Arc<Registry>,
    failure_detector: Arc<FailureDetector>,
    candidacies: BTreeMap<GroupId, Candidacy>,
    /// The nodes whose leases were ended because their processes are gone.
    leases_ended: BTreeSet<NodeId>,
}

/// A group's term and its leader's node, as this replica sees them.
fn led_by(group: &Group) -> (u64, Option<NodeId>) {
    let metrics = group.metrics();
    let metrics = metrics.borrow_watched();
    let leader = metrics.current_leader.and_then(|id| metrics.membership_config.get_node(&id));
    (metrics.current_term, leader.map(|node| node.node))
}

fn voters(group: &Group) -> BTreeMap<ReplicaId, NodeId> {
    let metrics = group.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    let node_of = |id: u64| membership.get_node(&id).map(|node| node.node);
    membership.voter_ids().filter_map(|id| Some((ReplicaId(id), node_of(id)?))).collect()
}

impl FastFailover {
    /// A failover task for these groups.
    pub fn new(registry: Arc<Registry>, failure_detector: Arc<FailureDetector>) -> Self {
        Self { registry, failure_detector, candidacies: BTreeMap::new(), leases_ended: BTreeSet::new() }
    }

    /// Runs the task. Never returns.
    pub fn run(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                let wake = self.look().await;
                tokio::select! {
                    () = tokio::time::sleep_until(wake) => {}
                    () = self.failure_detector.wait_for_disconnect() => {}
                }
            }
        })
    }

    /// Starts the elections that are due. Returns when to check again.
    async fn look(&mut self) -> Instant {
        let lost = self.failure_detector.lost();
        self.end_leases(&lost).await;
        let now = Instant::now();
        let mut wake = now + LOOK_EVERY;
        if lost.is_empty() {
            self.candidacies.clear();
            return wake;
        }
        let mut candidates = Vec::new();
        for group in self.registry.all() {
            match self.step(&group, now, &lost) {
                Some(Step::Campaign) => candidates.push(group),
                Some(Step::Wait(until)) => wake = wake.min(until),
                None => drop(self.candidacies.remove(&group.id())),
            }
        }
        for group in candidates {
            // The reconciler reopens a group that has stopped.
            let _ = group.elect().await;
            wake = wake.min(now + GRAIN);
        }
        wake.max(now + GRAIN)
    }

    /// Ends, once, the leases of nodes whose processes are gone, so that replicas here can vote and campaign at once.
    async fn end_leases(&mut self, lost: &BTreeSet<NodeId>) {
        self.leases_ended.retain(|node| lost.contains(node));
        let gone = lost.iter().copied().filter(|node| self.failure_detector.is_gone(*node));
        let gone: BTreeSet<NodeId> = gone.filter(|node| self.leases_ended.insert(*node)).collect();
        if gone.is_empty() {
            return;
        }
        for group in self.registry.all() {
            if group.leader().is_some_and(|leader| gone.contains(&leader)) {
                group.end_lease().await;
                self.candidacies.remove(&group.id());
            }
        }
    }

    /// The next step of this replica. `None` if its leader is alive or it is no candidate.
    fn step(&mut self, group: &Group, now: Instant, lost: &BTreeSet<NodeId>) -> Option<Step> {
        let (term, leader) = led_by(group);
        if leader.is_some_and(|leader| !lost.contains(&leader)) {
            return None;
        }
        // Hundreds of groups may wait while elections need the CPU, so the rank is computed only when an attempt is
        // due.
        let waits = self.candidacies.get(&group.id()).and_then(|candidacy| candidacy.waits(now, term));
        if let Some(until) = waits {
            return Some(Step::Wait(until));
        }
        let rank = rank(group.id(), group.replica(), &voters(group), lost)?;
        // If the lease ended long ago, count from now, so that the candidates still campaign in order.
        let begin = || Candidacy::new(rank, term, group.lease_ends().max(now));
        let candidacy = self.candidacies.entry(group.id()).or_insert_with(begin);
        Some(candidacy.step(now, term, next_random()))
    }
}
