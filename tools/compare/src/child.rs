//! Child processes that never outlive this one, and their CPU and memory use.

use std::fs::{File, read_to_string};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde::Serialize;
use tokio::process::{Child, Command};

/// Clock ticks per second in `/proc` (`USER_HZ`).
const TICKS_PER_S: f64 = 100.0;
const EVERY: Duration = Duration::from_millis(20);
/// Servers count as idle once they write fewer bytes than this in one second.
const IDLE_BYTES_PER_S: u64 = 1024 * 1024;
const IDLE_WAIT_MAX: Duration = Duration::from_secs(60);

/// A server process. It is killed when this value is dropped or this process exits for any reason.
pub(crate) struct Server {
    child: Child,
    name: String,
    log: std::path::PathBuf,
}

impl Server {
    /// Starts a program with its output redirected to `log`. Must be called from the main thread: the kernel kills the
    /// child when the thread that started it exits.
    pub(crate) fn start(name: &str, program: &Path, args: &[&str], log: &Path) -> Result<Self> {
        let out = File::create(log).with_context(|| format!("creating {}", log.display()))?;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]).arg(program).args(args);
        command.stdin(std::process::Stdio::null()).stdout(out.try_clone()?).stderr(out).kill_on_drop(true);
        let child = command.spawn().context("starting setpriv (package util-linux)")?;
        Ok(Self { child, name: name.into(), log: log.into() })
    }

    /// Waits until `ready` returns true. Fails if the process exits or `within` elapses first.
    pub(crate) async fn until(&mut self, within: Duration, ready: impl Fn() -> bool) -> Result<()> {
        let began = Instant::now();
        while !ready() {
            if let Some(status) = self.child.try_wait()? {
                bail!("{} exited with {status}:\n{}", self.name, self.tail());
            }
            if began.elapsed() > within {
                bail!("{} was not ready within {} s:\n{}", self.name, within.as_secs(), self.tail());
            }
            tokio::time::sleep(EVERY).await;
        }
        Ok(())
    }

    fn tail(&self) -> String {
        let text = read_to_string(&self.log).unwrap_or_default();
        text.lines().rev().take(10).collect::<Vec<_>>().into_iter().rev().collect::<Vec<_>>().join("\n")
    }

    /// The process id, while the process runs.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// CPU seconds that the server has used.
    pub(crate) fn cpu_s(&self) -> f64 {
        self.child.id().map_or(0.0, cpu_s_of)
    }

    /// Kills the server and waits for it to exit.
    pub(crate) async fn stop(mut self) -> Result<()> {
        self.child.kill().await.with_context(|| format!("killing {}", self.name))
    }
}

/// Memory of a process, in KiB.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Memory {
    /// Total resident memory.
    pub(crate) rss_kib: u64,
    /// Anonymous resident memory: heap and stacks, without the executable and mapped files.
    pub(crate) anonymous_kib: u64,
}

/// Reads a process's current memory use from `/proc`, which is cheap enough to sample during a load.
pub(crate) fn memory_of(pid: u32) -> Result<Memory> {
    let file = format!("/proc/{pid}/status");
    let text = read_to_string(&file).with_context(|| format!("reading {file}"))?;
    let field = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let number = line.and_then(|rest| rest.trim().trim_end_matches(" kB").trim().parse().ok());
        number.with_context(|| format!("{file} has no {name}"))
    };
    Ok(Memory { rss_kib: field("VmRSS")?, anonymous_kib: field("RssAnon")? })
}

/// Bytes that a process has written to storage.
fn written_bytes(pid: u32) -> u64 {
    let text = read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("write_bytes:"));
    line.and_then(|rest| rest.trim().parse().ok()).unwrap_or(0)
}

/// Waits up to `IDLE_WAIT_MAX` for the background writes of an earlier load to finish, so that they do not affect
/// the next load.
pub(crate) async fn await_idle(pids: impl Fn() -> Vec<u32>) {
    let (begun, written) = (Instant::now(), || pids().into_iter().map(written_bytes).sum::<u64>());
    let mut before = written();
    while begun.elapsed() < IDLE_WAIT_MAX {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let now = written();
        if now.saturating_sub(before) < IDLE_BYTES_PER_S {
            break;
        }
        before = now;
    }
}

/// CPU seconds that a process has used, in user and system mode.
pub(crate) fn cpu_s_of(pid: u32) -> f64 {
    cpu_s(&format!("/proc/{pid}/stat"), 11).unwrap_or(0.0)
}

/// CPU seconds of this process.
pub(crate) fn own_cpu_s() -> f64 {
    cpu_s("/proc/self/stat", 11).unwrap_or(0.0)
}

/// CPU seconds of children of this process that have ended.
pub(crate) fn ended_children_cpu_s() -> f64 {
    cpu_s("/proc/self/stat", 13).unwrap_or(0.0)
}

/// Sums user and system time from a `stat` file. `first` is the index of the user time; the state field is 0.
fn cpu_s(file: &str, first: usize) -> Option<f64> {
    let text = read_to_string(file).ok()?;
    let (_, fields) = text.rsplit_once(')')?;
    let ticks = fields.split_whitespace().skip(first).take(2).map(|field| field.parse::<f64>());
    Some(ticks.collect::<Result<Vec<_>, _>>().ok()?.iter().sum::<f64>() / TICKS_PER_S)
}

/// Runs a command to completion and parses its output as JSON. The exit status is ignored, because a load with
/// errors prints its report and then fails.
pub(crate) async fn json(program: &Path, args: &[&str]) -> Result<serde_json::Value> {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]).arg(program).args(args).kill_on_drop(true);
    let output = command.output().await.context("starting setpriv (package util-linux)")?;
    serde_json::from_slice(&output.stdout).with_context(|| {
        format!("{} {}: {}", program.display(), args.join(" "), String::from_utf8_lossy(&output.stderr))
    })
}

/// Loopback ports that are currently unused.
pub(crate) fn free_ports<const N: usize>() -> Result<[u16; N]> {
    let listeners: Vec<_> =
        (0..N).map(|_| std::net::TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    let mut ports = [0; N];
    for (port, listener) in ports.iter_mut().zip(&listeners) {
        *port = listener.local_addr()?.port();
    }
    Ok(ports)
}
