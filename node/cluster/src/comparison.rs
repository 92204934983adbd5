//! Results of comparing state digests with other replicas.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_model::{GroupId, NodeId};
use parking_lot::Mutex;

/// The number of digests compared, and the replicas whose state differed.
#[derive(Default)]
pub struct Comparison {
    compared: AtomicU64,
    differing: Mutex<BTreeMap<(GroupId, NodeId), u64>>,
}

impl Comparison {
    /// Records whether the local replica of `group` matched the one on `node` after entry `index`. Returns true for the
    /// first mismatch with that node in this group.
    pub fn note(&self, group: GroupId, node: NodeId, index: u64, same: bool) -> bool {
        self.compared.fetch_add(1, Ordering::Relaxed);
        !same && self.differing.lock().insert((group, node), index).is_none()
    }

    /// Forgets the mismatches of replicas for which `exists` is false.
    pub fn forget(&self, exists: impl Fn(GroupId, NodeId) -> bool) {
        self.differing.lock().retain(|(group, node), _| exists(*group, *node));
    }

    /// Digests compared so far.
    pub fn compared(&self) -> u64 {
        self.compared.load(Ordering::Relaxed)
    }

    /// The mismatches by group and node, each with the Raft index of the latest one.
    pub fn differing(&self) -> BTreeMap<(GroupId, NodeId), u64> {
        self.differing.lock().clone()
    }
}
