//! Unsafe recovery: makes a surviving replica the only voter of a group that has lost its majority for good.
//!
//! Raft cannot decide this, because nobody can tell what the lost voters acknowledged. An operator who knows that they
//! will not return can. Recovery appends an entry to the stopped replica's log, in a term above every term it knows,
//! that makes it the only voter. It then elects itself and commits the rest of its log.
//!
//! Entries that only the lost replicas held are gone, though readers or other regions may have seen them. A second
//! entry therefore gives a partition a new log id, so that new messages are never mistaken for the lost ones.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use meridian_control::ControlMachine;
use meridian_machine::Command;
use meridian_machine::command::PartitionCommand;
use meridian_model::{GroupId, Incarnation, LogId, NodeId, ReplicaId, UnixMs};
use meridian_storage::keys::entry::EntryKind;
use meridian_storage::keys::{entry, log, meta};
use meridian_storage::{Disk, Engine, Family, Value, Write, WriteSet};
use serde::{Deserialize, Serialize};

use crate::snapshot::boundary_of;
use crate::tables::stored_rows;
use crate::types::{Membership, ReplicaNode, Vote};
use crate::wire;

/// Rows of one read.
const ROWS: usize = 1_024;
/// Bytes of one read.
const BYTES: usize = 4 * 1024 * 1024;

/// The state of one group on a stopped node's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredGroup {
    /// The group.
    pub group: GroupId,
    /// The node of each voter. During a membership change it covers both voter sets.
    pub voters: BTreeMap<ReplicaId, NodeId>,
    /// The voter sets, each of which needs a majority.
    majorities_of: Vec<BTreeSet<ReplicaId>>,
    /// Term and index of the last entry.
    pub last: (u64, u64),
    /// The highest term in the replica's vote or log.
    term: u64,
    /// The tables came from a snapshot and are ahead of the log.
    pub incomplete: bool,
    /// The replica is quarantined because it is damaged.
    pub quarantined: bool,
}

impl StoredGroup {
    /// The replica on `node`, if it is a voter.
    pub fn voter_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.voters.iter().find(|(_, on)| **on == node).map(|(replica, _)| *replica)
    }

    /// Whether a majority is left when these nodes are lost.
    pub fn survives(&self, lost: &BTreeSet<NodeId>) -> bool {
        self.majorities_of.iter().all(|voters| {
            let left =
                |replica: &&ReplicaId| self.voters.get(replica).is_some_and(|node| !lost.contains(node));
            2 * voters.iter().filter(left).count() > voters.len()
        })
    }

    /// The nodes with a voter, except `own` and the lost ones.
    pub fn others(&self, own: NodeId, lost: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        self.voters.values().filter(|node| **node != own && !lost.contains(node)).copied().collect()
    }

    /// The writes that make the replica on `own` the only voter. They must be written atomically and synced. `None`
    /// if there is no voter on that node, or it is quarantined or incomplete.
    ///
    /// `own_log` is the id for what a partition publishes from then on, and must be unused.
    pub fn force_sole_voter(&self, own: NodeId, own_log: LogId) -> Option<WriteSet> {
        let replica = self.voter_on(own).filter(|_| !self.incomplete && !self.quarantined)?;
        let nodes = BTreeMap::from([(replica.0, ReplicaNode { node: own })]);
        let membership = Membership::new(vec![BTreeSet::from([replica.0])], nodes).ok()?;
        let (term, index) = (self.term + 1, self.last.1 + 1);
        let mut set = WriteSet::default();
        let mut append = |index, kind, body: Bytes| {
            let head = entry::header(term, index, kind, &body);
            set.push(Write::Put(Family::Log, log::encode(self.group, index), Value::Framed { head, body }));
        };
        append(index, EntryKind::Membership, Bytes::from(wire::encode_membership(&membership)));
        if !self.group.is_control() {
            let renew = PartitionCommand::Renew { stamp: UnixMs(0), log: own_log };
            append(index + 1, EntryKind::Command, Command::from(renew).encode());
        }
        let vote = wire::encode_vote(&Vote::new(term, replica.0));
        set.put(Family::Meta, meta::encode(self.group, meta::MetaKey::Vote), vote);
        Some(set)
    }
}

