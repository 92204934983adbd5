//! Runs programs other than nodes, each with its own process group and a time limit, and dying with the harness.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::cluster::{spawn, tail};
use crate::run::Run;
use crate::{syscall, wait};

/// A program that has ended by itself.
#[derive(Debug, Clone)]
pub struct Ended {
    /// Its exit code; none if a signal ended it.
    pub code: Option<i32>,
    /// What it printed.
    pub stdout: String,
    /// Where its complaints are, in the folder of the run.
    pub log: PathBuf,
}

impl Ended {
    /// The end of its complaints.
    pub fn log_tail(&self) -> String {
        tail(&self.log)
    }
}

/// Runs a program to its end. Its output goes to `NAME.out` and `NAME.log` in the folder of the run.
///
/// # Errors
/// If it cannot be started or is not over in time. It is killed then, with its whole group, and the error holds the end
/// of its complaints.
pub async fn finish(run: &Run, name: &str, mut command: Command, within: Duration) -> Result<Ended> {
    let file = |suffix: &str| run.folder().join(format!("{name}.{suffix}"));
    let (out, log) = (file("out"), file("log"));
    let told = format!("{command:?}");
    command.process_group(0).stdin(Stdio::null()).stdout(File::create(&out)?).stderr(File::create(&log)?);
    syscall::tie(&mut command, None, true);
    let mut group = Group(Some(spawn(command).with_context(|| format!("starting {told}"))?));
    let code = wait::until(&format!("the end of {told}"), within, async || group.exit()).await;
    let code = code.map_err(|error| error.context(tail(&log)))?;
    Ok(Ended { code, stdout: fs::read_to_string(&out)?, log })
}

/// A program and whatever it started, killed when this is dropped before its end.
struct Group(Option<Child>);

impl Group {
    /// The exit code, once it has ended.
    fn exit(&mut self) -> Option<Option<i32>> {
        let status = self.0.as_mut()?.try_wait().ok().flatten()?;
        self.0 = None;
        Some(status.code())
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(mut leader) = self.0.take() {
            // It may have ended just now.
            let _ = syscall::kill_group(leader.id());
            let _ = leader.wait();
        }
    }
}
