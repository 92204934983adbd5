//! The keepers: loops that bring the actual state of this node toward the desired state of the control group.

mod addresses;
mod backlog;
mod balance;
mod control_log;
mod damage;
mod digests;
mod disk;
mod feature_level;
mod gaps;
mod groups;
pub(crate) mod leadership;
mod membership;
mod region;
mod regions;
mod relocation;
mod retention;
mod sharing;
mod stall;
mod subscriptions;
mod unshipped;
mod watch;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use meridian_config::{MembershipConfig, StorageConfig};
use meridian_model::{Incarnation, NodeId, Region};
use meridian_raft::{GroupParts, Registry};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::comparison::Comparison;
use crate::control_plane::ControlPlane;
use crate::destinations::{Destinations, Waits};
use crate::node::NodeError;
use crate::probe::Prober;
use crate::storage_format::StorageFormat;

pub(crate) use disk::{DiskSpace, Endless, FileSystem};

/// How often a keeper looks even if nothing seems to have changed.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// What keepers need.
#[derive(Clone)]
pub(crate) struct Keeper {
    pub(crate) own: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) control: Arc<ControlPlane>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) parts: GroupParts,
    pub(crate) storage: StorageConfig,
    pub(crate) membership: MembershipConfig,
    pub(crate) disk: Arc<dyn DiskSpace>,
    pub(crate) prober: Prober,
    pub(crate) format: Arc<StorageFormat>,
    /// The data folder, if there is one: what is damaged is kept there.
    pub(crate) folder: Option<PathBuf>,
    pub(crate) comparison: Arc<Comparison>,
    pub(crate) destinations: Arc<dyn Destinations>,
    pub(crate) waits: Arc<Waits>,
    /// The region that this node was told to be in.
    pub(crate) region: Option<Region>,
    /// Who is told that this node cannot go on.
    pub(crate) failed: mpsc::Sender<NodeError>,
}

impl Keeper {
    /// Starts every keeper.
    pub(crate) fn spawn(self) -> Vec<JoinHandle<()>> {
        let supervisor = self.parts.links.supervisor().clone();
        vec![
            supervisor.spawn("address book", addresses::keep(self.clone())),
            supervisor.spawn("replica balancing", balance::keep(self.clone())),
            supervisor.spawn("control log trimming", control_log::keep(self.clone())),
            supervisor.spawn("damage repair", damage::keep(self.clone())),
            supervisor.spawn("state comparison", digests::keep(self.clone())),
            supervisor.spawn("feature level", feature_level::keep(self.clone())),
            supervisor.spawn("log gap repair", gaps::keep(self.clone())),
            supervisor.spawn("replica reconciliation", groups::keep(self.clone())),
            supervisor.spawn("leadership balancing", leadership::keep(self.clone())),
            supervisor.spawn("membership", membership::keep(self.clone())),
            supervisor.spawn("region naming", region::keep(self.clone())),
            supervisor.spawn("region reconciliation", regions::keep(self.clone())),
            supervisor.spawn("retention", retention::keep(self.clone())),
            supervisor.spawn("replicated subscriptions", sharing::keep(self.clone())),
            supervisor.spawn("disk stall watch", stall::keep(self.clone())),
            supervisor.spawn("subscription reconciliation", subscriptions::keep(self.clone())),
            supervisor.spawn("disk space watch", disk::keep(self)),
        ]
    }

    /// Waits until the control state moved past `seen`, or for a while. Returns how far it is.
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
        let _ = tokio::time::timeout(LOOK_EVERY, moved).await;
        self.control.group().and_then(|group| group.view().applied().index)
    }
}
