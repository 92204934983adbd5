//! Changes the membership of each group led here to match its placement.
//!
//! New replicas are added as learners and then promoted by a joint consensus change. This is also how a node that lost
//! its disk gets its replicas back.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use meridian_control::{ControlChange, NodeState};
use meridian_model::topology::NodeRecord;
use meridian_model::{GroupId, NodeId, ReplicaId};
use meridian_raft::Group;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use super::Reconciler;
use super::node_liveness::NodeLiveness;
use crate::control_plane::ControlPlane;
use crate::control_plane::voters::{Candidate, choose};

/// How long a change waits for a learner to catch up. It is then planned again, because the placement may have changed.
const LEARN_MAX: Duration = Duration::from_secs(5);
const CHANGE_MAX: Duration = Duration::from_secs(10);
/// How long a change waits to hear from a majority.
const HEARD_MAX: Duration = Duration::from_secs(2);
/// Maximum number of concurrent membership changes.
const CHANGES_MAX: usize = 4;

/// The desired membership of a group.
struct DesiredMembers {
    voters: BTreeMap<ReplicaId, NodeId>,
    learners: BTreeMap<ReplicaId, NodeId>,
}

impl DesiredMembers {
    fn has(&self, replica: ReplicaId) -> bool {
        self.voters.contains_key(&replica) || self.learners.contains_key(&replica)
    }
}

pub(super) async fn run(reconciler: Reconciler) {
    let (mut seen, mut changes, mut liveness) = (None, Changes::default(), NodeLiveness::default());
    loop {
        tokio::select! {
            moved = reconciler.control_moved(seen) => seen = moved,
            () = changes.one_succeeded() => {}
        }
        liveness.update(&reconciler);
        changes.begin(reconciler.due(&liveness), &reconciler.control);
        reconciler.finish_moves().await;
        reconciler.finish_deletions().await;
    }
}

/// The running membership changes, at most one per group. Dropping this aborts them.
#[derive(Default)]
struct Changes {
    /// Each task returns whether its group reached the desired membership.
    running: JoinSet<bool>,
    groups: BTreeMap<GroupId, AbortHandle>,
    /// The group whose change started last. Groups take turns, so that a stuck change cannot starve the others.
    last: GroupId,
}

impl Changes {
    /// Waits until a change reaches its goal, indefinitely if none does. A failed change is retried in a later pass,
    /// not immediately. Cancel safe.
    async fn one_succeeded(&mut self) {
        loop {
            match self.running.join_next().await {
                Some(Ok(true)) => return,
                Some(_) => {}
                None => std::future::pending().await,
            }
        }
    }

    fn begin(
        &mut self,
        mut due: BTreeMap<GroupId, (Arc<Group>, DesiredMembers)>,
        control: &Arc<ControlPlane>,
    ) {
        self.groups.retain(|_, change| !change.is_finished());
        due.retain(|group, _| !self.groups.contains_key(group));
        while self.groups.len() < CHANGES_MAX {
            let behind = due.range((Bound::Excluded(self.last), Bound::Unbounded)).next();
            let Some(id) = behind.or_else(|| due.iter().next()).map(|(id, _)| *id) else { return };
            let Some((group, wanted)) = due.remove(&id) else { return };
            let control = Arc::clone(control);
            let change = async move {
                change_members(&group, &wanted, &control).await;
                !differs(&group, &wanted)
            };
            self.groups.insert(id, self.running.spawn(change));
            self.last = id;
        }
    }
}

impl Reconciler {
    /// The groups that this node leads and whose membership differs from their placement.
    fn due(&self, liveness: &NodeLiveness) -> BTreeMap<GroupId, (Arc<Group>, DesiredMembers)> {
        let differing = self.wanted(liveness).into_iter().filter_map(|(id, wanted)| {
            let group = self.registry.get(id).filter(|group| group.is_leader())?;
            differs(&group, &wanted).then_some((id, (group, wanted)))
        });
        differing.collect()
    }

    fn wanted(&self, liveness: &NodeLiveness) -> BTreeMap<GroupId, DesiredMembers> {
        let wanted = self.control.with_state(|machine| {
            let mut wanted = BTreeMap::new();
            for placement in machine.topics().flat_map(|topic| topic.partitions.iter()) {
                let voters =
                    placement.replicas.iter().map(|replica| (replica.replica, replica.node)).collect();
                wanted.insert(placement.group, DesiredMembers { voters, learners: BTreeMap::new() });
            }
            // A leaving node becomes a learner, so that it still learns what happens to its replicas.
            let stays = |record: &&NodeRecord| machine.node_state(record.node) != NodeState::Leaving;
            let chosen =
                self.control_voters(machine.nodes().filter(stays).map(|record| record.node), liveness);
            let of = |vote: bool| {
                let nodes = machine.nodes().filter(|record| chosen.contains(&record.node) == vote);
                nodes.map(|record| (record.control_replica, record.node)).collect()
            };
            wanted.insert(GroupId::CONTROL, DesiredMembers { voters: of(true), learners: of(false) });
            wanted
        });
        wanted.unwrap_or_default()
    }

    /// Chooses the control group's voters among `nodes`.
    fn control_voters(
        &self,
        nodes: impl Iterator<Item = NodeId>,
        liveness: &NodeLiveness,
    ) -> BTreeSet<NodeId> {
        let voters = self.control.group().map(|group| group.members().0).unwrap_or_default();
        let dead_after = Duration::from_millis(self.membership.dead_after_ms);
        let candidate = |node: NodeId| Candidate {
            node,
            votes: voters.values().any(|voter| *voter == node),
            is_reachable: self.control.is_there(node),
            is_dead: liveness.hears_a_majority() && liveness.is_silent(node, dead_after),
        };
        choose(nodes.map(candidate).collect())
    }

