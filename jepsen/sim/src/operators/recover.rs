//! Does to a simulated disk what `meridian unsafe-recover` does to a data directory.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result};
use meridian_model::{LogId, NodeId};
use meridian_raft::rollback;
use meridian_raft::runtime::next_random;
use meridian_raft::unsafe_recovery::{self, Fence};
use meridian_storage::{Engine, WriteSet};

/// Makes the replicas of node `own` the only voters of their groups, and fences all other nodes.
pub(super) fn alone(engine: &Arc<dyn Engine>, own: NodeId) -> Result<()> {
    let control = unsafe_recovery::control_state(engine)?.context("the disk holds no control state")?;
    let others = || control.nodes().filter(|record| record.node != own);
    let lost: BTreeSet<NodeId> = others().map(|record| record.node).collect();
    let mut set = WriteSet::default();
    for remains in unsafe_recovery::stored_groups(engine)?.iter().filter(|remains| !remains.survives(&lost)) {
        let log = LogId((u128::from(next_random()) << 64 | u128::from(next_random())).to_be_bytes());
        let changes =
            remains.force_sole_voter(own, log).with_context(|| format!("cannot recover {remains:?}"))?;
        changes.writes().iter().for_each(|write| set.push(write.clone()));
    }
    rollback::note_unsafe_recovery(&**engine, &lost, true, &mut set)?;
    let mut fence = Fence::of_stopped(&**engine)?;
    fence.lives.extend(others().map(|record| (record.node, record.incarnation)));
    fence.store(&mut set)?;
    Ok(engine.write(&[set], true)?)
}
