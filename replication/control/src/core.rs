//! The core row of the control group: the cluster's identity and the id counters.

use meridian_machine::Table;
use meridian_model::feature::FeatureLevel;
use meridian_model::{ClusterId, GroupId, ReplicaId, UnixMs};
use serde::{Deserialize, Serialize};

use super::row::Stored;

/// The cluster, once formed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// A random id, chosen by the node that forms the cluster.
    pub id: ClusterId,
    /// The cluster's name.
    pub name: String,
    /// When it was formed, by the leader's clock.
    pub formed_at: UnixMs,
}

/// The core row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Core {
    pub(super) applied_term: u64,
    pub(super) applied_index: u64,
    pub(super) last_stamp: UnixMs,
    pub(super) cluster: Option<Cluster>,
    pub(super) feature_level: FeatureLevel,
    /// The next group id: from 1, each used once.
    pub(super) next_group: u64,
    /// The next replica id. It is above those of all seed nodes, and each is used once.
    pub(super) next_replica: u64,
    /// The number of the next remembered request.
    pub(super) next_request: u64,
    /// The highest producer epoch of any deleted topic. New named producers start above it.
    pub(super) epoch_floor: u32,
}

impl Core {
    pub(super) fn new() -> Self {
        Self {
            applied_term: 0,
            applied_index: 0,
            last_stamp: UnixMs(0),
            cluster: None,
            feature_level: FeatureLevel::BASE,
            next_group: 1,
            next_replica: 1,
            next_request: 0,
            epoch_floor: 0,
        }
    }

    /// Allocates a replica id that was never used.
    pub(super) fn mint_replica(&mut self) -> ReplicaId {
        let minted = ReplicaId(self.next_replica);
        self.next_replica += 1;
        minted
    }

    /// Allocates a group id that was never used.
    pub(super) fn mint_group(&mut self) -> GroupId {
        let minted = GroupId(self.next_group);
        self.next_group += u64::from(!planted!(ReusesGroup));
        minted
    }
}

impl Stored for Core {
    const TABLE: Table = Table::Core;

    fn key(&self) -> Vec<u8> {
        Vec::new()
    }
}
