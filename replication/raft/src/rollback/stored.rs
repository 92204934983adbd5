//! The rows that rollback detection keeps in the `meta` family. Builds that do not know them ignore them.

use std::collections::BTreeSet;
use std::io;

use meridian_model::{GroupId, NodeId};
use meridian_storage::keys::meta::{self, MetaKey};
use meridian_storage::{Engine, EngineError, Family, WriteSet};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::marks::{Peers, Runs};

/// The first byte of each row.
const VERSION: u8 = 1;
/// More writes than any disk has had since its backup was taken.
const RESTORE_SKIPS_WRITES: u64 = 1 << 44;

/// Everything that is stored.
pub(super) struct Stored {
    pub(super) writes: u64,
    pub(super) runs: Runs,
    pub(super) peers: Peers,
}

impl Stored {
    /// Blocks on the disk. Rows that are missing count as empty.
    pub(super) fn read(engine: &dyn Engine) -> Result<Self, EngineError> {
        Ok(Self {
            writes: get(engine, MetaKey::DiskWrites)?,
            runs: get(engine, MetaKey::DiskRuns)?,
            peers: get(engine, MetaKey::PeerDisks)?,
        })
    }
}

fn get<T: DeserializeOwned + Default>(engine: &dyn Engine, fact: MetaKey) -> Result<T, EngineError> {
    let Some(row) = engine.get(Family::Meta, &meta::encode(GroupId::CONTROL, fact))? else {
        return Ok(T::default());
    };
    match postcard::from_bytes::<(u8, T)>(&row) {
        Ok((VERSION, value)) => Ok(value),
        _ => Err(EngineError::Corruption(format!("the {fact:?} row of the meta family cannot be decoded"))),
    }
}

pub(super) fn put(set: &mut WriteSet, fact: MetaKey, value: &impl Serialize) {
    let row = postcard::to_stdvec(&(VERSION, value)).unwrap_or_default();
    set.put(Family::Meta, meta::encode(GroupId::CONTROL, fact), row);
}

/// Adds to `set` what an unsafe recovery changes on a stopped node: the disks of the `lost` nodes are forgotten.
/// With `keep_own_state` the operator has chosen this disk, so no peer's memory of a later state counts against it.
pub fn note_unsafe_recovery(
    engine: &dyn Engine,
    lost: &BTreeSet<NodeId>,
    keep_own_state: bool,
    set: &mut WriteSet,
) -> io::Result<()> {
    let mut stored = Stored::read(engine)?;
    lost.iter().for_each(|node| stored.peers.forget(*node));
    put(set, MetaKey::PeerDisks, &stored.peers);
    if keep_own_state {
        put(set, MetaKey::DiskWrites, &stored.writes.saturating_add(RESTORE_SKIPS_WRITES));
        put(set, MetaKey::DiskRuns, &Runs::default());
    }
    Ok(())
}
