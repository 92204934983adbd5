//! Opens the replicas placed on this node, initializes new groups, and removes replicas that are no longer placed here.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use futures::StreamExt;
use meridian_model::topology::{Placement, Replica};
use meridian_model::{GroupId, ReplicaId};
use meridian_raft::unsafe_recovery::Fence;
use meridian_raft::{Group, GroupIdentity};
use meridian_storage::keys::{index, log, meta, state};
use meridian_storage::{Durability, Family, WriteSet};

use super::{Reconciler, damage};
use crate::bootstrap::StoredReplica;

/// How long a founder (one of a group's original replicas) waits for the preferred leader to initialize the group.
const FOUND_AFTER: Duration = Duration::from_millis(1_500);
/// The number of replicas opened concurrently. Opening one waits for the disk several times.
const OPENED_AT_ONCE: usize = 16;

/// Runs the replica reconciler. Never returns.
pub(super) async fn run(reconciler: Reconciler) {
    let mut seen = None;
    let mut first = true;
    loop {
        seen = reconciler.control_moved(seen).await;
        let Some(placed) = reconciler.placed() else { continue };
        if std::mem::take(&mut first) {
            tracing::info!(partitions = placed.len(), "the control state is known");
        }
        let opening = futures::stream::iter(&placed).for_each_concurrent(OPENED_AT_ONCE, async |placed| {
            let (placement, replica) = placed;
            if let Err(error) = reconciler.ensure(placement, *replica).await {
                tracing::error!(group = %placement.group, %error, "a replica could not be opened");
            }
        });
        opening.await;
        let wanted: BTreeSet<GroupId> = placed.iter().map(|(placement, _)| placement.group).collect();
        reconciler.drop_unplaced(&wanted).await;
    }
}

/// Whether the `left` founders that were not replaced may initialize a group that had `all`. The group may have run
/// without this replica, so every quorum of those left must overlap every quorum of the original founders.
fn may_initialize(left: usize, all: usize) -> bool {
    let quorum = |voters: usize| voters / 2 + 1;
    left > 0 && quorum(left) + quorum(all) > all
}

impl Reconciler {
    /// The partitions that have a replica on this incarnation of the node. `None` until the local control state
    /// includes this node's registration.
    fn placed(&self) -> Option<Vec<(Placement, ReplicaId)>> {
        self.control.with_state(|machine| {
            let registered =
                machine.node(self.own).is_some_and(|record| record.incarnation == self.incarnation);
            let here = |placement: &Placement| {
                let mine =
                    |replica: &&Replica| replica.node == self.own && replica.incarnation == self.incarnation;
                // A replica that is being moved away is needed until it has left the Raft membership.
                let leaving = machine.leaving(placement.group);
                let member = placement.replicas.iter().chain(leaving).find(mine)?;
                Some((placement.clone(), member.replica))
            };
            let all = machine.topics().flat_map(|topic| topic.partitions.iter());
            registered.then(|| all.filter_map(here).collect())
        })?
    }

    /// Opens `replica` unless it is running or damaged, deleting the data of an earlier replica of the group first.
    async fn ensure(&self, placement: &Placement, replica: ReplicaId) -> io::Result<()> {
        if let Some(group) = self.registry.get(placement.group) {
            let damaged = self.parts.disk.is_damaged(placement.group);
            if group.replica() == replica && (group.fatal().is_none() || damaged) {
                return Ok(());
            }
            if let Some(why) = group.fatal() {
                tracing::error!(group = %placement.group, why, "the replica failed; reopening it");
            }
            self.stop(placement.group).await;
            if group.replica() != replica {
                self.destroy(placement.group).await?;
            }
        }
        let stored = StoredReplica::load(&self.parts, placement.group).await?;
        if stored.is_some_and(|stored| stored.replica == replica)
            && self.is_condemned(placement.group).await?
        {
            return Ok(());
        }
        if stored.is_some_and(|stored| stored.replica != replica) {
            self.destroy(placement.group).await?;
        }
        if stored.is_none_or(|stored| stored.replica != replica) {
            StoredReplica { history: placement.log, replica }.save(&self.parts, placement.group).await?;
        }
        let identity = GroupIdentity { group: placement.group, history: placement.log, replica };
        let group = Group::open(identity, self.parts.clone()).await?;
        self.registry.insert(group.clone());
        if placement.founders.contains(&replica) && group.is_pristine().await {
            self.found(placement, group, &Fence::load(&self.parts.disk).await?);
        }
        Ok(())
    }