    /// Completes the moves whose old replica has left a group led here, which lets its node delete that replica.
    async fn finish_moves(&self) {
        let leaving = self.control.with_state(|machine| {
            machine.all_leaving().map(|(group, old)| (group, old.replica)).collect::<Vec<_>>()
        });
        for (id, replica) in leaving.unwrap_or_default() {
            let Some(group) = self.registry.get(id).filter(|group| group.is_leader()) else { continue };
            if !group.has_left(replica) {
                continue;
            }
            match self.control.change(ControlChange::FinishMove { group: id, replica }, CHANGE_MAX).await {
                Ok(_) => {
                    tracing::info!(group = %id, %replica, "replica move finished; the old replica can be removed")
                }
                Err(error) => tracing::debug!(group = %id, %error, "cannot finish the replica move"),
            }
        }
    }

    /// The control leader removes deleted topics once every node had time to see the deletion.
    async fn finish_deletions(&self) {
        if !self.control.is_leader() {
            return;
        }
        let deleting = self.control.with_state(|machine| {
            let topics = machine.topics().filter(|topic| topic.deleting);
            topics.map(|topic| (topic.name.clone(), topic.version)).collect::<Vec<_>>()
        });
        for (name, version) in deleting.unwrap_or_default() {
            tokio::time::sleep(Duration::from_millis(500)).await;
            let change = ControlChange::FinishDelete { name: name.clone(), expected_version: Some(version) };
            if let Err(error) = self.control.propose_here(change).await {
                tracing::debug!(topic = %name, %error, "cannot finish deleting the topic");
            }
        }
    }
}

fn differs(group: &Group, wanted: &DesiredMembers) -> bool {
    let (voters, learners) = group.members();
    let known = |replica: &ReplicaId| voters.contains_key(replica) || learners.contains_key(replica);
    let superfluous = learners.keys().any(|replica| !wanted.has(*replica));
    voters != wanted.voters || superfluous || group.is_joint() || !wanted.learners.keys().all(known)
}

async fn change_members(group: &Group, wanted: &DesiredMembers, control: &ControlPlane) {
    let (voters, learners) = group.members();
    // An empty membership means that this leader has not seen its own first entry.
    if voters.is_empty() || wanted.voters.is_empty() {
        return;
    }
    // Learners left over from redirected moves, and from nodes that came back with an empty disk.
    let superfluous: BTreeSet<ReplicaId> =
        learners.keys().copied().filter(|replica| !wanted.has(*replica)).collect();
    if !superfluous.is_empty() {
        match tokio::time::timeout(CHANGE_MAX, group.remove_learners(superfluous)).await {
            Ok(Ok(())) => {
                tracing::info!(group = %group.id(), "removed learners that are no longer needed")
            }
            Ok(Err(error)) => return tracing::warn!(group = %group.id(), %error, "cannot remove learners"),
            Err(_) => return tracing::warn!(group = %group.id(), "no quorum to remove learners yet"),
        }
    }
    for (replica, node) in wanted.voters.iter().chain(&wanted.learners) {
        if voters.contains_key(replica) || learners.contains_key(replica) {
            continue;
        }
        tracing::info!(group = %group.id(), %replica, %node, "adding a learner");
        match tokio::time::timeout(CHANGE_MAX, group.add_learner(*replica, *node)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => return tracing::warn!(group = %group.id(), %error, "cannot add the learner"),
            Err(_) => return tracing::warn!(group = %group.id(), "no quorum to add a learner yet"),
        }
    }
    // A voter that has not caught up can delay commits, or leave too few replicas with the complete log.
    for (replica, node) in wanted.voters.iter().filter(|(replica, _)| !voters.contains_key(replica)) {
        if !control.is_there(*node) {
            return tracing::debug!(group = %group.id(), %replica, %node, "the learner's node is unreachable");
        }
        match tokio::time::timeout(LEARN_MAX, group.caught_up(*replica)).await {
            Ok(true) => tracing::info!(group = %group.id(), %replica, "the learner has caught up"),
            Ok(false) => return,
            Err(_) => {
                return tracing::info!(group = %group.id(), %replica, "the learner is still catching up");
            }
        }
    }
    // Joint consensus needs a majority of both sets. If either lacked one, the group could commit nothing.
    if !have_majorities(control, [&voters, &wanted.voters]).await {
        return tracing::info!(group = %group.id(), "membership change postponed: too many voters are unreachable");
    }
    let now: BTreeSet<ReplicaId> = voters.into_keys().collect();
    let then: BTreeSet<ReplicaId> = wanted.voters.keys().copied().collect();
    if now == then && !group.is_joint() {
        return;
    }
    match tokio::time::timeout(CHANGE_MAX, group.change_voters(then)).await {
        Ok(Ok(())) => tracing::info!(group = %group.id(), "membership change completed"),
        Ok(Err(error)) => tracing::warn!(group = %group.id(), %error, "membership change failed"),
        Err(_) => tracing::warn!(group = %group.id(), "no quorum for a membership change yet"),
    }
}

/// Whether a majority of each set is heard from after this call starts. Earlier messages may come from nodes that have
/// since failed.
async fn have_majorities(control: &ControlPlane, sets: [&BTreeMap<ReplicaId, NodeId>; 2]) -> bool {
    let since = Instant::now();
    while !sets.iter().all(|voters| control.heard_a_majority(voters, since)) {
        if since.elapsed() > HEARD_MAX {
            return false;
        }
        tokio::time::sleep(HEARD_MAX / 100).await;
    }
    true
}
