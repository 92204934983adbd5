//! Where the other nodes' raft listeners are, and which cluster this node belongs to.
//!
//! Any source of an address can be stale, so none overrides another. A node has one address in use and a list of
//! candidates, and the address in use changes only when the node has answered at a candidate.

use std::collections::{BTreeMap, BTreeSet};

use meridian_model::limits::{ADDRESS_BYTES_MAX, NODES_MAX};
use meridian_model::{ClusterId, NodeId};
use parking_lot::RwLock;

/// Peers add no more nodes to a book of this size. It is twice a region's limit, so that a replaced fleet fits.
const ENTRIES_MAX: usize = 2 * NODES_MAX;

/// Where an address came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AddressSource {
    /// `cluster.nodes` in this node's configuration.
    Configured,
    /// The node's record in the control state.
    Registered,
    /// The node itself, when it called this one.
    Announced,
    /// Another node, which uses that address.
    ReportedBy(NodeId),
}

impl AddressSource {
    /// Whether a node with an address from here is known to belong to this cluster.
    fn is_authoritative(self) -> bool {
        matches!(self, Self::Configured | Self::Registered)
    }
}

#[derive(Default)]
struct Entry {
    in_use: Option<String>,
    candidates: BTreeMap<AddressSource, String>,
}

/// Where the nodes' raft listeners are, and which cluster this is.
#[derive(Default)]
pub struct AddressBook {
    entries: RwLock<BTreeMap<NodeId, Entry>>,
    cluster: RwLock<ClusterId>,
    fenced: RwLock<BTreeSet<NodeId>>,
}

impl AddressBook {
    /// Notes a node's configured address, and uses it.
    pub fn set(&self, node: NodeId, address: &str) {
        self.offer(node, AddressSource::Configured, address);
        self.confirm(node, address);
    }

    /// Notes a candidate address, which is used at once only if the node has no other. An empty address notes only
    /// that the node exists.
    pub fn offer(&self, node: NodeId, source: AddressSource, address: &str) {
        let mut entries = self.entries.write();
        if !source.is_authoritative() && entries.len() >= ENTRIES_MAX && !entries.contains_key(&node) {
            return;
        }
        let entry = entries.entry(node).or_default();
        if !address.is_empty() && address.len() <= ADDRESS_BYTES_MAX {
            entry.in_use.get_or_insert_with(|| address.to_string());
            entry.candidates.insert(source, address.to_string());
        }
    }

    /// The node has answered at this address: it is used from the next connection on.
    pub(super) fn confirm(&self, node: NodeId, address: &str) {
        self.entries.write().entry(node).or_default().in_use = Some(address.to_string());
    }

    /// The address in use for a node's raft listener.
    pub fn get(&self, node: NodeId) -> Option<String> {
        self.entries.read().get(&node)?.in_use.clone()
    }

    /// Every address at which the node may be.
    pub fn candidates(&self, node: NodeId) -> BTreeSet<String> {
        let entries = self.entries.read();
        let all = entries.get(&node).into_iter();
        all.flat_map(|entry| entry.candidates.values().chain(&entry.in_use)).cloned().collect()
    }

    /// All known nodes.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.entries.read().keys().copied().collect()
    }

    /// Sets the nodes that an unsafe recovery gave up. No messages are exchanged with them.
    pub fn fence(&self, nodes: BTreeSet<NodeId>) {
        *self.fenced.write() = nodes;
    }

    /// Whether a node was given up.
    pub fn is_fenced(&self, node: NodeId) -> bool {
        self.fenced.read().contains(&node)
    }

    /// Notes the cluster's id, once it is known.
    pub fn set_cluster(&self, cluster: ClusterId) {
        *self.cluster.write() = cluster;
    }

    /// The cluster's id; nil while it is not known.
    pub fn cluster(&self) -> ClusterId {
        *self.cluster.read()
    }

    /// Whether this id, as a peer sent it, is that of another cluster. False while either side does not know its own.
    pub fn is_other_cluster(&self, cluster_id: &[u8]) -> bool {
        let own = self.cluster();
        !own.is_nil() && !is_unknown(cluster_id) && *cluster_id != own.0
    }

    /// Whether Raft traffic of a node that claims this cluster id may reach the replicas here. A node of release 0.1
    /// claims none just after its start, and is then admitted only if it is a known member.
    pub(super) fn admits(&self, node: NodeId, cluster_id: &[u8]) -> bool {
        if !is_unknown(cluster_id) || self.cluster().is_nil() {
            return !self.is_other_cluster(cluster_id);
        }
        let entries = self.entries.read();
        entries
            .get(&node)
            .is_some_and(|entry| entry.candidates.keys().any(|source| source.is_authoritative()))
    }
}

fn is_unknown(cluster_id: &[u8]) -> bool {
    cluster_id.iter().all(|byte| *byte == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    #[test]
    fn address_in_use_changes_only_when_confirmed() {
        let book = AddressBook::default();
        book.set(PEER, "configured:1");
        book.offer(PEER, AddressSource::Registered, "registered:1");
        book.offer(PEER, AddressSource::ReportedBy(NodeId(3)), "reported:1");
        assert_eq!(book.get(PEER).as_deref(), Some("configured:1"));
        assert_eq!(book.candidates(PEER).len(), 3);
        book.confirm(PEER, "reported:1");
        assert_eq!(book.get(PEER).as_deref(), Some("reported:1"));
    }

    #[test]
    fn peers_cannot_grow_the_book_without_bound() {
        let book = AddressBook::default();
        (0..1_000).for_each(|node| book.offer(NodeId(node), AddressSource::Announced, "somewhere:1"));
        assert_eq!(book.nodes().len(), ENTRIES_MAX);
    }

    #[test]
    fn traffic_without_a_cluster_id_is_admitted_only_from_members() {
        let (book, stranger) = (AddressBook::default(), NodeId(9));
        book.set(PEER, "configured:1");
        book.offer(stranger, AddressSource::Announced, "announced:1");
        assert!(book.admits(stranger, &[7; 16]), "this node has no cluster yet");
        book.set_cluster(ClusterId([5; 16]));
        assert!(book.admits(PEER, &[0; 16]) && book.admits(stranger, &[5; 16]));
        assert!(!book.admits(stranger, &[0; 16]) && !book.admits(PEER, &[7; 16]));
    }
}
