//! `meridian unsafe-recover`: restarts a cluster from a surviving node after a majority is permanently lost.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use meridian_cluster::data_dir::{DataDir, DataDirError};
use meridian_config::Config;
use meridian_control::ControlMachine;
use meridian_model::{GroupId, Incarnation, LogId, NodeId};
use meridian_raft::rollback;
use meridian_raft::unsafe_recovery::{self, Fence, StoredGroup};
use meridian_storage::rocks::RocksOptions;
use meridian_storage::{Engine, EngineError, RocksEngine, WriteSet};

use crate::output::outln;

/// The options of `meridian unsafe-recover`.
#[derive(clap::Args)]
pub(crate) struct UnsafeRecoverArgs {
    /// Configuration file of a surviving node, which must be stopped
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Ids of the nodes that will never return with their data
    #[arg(long, value_name = "NODE,NODE", value_delimiter = ',', required = true)]
    lost: Vec<u64>,
    /// Apply the recovery. Without this option the plan is only printed
    #[arg(long)]
    i_accept_that_acknowledged_messages_may_be_lost: bool,
    /// Only fence the lost nodes; use this on the other surviving nodes
    #[arg(long)]
    fence_only: bool,
}

/// Why recovery failed. Nothing was changed in that case.
#[derive(Debug, thiserror::Error)]
enum RecoveryError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error("cannot open the storage engine: {0}")]
    Engine(#[from] EngineError),
    #[error("cannot read the stored state: {0}")]
    Stored(#[from] std::io::Error),
    #[error("the stored data is corrupt ({0}): start the node to quarantine it, or repair it")]
    Damaged(String),
    #[error("--lost includes this node ({0}): name the nodes that are lost")]
    LostItself(u64),
    #[error("node {0} is not known here; the known nodes are {1}")]
    Unknown(u64, String),
    #[error("this node has never been part of a cluster")]
    NoCluster,
}

pub(crate) fn run(args: &UnsafeRecoverArgs) -> ExitCode {
    let config = match Config::load(&args.config) {
        Ok(config) => config,
        Err(error) => return failed(&error, ExitCode::from(2)),
    };
    match recover(&config, args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let (node, data) = (config.node.id, config.node.data.display());
            failed(&format!("cannot recover node {node} in {data}: {error}"), ExitCode::FAILURE)
        }
    }
}

fn failed(error: &dyn std::fmt::Display, code: ExitCode) -> ExitCode {
    eprintln!("meridian: {error}");
    code
}

fn recover(config: &Config, args: &UnsafeRecoverArgs) -> Result<(), RecoveryError> {
    let own = NodeId(config.node.id);
    if args.lost.contains(&own.0) {
        return Err(RecoveryError::LostItself(own.0));
    }
    if !config.node.data.exists() {
        return Err(RecoveryError::NoCluster);
    }
    let data_dir = DataDir::open(&config.node.data, own, &config.cluster.name, super::serve::random_u128)?;
    if let Some(why) = data_dir.condemned() {
        return Err(RecoveryError::Damaged(why));
    }
    let options = RocksOptions {
        cache_bytes: config.storage.cache_bytes,
        memtable_bytes: config.storage.memtable_bytes,
        page_cache_bytes: config.storage.page_cache_bytes,
        ..RocksOptions::default()
    };
    let rocks = RocksEngine::open(&data_dir.engine(), &options)?;
    let closed = rocks.closed();
    let engine: Arc<dyn Engine> = Arc::new(rocks);
    let outcome = recover_stored(&engine, own, args);
    drop(engine);
    if let Some(closed) = closed {
        closed.wait(std::time::Duration::from_secs(10));
    }
    outcome
}

fn recover_stored(
    engine: &Arc<dyn Engine>,
    own: NodeId,
    args: &UnsafeRecoverArgs,
) -> Result<(), RecoveryError> {
    let control = unsafe_recovery::control_state(engine)?.ok_or(RecoveryError::NoCluster)?;
    let lost = incarnations_of(&control, &args.lost)?;
    let nodes: BTreeSet<NodeId> = lost.keys().copied().collect();
    let remains: Vec<StoredGroup> = unsafe_recovery::stored_groups(engine)?;
    let stuck: Vec<&StoredGroup> = remains.iter().filter(|of| !of.survives(&nodes)).collect();
    outln!(
        "{} of {} replicas on this node have no majority without {}.",
        stuck.len(),
        remains.len(),
        named(&nodes)
    );
    let mut set = WriteSet::default();
    for of in &stuck {
        let alone = of
            .force_sole_voter(own, LogId(super::serve::random_u128().to_be_bytes()))
            .filter(|_| !args.fence_only);
        outln!("  {}: {}", name_of(&control, of.group), verdict(of, own, &nodes, alone.is_some()));
        alone.into_iter().for_each(|one| one.writes().iter().cloned().for_each(|write| set.push(write)));
    }
    let goes_on_alone = !set.is_empty();
    rollback::note_unsafe_recovery(&**engine, &nodes, goes_on_alone, &mut set)?;
    let mut fence = Fence::of_stopped(&**engine)?;
    fence.lives.extend(lost);
    fence.store(&mut set)?;
    outln!("{} will be fenced until they return with an empty data directory.", named(&nodes));
    if !args.i_accept_that_acknowledged_messages_may_be_lost {
        outln!("\nNothing was changed. {WARNING}");
        outln!("To apply the recovery, add --i-accept-that-acknowledged-messages-may-be-lost.");
        return Ok(());
    }
    engine.write(&[set], true)?;
    outln!("\nDone. {WARNING}");
    outln!("Start this node. Then start the lost nodes with empty data directories, or decommission them.");
    Ok(())
}

const WARNING: &str = "\
Messages that only the lost nodes had are gone, even if they were acknowledged. Their offsets will be reused under a \
new log id: readers are notified, and other regions receive nothing twice. Run this on ONE surviving node, the one \
with the longest logs, and on the others with --fence-only. The lost nodes must never run again with their old data: \
together they would continue as the old cluster.";

/// The incarnation of each lost node, according to this node's control state.
fn incarnations_of(
    control: &ControlMachine,
    lost: &[u64],
) -> Result<BTreeMap<NodeId, Incarnation>, RecoveryError> {
    let known = || control.nodes().map(|record| record.node.0.to_string()).collect::<Vec<_>>().join(", ");
    let life = |number: &u64| match control.node(NodeId(*number)) {
        Some(record) => Ok((record.node, record.incarnation)),
        None => Err(RecoveryError::Unknown(*number, known())),
    };
    lost.iter().map(life).collect()
}

fn named(nodes: &BTreeSet<NodeId>) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn name_of(control: &ControlMachine, group: GroupId) -> String {
    match control.group(group) {
        _ if group.is_control() => "control group".into(),
        Some((topic, partition)) => format!("{}, partition {partition}", topic.name.resource()),
        None => group.to_string(),
    }
}

fn verdict(of: &StoredGroup, own: NodeId, lost: &BTreeSet<NodeId>, alone: bool) -> String {
    let (term, index) = of.last;
    let log = format!("log ends at index {index}, term {term}");
    let others = of.others(own, lost);
    match alone {
        true if others.is_empty() => format!("{log}; continues on this node alone"),
        true => {
            format!(
                "{log}; continues on this node alone, WITHOUT {}: compare where their logs end",
                named(&others)
            )
        }
        false if of.quarantined => "corrupt: remains without a majority".into(),
        false if of.incomplete => format!("{log}; had not caught up yet: remains without a majority"),
        false => format!("{log}; unchanged"),
    }
}
