//! Child processes that never outlive this one, and their CPU and memory use.

use std::fs::{File, read_to_string};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde::Serialize;
use tokio::process::{Child, Command};

/// Clock ticks a second, as the kernel counts them in `/proc` on every platform we know.
const TICKS_PER_S: f64 = 100.0;
const EVERY: Duration = Duration::from_millis(20);
/// Servers rest that write less in a second, and how long that is waited for.
const REST_BYTES: u64 = 1024 * 1024;
const REST_MAX: Duration = Duration::from_secs(60);

/// A server. Dropping it kills it; so does the end of this process, however it comes.
pub(crate) struct Server {
    child: Child,
    name: String,
    log: std::path::PathBuf,
}

impl Server {
    /// Starts a program whose words go to a log file. Must be called from the main thread: the kernel ends the
    /// child together with the thread that started it.
    pub(crate) fn start(name: &str, program: &Path, args: &[&str], log: &Path) -> Result<Self> {
        let out = File::create(log).with_context(|| format!("creating {}", log.display()))?;
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]).arg(program).args(args);
        command.stdin(std::process::Stdio::null()).stdout(out.try_clone()?).stderr(out).kill_on_drop(true);
        let child = command.spawn().context("starting setpriv (package util-linux)")?;
        Ok(Self { child, name: name.into(), log: log.into() })
    }

    /// Waits until `ready` says so. Fails when the process ends instead.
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

    /// Its process, while it runs.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// CPU seconds it has used.
    pub(crate) fn cpu_s(&self) -> f64 {
        self.child.id().map_or(0.0, cpu_s_of)
    }

    /// Ends it and waits until it is gone.
    pub(crate) async fn stop(mut self) -> Result<()> {
        self.child.kill().await.with_context(|| format!("killing {}", self.name))
    }
}

/// Memory of a process, in KiB.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Memory {
    /// Resident, of whatever kind.
    pub(crate) rss_kib: u64,
    /// Resident and backed by no file: heap and stacks, without the program and mapped files.
    pub(crate) anonymous_kib: u64,
}

/// The memory of a process now, as the kernel counts it: to look at it costs nearly nothing.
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

/// Bytes that a process has had written to disks.
fn written_bytes(pid: u32) -> u64 {
    let text = read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("write_bytes:"));
    line.and_then(|rest| rest.trim().parse().ok()).unwrap_or(0)
}

/// Waits until processes have written what an earlier load left them to tidy up, or long enough: it is not to be
/// measured with the next one.
pub(crate) async fn await_idle(pids: impl Fn() -> Vec<u32>) {
    let (begun, written) = (Instant::now(), || pids().into_iter().map(written_bytes).sum::<u64>());
    let mut before = written();
    while begun.elapsed() < REST_MAX {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let now = written();
        if now.saturating_sub(before) < REST_BYTES {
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

/// Two fields of a `stat` file, user and system time, counted from the state on.
fn cpu_s(file: &str, first: usize) -> Option<f64> {
    let text = read_to_string(file).ok()?;
    let (_, fields) = text.rsplit_once(')')?;
    let ticks = fields.split_whitespace().skip(first).take(2).map(|field| field.parse::<f64>());
    Some(ticks.collect::<Result<Vec<_>, _>>().ok()?.iter().sum::<f64>() / TICKS_PER_S)
}

/// Runs a command to its end and returns what it printed, as JSON. Where it fails after printing its result, as
/// a load with errors does, the result is returned all the same.
pub(crate) async fn json(program: &Path, args: &[&str]) -> Result<serde_json::Value> {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]).arg(program).args(args).kill_on_drop(true);
    let output = command.output().await.context("starting setpriv (package util-linux)")?;
    serde_json::from_slice(&output.stdout).with_context(|| {
        format!("{} {}: {}", program.display(), args.join(" "), String::from_utf8_lossy(&output.stderr))
    })
}

/// Ports on loopback that nobody has at the moment.
pub(crate) fn free_ports<const N: usize>() -> Result<[u16; N]> {
    let listeners: Vec<_> =
        (0..N).map(|_| std::net::TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    let mut ports = [0; N];
    for (port, listener) in ports.iter_mut().zip(&listeners) {
        *port = listener.local_addr()?.port();
    }
    Ok(ports)
}
