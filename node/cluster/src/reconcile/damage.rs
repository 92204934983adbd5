//! Quarantines and rebuilds replicas whose messages are damaged.
//!
//! A damaged replica stops at once and its data is quarantined. Once the other replicas have a quorum, it is rebuilt
//! under a new replica id. Without such a quorum it waits, because its data may still be needed.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use meridian_control::ControlChange;
use meridian_model::{GroupId, ReplicaId};
use meridian_storage::keys::meta;
use meridian_storage::{Durability, Family, WriteSet};
use tokio::time::Instant;

use super::Reconciler;
use crate::bootstrap::StoredReplica;
use crate::data_dir;

const POLL_EVERY: Duration = Duration::from_secs(1);
/// Maximum backoff between probes for the quorum of a group. Each probe costs the other nodes a quorum check.
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(10);
const CHANGE_MAX: Duration = Duration::from_secs(10);

pub(super) async fn run(reconciler: Reconciler) {
    let mut found = reconciler.parts.disk.damaged_groups();
    let mut pending = PendingRebuilds::default();
    loop {
        let damaged = found.borrow_and_update().clone();
        pending.condemned.retain(|group| damaged.contains_key(group));
        for (group, why) in &damaged {
            // This also stops a replica that was being opened when the damage was found.
            if reconciler.parts.disk.is_damaged(*group) {
                reconciler.stop(*group).await;
            }
            if pending.condemned.contains(group) {
                continue;
            }
            match reconciler.condemn(*group, why).await {
                Ok(()) => pending.add(*group),
                Err(error) => {
                    tracing::error!(%group, %error, "cannot quarantine a damaged replica; it is not replaced yet");
                }
            }
        }
        if pending.probe_is_due() {
            reconciler.rebuild(&pending.condemned).await;
        }
        let _ = tokio::time::timeout(POLL_EVERY, found.changed()).await;
    }
}

/// Quarantined replicas that are not replaced yet, and the time of the next probe.
struct PendingRebuilds {
    condemned: BTreeSet<GroupId>,
    probe_at: Instant,
    pause: Duration,
}

impl Default for PendingRebuilds {
    fn default() -> Self {
        Self { condemned: BTreeSet::new(), probe_at: Instant::now(), pause: POLL_EVERY }
    }
}

impl PendingRebuilds {
    fn add(&mut self, group: GroupId) {
        self.condemned.insert(group);
        (self.probe_at, self.pause) = (Instant::now(), POLL_EVERY);
    }

    fn probe_is_due(&mut self) -> bool {
        let due = !self.condemned.is_empty() && self.probe_at <= Instant::now();
        if due {
            self.probe_at = Instant::now() + self.pause;
            self.pause = (self.pause * 2).min(PROBE_PAUSE_MAX);
        }
        due
    }
}

/// The reason why the stored replica of `group` must not be opened, if it is quarantined.
pub(super) async fn condemned(reconciler: &Reconciler, group: GroupId) -> io::Result<Option<String>> {
    let key = meta::encode(group, meta::MetaKey::Condemned);
    let stored = reconciler.parts.disk.read(move |engine| engine.get(Family::Meta, &key)).await?;
    Ok(stored.map(|why| String::from_utf8_lossy(&why).into_owned()))
}

impl Reconciler {
    /// Quarantines the data of a damaged replica, unless that was already done.
    async fn condemn(&self, group: GroupId, why: &str) -> io::Result<()> {
        if condemned(self, group).await?.is_some() {
            return Ok(());
        }
        tracing::error!(%group, why, "replica has damaged messages; stopping it to rebuild it from its peers");
        if let Some(data) = self.data_dir.as_deref() {
            let directory = data_dir::new_quarantine(data)?;
            if let Err(error) = self.copy_to_quarantine(&directory, &format!("{group}: {why}\n")).await {
                std::fs::remove_dir_all(&directory)?;
                return Err(error);
            }
            tracing::warn!(%group, quarantine = %directory.display(), "quarantined a copy of the damaged data");
        }
        // The marker is written last, because it permits replacing the replica.
        let mut set = WriteSet::default();
        set.put(Family::Meta, meta::encode(group, meta::MetaKey::Condemned), why.as_bytes().to_vec());
        Ok(self.parts.writer.write(set, Durability::Synced).await?)
    }

    async fn copy_to_quarantine(&self, directory: &Path, why: &str) -> io::Result<()> {
        std::fs::write(directory.join("WHY"), why)?;
        let engine = directory.join("engine");
        Ok(self.parts.disk.read(move |from| from.keep_aside(&engine)).await?)
    }

    /// Requests new replicas of the groups that have a quorum elsewhere, and removes replicas that are no longer placed
    /// here.
    async fn rebuild(&self, condemned: &BTreeSet<GroupId>) {
        let others: Vec<_> =
            self.control.with_state(|machine| machine.nodes().map(|r| r.node).collect()).unwrap_or_default();
        if others.is_empty() {
            return;
        }
        let quorums = self.prober.quorums(others).await;
        for group in condemned {
            match self.placed_here(*group) {
                None => {}
                Some(None) => self.remove_damaged(*group).await,
                // The `replicas` reconciler removes the stored replica and opens the newly placed one.
                Some(placed) if self.stored(*group).await != placed => {}
                Some(_) if !quorums.led.contains(group) => {
                    tracing::warn!(%group, "cannot replace the damaged replica: its peers lack a quorum");
                }
                Some(_) => {
                    let renewed = ControlChange::MoveReplica { group: *group, from: self.own, to: self.own };
                    match self.control.change(renewed, CHANGE_MAX).await {
                        Ok(_) => tracing::info!(%group, "replacing the damaged replica with a new one"),
                        Err(error) => {
                            tracing::info!(%group, %error, "cannot replace the damaged replica yet")
                        }
                    }
                }
            }
        }
    }

    /// The replica of `group` that is placed on this node, if any. The outer `None` means that the control state is
    /// unavailable.
    fn placed_here(&self, group: GroupId) -> Option<Option<ReplicaId>> {
        self.control.with_state(|machine| {
            let (topic, partition) = machine.group(group)?;
            let placement = topic.partitions.get(partition as usize)?;
            let replicas = placement.replicas.iter().chain(machine.leaving(group));
            replicas.into_iter().find(|placed| placed.node == self.own).map(|placed| placed.replica)
        })
    }

    async fn stored(&self, group: GroupId) -> Option<ReplicaId> {
        let stored = StoredReplica::load(&self.parts, group).await;
        stored.ok().flatten().map(|stored| stored.replica)
    }

    async fn remove_damaged(&self, group: GroupId) {
        if let Err(error) = self.destroy(group).await {
            tracing::error!(%group, %error, "cannot remove the damaged replica");
        }
    }
}