    /// Whether the stored replica is damaged and must not be opened. Damage that was recorded before this start is
    /// reported to the damage reconciler.
    async fn is_condemned(&self, group: GroupId) -> io::Result<bool> {
        if self.parts.disk.is_damaged(group) {
            return Ok(true);
        }
        let why = damage::condemned(self, group).await?;
        if let Some(why) = &why {
            self.parts.disk.report_damaged_group(group, why);
        }
        Ok(why.is_some())
    }

    /// Initializes a new group. The preferred leader or a sole founder does so at once, and the other founders after
    /// `FOUND_AFTER` if the group is still uninitialized.
    ///
    /// Founders on disks that `unsafe-recover` has fenced never run, so they do not count: a partition that is created
    /// before the lost nodes are back would otherwise never have a quorum. Such founders exist below feature level 2,
    /// and in partitions created before the control state marked those nodes as fenced.
    fn found(&self, placement: &Placement, group: std::sync::Arc<Group>, fence: &Fence) {
        let leaving = self.control.with_state(|machine| machine.leaving(placement.group).copied().collect());
        let leaving: Vec<Replica> = leaving.unwrap_or_default();
        let founders = placement.replicas.iter().chain(&leaving);
        let founders = founders.filter(|replica| placement.founders.contains(&replica.replica));
        let (fenced, founders): (Vec<&Replica>, Vec<&Replica>) =
            founders.partition(|replica| fence.lives.get(&replica.node) == Some(&replica.incarnation));
        let voters: BTreeMap<_, _> = founders.iter().map(|replica| (replica.replica, replica.node)).collect();
        if !may_initialize(voters.len(), placement.founders.len() - fenced.len()) {
            tracing::warn!(group = %group.id(), "too few original replicas remain; waiting for a leader");
            return;
        }
        let at_once = placement.preferred_leader == self.own || voters.len() == 1;
        tokio::spawn(async move {
            if !at_once {
                tokio::time::sleep(FOUND_AFTER).await;
                if !group.is_pristine().await {
                    return;
                }
            }
            if let Err(error) = group.initialize(voters).await {
                tracing::warn!(group = %group.id(), %error, "cannot initialize the group");
            }
        });
    }

    /// Stops and deletes the partition replicas whose group is not in `wanted`.
    async fn drop_unplaced(&self, wanted: &BTreeSet<GroupId>) {
        for group in self.registry.all() {
            let id = group.id();
            if id.is_control() || wanted.contains(&id) {
                continue;
            }
            tracing::info!(group = %id, "removing a replica that is no longer placed on this node");
            self.stop(id).await;
            if let Err(error) = self.destroy(id).await {
                tracing::error!(group = %id, %error, "cannot delete the replica's data");
            }
        }
    }

    /// Shuts down the local replica of `group`, if it is running. Its data is kept.
    pub async fn stop(&self, group: GroupId) {
        if let Some(group) = self.registry.remove(group) {
            group.shutdown().await;
        }
    }

    /// Deletes all local data of a group. The deleted replica's id is never used again.
    pub(super) async fn destroy(&self, group: GroupId) -> io::Result<()> {
        let mut set = WriteSet::default();
        set.delete_range(Family::Log, log::all(group));
        set.delete_range(Family::Index, index::all(group));
        set.delete_range(Family::State, state::all(group));
        set.delete_range(Family::Meta, meta::all(group));
        set.delete_range(Family::Staging, meta::all(group));
        self.parts.writer.write(set, Durability::Synced).await?;
        self.parts.disk.forget_damage(group);
        Ok(self.parts.disk.read(move |engine| engine.reclaim(Family::Log, &log::all(group))).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_founders_initialize_only_if_their_quorum_overlaps_the_original_ones() {
        for (left, all) in [(1, 1), (1, 2), (2, 3), (3, 3), (4, 5)] {
            assert!(may_initialize(left, all), "{left} of {all}");
        }
        for (left, all) in [(0, 1), (1, 3), (1, 4), (3, 5)] {
            assert!(!may_initialize(left, all), "{left} of {all}");
        }
    }
}
