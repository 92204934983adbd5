//! The reconcilers: background loops that move this node's state toward the desired state in the control group.

mod addresses;
mod backlog;
mod balance;
mod control_log;
mod damage;
mod digests;
mod disk;
mod feature_level;
mod gaps;
mod geo_hold;
pub mod leadership;
mod membership;
mod node_liveness;
mod partition_regions;
mod region_name;
mod relocation;
mod replicas;
mod replicated_subscriptions;
mod retention;
mod stall;
mod subscriptions;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use meridian_config::{MembershipConfig, StorageConfig};
use meridian_model::{Incarnation, NodeId, Region};
use meridian_raft::GroupParts;
use meridian_replica::Replicas;
use tokio::task::JoinHandle;

use crate::comparison::Comparison;
use crate::control_plane::ControlPlane;
use crate::destinations::{Destinations, RetentionHolds};
use crate::probe::Prober;
use crate::storage_format::StorageFormat;

pub use disk::{DiskSpace, FileSystem, UnlimitedDisk};
pub use region_name::WrongRegion;

/// How often a reconciler runs when the control state does not change.
const POLL_EVERY: Duration = Duration::from_millis(500);

/// The dependencies that all reconcilers share.
#[derive(Clone)]
pub struct Reconciler {
    /// This node's id.
    pub own: NodeId,
    /// The incarnation of this node's data directory.
    pub incarnation: Incarnation,
    /// The control group client.
    pub control: Arc<ControlPlane>,
    /// The replicas running on this node.
    pub registry: Arc<Replicas>,
    /// The dependencies of a Raft group.
    pub parts: GroupParts,
    /// The storage configuration.
    pub storage: StorageConfig,
    /// The membership configuration.
    pub membership: MembershipConfig,
    /// The source of disk usage figures.
    pub disk: Arc<dyn DiskSpace>,
    /// Probes the other nodes.
    pub prober: Prober,
    /// The format level of this node's storage.
    pub format: Arc<StorageFormat>,
    /// The data directory, where damaged data is quarantined. `None` for a node without one.
    pub data_dir: Option<PathBuf>,
    /// The results of state digest comparisons.
    pub comparison: Arc<Comparison>,
    /// The replication progress of other regions.
    pub destinations: Arc<dyn Destinations>,
    /// Statistics on the data that retention holds back or drops.
    pub retention_holds: Arc<RetentionHolds>,
    /// The region in this node's configuration.
    pub region: Option<Region>,
    /// Called if the configured region is not the cluster's, in which case the node must stop.
    pub failed: Arc<dyn Fn(WrongRegion) + Send + Sync>,
}

impl Reconciler {
    /// Starts every reconciler as a supervised task.
    pub fn spawn(self) -> Vec<JoinHandle<()>> {
        let supervisor = self.parts.links.supervisor().clone();
        vec![
            supervisor.spawn("address book", addresses::run(self.clone())),
            supervisor.spawn("replica balancing", balance::run(self.clone())),
            supervisor.spawn("control log trimming", control_log::run(self.clone())),
            supervisor.spawn("damage repair", damage::run(self.clone())),
            supervisor.spawn("state comparison", digests::run(self.clone())),
            supervisor.spawn("feature level", feature_level::run(self.clone())),
            supervisor.spawn("log gap repair", gaps::run(self.clone())),
            supervisor.spawn("replica reconciliation", replicas::run(self.clone())),
            supervisor.spawn("leadership balancing", leadership::run(self.clone())),
            supervisor.spawn("membership", membership::run(self.clone())),
            supervisor.spawn("region naming", region_name::run(self.clone())),
            supervisor.spawn("region reconciliation", partition_regions::run(self.clone())),
            supervisor.spawn("retention", retention::run(self.clone())),
            supervisor.spawn("replicated subscriptions", replicated_subscriptions::run(self.clone())),
            supervisor.spawn("disk stall watch", stall::run(self.clone())),
            supervisor.spawn("subscription reconciliation", subscriptions::run(self.clone())),
            supervisor.spawn("disk space watch", disk::run(self)),
        ]
    }

    /// Waits until the applied control index exceeds `seen`, for at most `POLL_EVERY`. Returns the applied index.
    async fn control_moved(&self, seen: Option<u64>) -> Option<u64> {
        let moved = async {
            match self.control.group() {
                Some(group) => {
                    let mut applied = group.view().watch();
                    let _ = applied.wait_for(|applied| applied.index > seen).await;
                }
                None => std::future::pending().await,
            }
        };
        let _ = tokio::time::timeout(POLL_EVERY, moved).await;
        self.control.group().and_then(|group| group.view().applied().index)
    }
}
