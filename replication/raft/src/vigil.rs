//! The vigil of a node: where the node that leads a group is lost, the replica here stands for election as soon
//! as the leader's lease allows, instead of waiting for openraft's own timer, which also waits a random time. A
//! process that is gone has no lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meridian_model::{GroupId, NodeId, ReplicaId};
use openraft::async_runtime::WatchReceiver;
use tokio::time::Instant;

use crate::group::Group;
use crate::precedence::Precedence;
use crate::registry::Registry;
use crate::runtime::next_random;
use crate::signs::Signs;
use crate::succession::{Candidacy, Step, place};

/// How often silence is looked for.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Candidates wake together where they would wake so close to each other.
const GRAIN: Duration = Duration::from_millis(5);

/// Watches over the groups of a node.
pub struct Vigil {
    registry: Arc<Registry>,
    signs: Arc<Signs>,
    precedence: Arc<Precedence>,
    candidacies: BTreeMap<GroupId, Candidacy>,
    /// Nodes whose leases were ended, since they are gone.
    buried: BTreeSet<NodeId>,
}

/// The term of a group and who leads it, as its replica here sees it.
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

impl Vigil {
    /// A vigil over these groups, by these signs. It tells `precedence` how many elections there are.
    pub fn new(registry: Arc<Registry>, signs: Arc<Signs>, precedence: Arc<Precedence>) -> Self {
        Self { registry, signs, precedence, candidacies: BTreeMap::new(), buried: BTreeSet::new() }
    }

    /// Keeps it, for ever.
    pub async fn keep(mut self) {
        loop {
            let wake = self.look().await;
            tokio::select! {
                () = tokio::time::sleep_until(wake) => {}
                () = self.signs.somebody_hung_up() => {}
            }
        }
    }

    /// Lets every candidate whose time has come stand. Returns when to look again.
    async fn look(&mut self) -> Instant {
        let lost = self.signs.lost();
        self.end_leases(&lost).await;
        let now = Instant::now();
        let mut wake = now + LOOK_EVERY;
        if lost.is_empty() {
            self.candidacies.clear();
            return wake;
        }
        let mut standing = Vec::new();
        for group in self.registry.all() {
            match self.step(&group, now, &lost) {
                Some(Step::Stand) => standing.push(group),
                Some(Step::Wait(until)) => wake = wake.min(until),
                None => drop(self.candidacies.remove(&group.id())),
            }
        }
        self.precedence.elections(self.candidacies.len());
        for group in standing {
            // A group that has stopped is opened again by its keeper.
            let _ = group.elect().await;
            wake = wake.min(now + GRAIN);
        }
        wake.max(now + GRAIN)
    }

    /// Ends the leases of those whose process is gone, once: this replica votes for others now, and may stand.
    async fn end_leases(&mut self, lost: &BTreeSet<NodeId>) {
        self.buried.retain(|node| lost.contains(node));
        let gone = lost.iter().copied().filter(|node| self.signs.is_gone(*node));
        let gone: BTreeSet<NodeId> = gone.filter(|node| self.buried.insert(*node)).collect();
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

    /// What the replica here does about its group. `None`: it has a leader that is there, or may not stand.
    fn step(&mut self, group: &Group, now: Instant, lost: &BTreeSet<NodeId>) -> Option<Step> {
        let (term, leader) = led_by(group);
        if leader.is_some_and(|leader| !lost.contains(&leader)) {
            return None;
        }
        // Hundreds wait at once, and the cores have elections to hold: who may stand is asked when somebody would.
        let waits = self.candidacies.get(&group.id()).and_then(|candidacy| candidacy.waits(now, term));
        if let Some(until) = waits {
            return Some(Step::Wait(until));
        }
        let place = place(group.id(), group.replica(), &voters(group), lost)?;
        // Of a lease that ended long ago nobody's turn may have passed before he has looked.
        let begin = || Candidacy::new(place, term, group.lease_ends().max(now));
        let candidacy = self.candidacies.entry(group.id()).or_insert_with(begin);
        Some(candidacy.step(now, term, next_random()))
    }
}