/// The state of every group with a replica on a stopped node.
pub fn stored_groups(engine: &Arc<dyn Engine>) -> io::Result<Vec<StoredGroup>> {
    let (mut all, mut range) = (Vec::new(), meta::everything());
    loop {
        let rows = engine.scan(Family::Meta, &range, ROWS, BYTES)?;
        let Some((last, _)) = rows.last() else { return Ok(all) };
        range.from = [&last[..], &[0]].concat();
        for (key, _) in rows {
            let (group, tag) = meta::decode(&key).map_err(invalid)?;
            if tag == meta::MetaKey::Replica as u8 {
                all.extend(read_group(engine, group)?);
            }
        }
    }
}

/// `None` if the replica has no membership yet.
fn read_group(engine: &Arc<dyn Engine>, group: GroupId) -> io::Result<Option<StoredGroup>> {
    let fact = |fact| engine.get(Family::Meta, &meta::encode(group, fact));
    let (applied, mut membership) = match boundary_of(fact(meta::MetaKey::Applied)?)? {
        Some((at, stored)) => (Some(at.index), stored.membership().clone()),
        None => (None, Membership::default()),
    };
    let position = |bytes: Bytes| meta::decode_position(&bytes).map_err(invalid);
    let mut last = fact(meta::MetaKey::Purged)?.map(position).transpose()?.unwrap_or_default();
    let mut range = log::range(group, applied.unwrap_or(0), u64::MAX);
    loop {
        let rows = engine.scan(Family::Log, &range, ROWS, BYTES)?;
        let Some((key, _)) = rows.last() else { break };
        range.from = [&key[..], &[0]].concat();
        for (_, value) in rows {
            let stored = entry::decode(value).map_err(invalid)?;
            last = last.max((stored.term, stored.index));
            // A new group may have applied nothing; its first entry holds the membership.
            if stored.kind == EntryKind::Membership && Some(stored.index) > applied {
                membership = wire::decode_membership(&stored.payload)?;
            }
        }
    }
    let vote = fact(meta::MetaKey::Vote)?.map(|bytes| wire::decode_vote(&bytes)).transpose()?;
    let majorities_of: Vec<BTreeSet<ReplicaId>> = membership
        .get_joint_config()
        .iter()
        .map(|voters| voters.iter().copied().map(ReplicaId).collect())
        .collect();
    if majorities_of.iter().all(BTreeSet::is_empty) {
        return Ok(None);
    }
    let node_of = |id: u64| membership.get_node(&id).map(|node| (ReplicaId(id), node.node));
    Ok(Some(StoredGroup {
        group,
        voters: membership.voter_ids().filter_map(node_of).collect(),
        majorities_of,
        last,
        term: vote.map_or(0, |vote| vote.leader_id().term).max(last.0),
        incomplete: fact(meta::MetaKey::TablesAt)?.is_some() || fact(meta::MetaKey::Installing)?.is_some(),
        quarantined: fact(meta::MetaKey::Condemned)?.is_some(),
    }))
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// The control state as far as this node had applied it. `None` if it applied nothing.
pub fn control_state(engine: &Arc<dyn Engine>) -> io::Result<Option<ControlMachine>> {
    let rows = stored_rows(engine, GroupId::CONTROL)?;
    Ok(if rows.is_empty() { None } else { Some(ControlMachine::restore(rows).map_err(invalid)?) })
}

/// The node incarnations that an unsafe recovery gave up. This node exchanges no messages with them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    /// The fenced incarnation of each node. With an empty disk a node gets a new one and is admitted again.
    pub lives: BTreeMap<NodeId, Incarnation>,
}

impl Fence {
    /// Reads the fence of a running node.
    pub async fn load(disk: &Disk) -> io::Result<Self> {
        Self::decode(disk.read(|engine| engine.get(Family::Meta, &Self::key())).await?)
    }

    /// Reads the fence of a stopped node.
    pub fn of_stopped(engine: &dyn Engine) -> io::Result<Self> {
        Self::decode(engine.get(Family::Meta, &Self::key())?)
    }

    fn key() -> Vec<u8> {
        meta::encode(GroupId::CONTROL, meta::MetaKey::Fence)
    }

    fn decode(stored: Option<Bytes>) -> io::Result<Self> {
        stored.map_or(Ok(Self::default()), |bytes| postcard::from_bytes(&bytes).map_err(invalid))
    }

    /// Adds the write that stores this fence to `set`.
    pub fn store(&self, set: &mut WriteSet) -> io::Result<()> {
        let value = postcard::to_stdvec(self).map_err(invalid)?;
        set.put(Family::Meta, Self::key(), value);
        Ok(())
    }
}
