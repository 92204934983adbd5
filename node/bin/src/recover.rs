//! `meridian recover`: lists, restores or abandons the quarantined data of a stopped node.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use meridian_cluster::data_dir::{self, DataDir, DataDirError};
use meridian_config::Config;
use meridian_model::NodeId;

use crate::output::outln;

/// The options of `meridian recover`.
#[derive(clap::Args)]
pub(crate) struct RecoverArgs {
    /// Configuration file of the node, which must be stopped
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Restore this quarantine directory after you have repaired it, such as quarantine-1
    #[arg(long, value_name = "NAME", conflicts_with = "rejoin")]
    restore: Option<String>,
    /// Rejoin with an empty directory without waiting for groups that lack a quorum; data that only this node had is
    /// lost
    #[arg(long)]
    rejoin: bool,
}

pub(crate) fn run(args: &RecoverArgs) -> ExitCode {
    let config = match Config::load(&args.config) {
        Ok(config) => config,
        Err(error) => {
            eprintln!("meridian: {error}");
            return ExitCode::from(2);
        }
    };
    match recover(&config, args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("meridian: {error}");
            ExitCode::FAILURE
        }
    }
}

fn recover(config: &Config, args: &RecoverArgs) -> Result<(), DataDirError> {
    let path = config.node.data.as_path();
    let io = |error| DataDirError::Io { path: path.to_path_buf(), error };
    if !path.exists() {
        return Err(io(std::io::ErrorKind::NotFound.into()));
    }
    let mut directory =
        DataDir::open(path, NodeId(config.node.id), &config.cluster.name, super::serve::random_u128)?;
    if let Some(name) = &args.restore {
        let aside = directory.restore(name)?;
        outln!("Restored {name}; the previous data was moved to {}.", aside.display());
        outln!("Start the node. If the data is still corrupt, it will be quarantined again.");
        return Ok(());
    }
    if args.rejoin {
        data_dir::note_rejoining(path).map_err(io)?;
        outln!("At its next start this node requests new replicas without waiting for quorums.");
        outln!("Groups that need the quarantined data for a quorum will remain unavailable.");
        return Ok(());
    }
    list(path).map_err(io)
}

fn list(path: &Path) -> std::io::Result<()> {
    let found = data_dir::quarantines(path)?;
    if found.is_empty() {
        outln!("No quarantined data in {}.", path.display());
        return Ok(());
    }
    let replaced = data_dir::replaced_through(path);
    for (number, aside) in &found {
        let of_use = match Some(*number) <= replaced {
            true => "; replaced by new replicas and safe to delete",
            false => "",
        };
        match std::fs::read_to_string(aside.join("WHY")) {
            Ok(why) => outln!("quarantine-{number}  one replica: {}{of_use}", why.trim()),
            Err(_) => outln!("quarantine-{number}  all data of this node{of_use}"),
        }
    }
    if !data_dir::is_rejoining(path) {
        outln!(
            "If a group has no quorum without this data, repair it and use `--restore quarantine-N`, \
             or abandon it with `--rejoin`."
        );
    }
    Ok(())
}
