//! Tracks which cluster a client belongs to, and which addresses lead to another one.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_model::{ClusterId, LogId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long an address that led to another cluster is avoided.
const FOREIGN_FOR: Duration = Duration::from_secs(30);
/// Maximum remembered addresses of other clusters.
const FOREIGN_ADDRESSES_MAX: usize = 128;

/// A topic and the log id of its first partition, which no other cluster has. It identifies the cluster where a node
/// is too old to report the cluster id.
#[derive(Clone, Debug)]
pub(crate) struct Fingerprint {
    pub(crate) topic: String,
    pub(crate) log: LogId,
}

/// Shared by all connections of one client. The first response that names a cluster sets the id permanently.
#[derive(Default)]
pub(crate) struct ClusterIdentity {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    id: Option<ClusterId>,
    fingerprint: Option<Fingerprint>,
    /// When each address last answered for another cluster.
    foreign: BTreeMap<String, Instant>,
}

impl ClusterIdentity {
    /// The identity of a client that accepts only this cluster, or, for `None`, the first one that answers.
    pub(crate) fn of(id: Option<ClusterId>) -> Self {
        Self { state: Mutex::new(State { id, ..State::default() }) }
    }

    pub(crate) fn id(&self) -> Option<ClusterId> {
        self.state.lock().id
    }

    pub(crate) fn fingerprint(&self) -> Option<Fingerprint> {
        self.state.lock().fingerprint.clone()
    }

    pub(crate) fn set_fingerprint(&self, fingerprint: Fingerprint) {
        self.state.lock().fingerprint = Some(fingerprint);
    }

    /// Records that `address` answered for the cluster `answered`. Fails with the client's own id if that differs.
    pub(crate) fn observe(&self, address: &str, answered: ClusterId) -> Result<(), ClusterId> {
        let mut state = self.state.lock();
        let own = *state.id.get_or_insert(answered);
        if own == answered {
            state.foreign.remove(address);
            return Ok(());
        }
        if state.foreign.len() >= FOREIGN_ADDRESSES_MAX {
            state.foreign.pop_first();
        }
        state.foreign.insert(address.to_string(), Instant::now());
        Err(own)
    }

    /// Whether `address` recently answered for another cluster.
    pub(crate) fn is_foreign(&self, address: &str) -> bool {
        self.state.lock().foreign.get(address).is_some_and(|since| since.elapsed() < FOREIGN_FOR)
    }
}
