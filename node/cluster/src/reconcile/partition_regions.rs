//! Propagates a namespace's replication regions to the partitions that this node leads.
//!
//! The partitions of a namespace that never had its regions set are left unchanged.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use meridian_control::ControlMachine;
use meridian_machine::command::{OriginCommand, PartitionCommand};
use meridian_machine::partition::{OriginRefusal, PartitionMachine, PartitionReply};
use meridian_model::{GroupId, Region, Stamp};
use meridian_raft::{Group, Reply};

use super::Reconciler;

const PROPOSE_MAX: Duration = Duration::from_secs(5);
/// Maximum number of partitions updated concurrently.
const AT_ONCE: usize = 16;

pub(super) async fn run(reconciler: Reconciler) {
    let mut seen = None;
    // The namespace version that each partition refused. The update is retried, but logged only once.
    let mut refused = BTreeMap::new();
    loop {
        seen = reconciler.control_moved(seen).await;
        let behind = reconciler.behind();
        refused.retain(|group, _| behind.iter().any(|(behind, _)| behind.id() == *group));
        let updates = futures::stream::iter(behind).map(|(group, desired)| set_regions(group, desired));
        let mut updates = updates.buffer_unordered(AT_ONCE);
        while let Some(outcome) = updates.next().await {
            let Some((group, version, refusal)) = outcome else { continue };
            if refused.insert(group, version) != Some(version) {
                tracing::warn!(%group, %refusal, "partition refused its namespace's regions; retrying");
            }
        }
    }
}

/// The region settings that a partition should have.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Desired {
    /// The control index at which the namespace's regions were set.
    version: u64,
    here: Region,
    stamp: Stamp,
}

impl Desired {
    /// The desired settings of `group`. `None` if it has none or its topic is being deleted.
    fn of(machine: &ControlMachine, group: GroupId) -> Option<Self> {
        let (topic, _) = machine.group(group).filter(|(topic, _)| !topic.deleting)?;
        let settings = machine.namespace_regions(topic.name.tenant(), topic.name.namespace())?;
        let stamp = Stamp { regions: settings.regions.clone(), allowed: settings.allowed.clone() };
        Some(Self { version: settings.version, here: machine.region()?.clone(), stamp })
    }

    fn is_known_to(&self, partition: &PartitionMachine) -> bool {
        partition.regions_control_index() >= self.version
    }
}

impl Reconciler {
    /// The partitions led here whose region settings are older than their namespace's.
    fn behind(&self) -> Vec<(Arc<Group>, Desired)> {
        let led: Vec<_> = self.registry.all().into_iter().filter(|group| group.is_leader()).collect();
        let found = self.control.with_state(|machine| {
            let desired =
                led.into_iter().filter_map(|group| Desired::of(machine, group.id()).map(|of| (group, of)));
            desired.collect::<Vec<_>>()
        });
        let is_behind = |(group, desired): &(Arc<Group>, Desired)| {
            group.view().partition(|machine| desired.is_known_to(machine)) == Some(false)
        };
        found.unwrap_or_default().into_iter().filter(is_behind).collect()
    }
}

/// Proposes the region settings to a partition. Returns its refusal, unless that only reports stale settings.
async fn set_regions(group: Arc<Group>, desired: Desired) -> Option<(GroupId, u64, OriginRefusal)> {
    let Desired { version, here, stamp } = desired;
    let command = OriginCommand::SetRegions {
        stamp: group.stamp(),
        control_index: version,
        here,
        replicated: Some(stamp),
    };
    match group.propose(&PartitionCommand::from(command).into(), PROPOSE_MAX).await {
        // The previous leader had newer control state, which this node will apply soon.
        Ok((_, Reply::Partition(PartitionReply::OriginRefused(OriginRefusal::StaleControl { .. })))) => None,
        Ok((_, Reply::Partition(PartitionReply::OriginRefused(refusal)))) => {
            Some((group.id(), version, refusal))
        }
        Ok(_) => None,
        Err(error) => {
            tracing::debug!(group = %group.id(), %error, "cannot set the partition's regions yet");
            None
        }
    }
}
