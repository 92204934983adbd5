//! Runs the binary as child processes that die with the test, and streams their output.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

/// The timeout of every wait, long enough for a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// A command for the binary, which is killed when the thread that starts it exits.
fn meridian() -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", env!("CARGO_BIN_EXE_meridian")]);
    for name in ["MERIDIAN_SERVER", "MERIDIAN_TLS_CA", "MERIDIAN_TLS_CERTIFICATE", "MERIDIAN_TLS_KEY"] {
        command.env_remove(name);
    }
    command.env_remove("MERIDIAN_TOKEN");
    command
}

/// Runs a command to completion.
pub(crate) fn run(arguments: &[&str]) -> Output {
    meridian().args(arguments).output().expect("setpriv of util-linux is installed")
}

/// Runs a command to completion with `token` in the environment variable `MERIDIAN_TOKEN`.
pub(crate) fn run_with_token(token: &str, arguments: &[&str]) -> Output {
    meridian().env("MERIDIAN_TOKEN", token).args(arguments).output().expect("it starts")
}

/// Runs a command to completion with `input` on its standard input.
pub(crate) fn run_with(arguments: &[&str], input: &[u8]) -> Output {
    let mut command = meridian();
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("it starts");
    child.stdin.take().expect("piped").write_all(input).expect("it reads its input");
    child.wait_with_output().expect("it ends")
}

/// Runs a command to completion with its standard output on a pipe that has no reader.
pub(crate) fn run_with_closed_stdout(arguments: &[&str]) -> Output {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    meridian().args(arguments).stdout(writer).output().expect("it starts")
}

/// Asserts that a command succeeded and returns its standard output.
pub(crate) fn stdout_of(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Waits until a condition holds.
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < PATIENCE, "never happened: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// A server that runs in the background.
pub(crate) struct Server {
    child: Child,
    lines: Receiver<String>,
}

impl Server {
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Self::spawn(meridian(), arguments)
    }

    /// Starts the server under an open-file limit, given as `SOFT:HARD`.
    pub(crate) fn start_with_open_files(limit: &str, arguments: &[&str]) -> Self {
        let (mut limited, inner) = (Command::new("prlimit"), meridian());
        limited.arg(format!("--nofile={limit}")).arg(inner.get_program()).args(inner.get_args());
        Self::spawn(limited, arguments)
    }

    fn spawn(mut command: Command, arguments: &[&str]) -> Self {
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("it starts");
        let (sender, lines) = mpsc::channel();
        for stream in [
            Box::new(child.stdout.take().expect("piped")) as Box<dyn Read + Send>,
            Box::new(child.stderr.take().expect("piped")),
        ] {
            let sender = sender.clone();
            std::thread::spawn(move || {
                let lines = BufReader::new(stream).lines().map_while(Result::ok);
                lines.for_each(|line| drop(sender.send(line)));
            });
        }
        Self { child, lines }
    }

    /// Waits for an output line that contains `what`, and returns it.
    pub(crate) fn says(&self, what: &str) -> String {
        let until = Instant::now() + PATIENCE;
        let mut heard = Vec::new();
        while let Ok(line) = self.lines.recv_timeout(until.saturating_duration_since(Instant::now())) {
            if line.contains(what) {
                return line;
            }
            heard.push(line);
        }
        panic!("it never said {what:?}, but: {heard:#?}");
    }

    /// The process id.
    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGTERM and returns the exit code.
    pub(crate) fn stop(mut self) -> Option<i32> {
        self.terminate()
    }

    /// Stops the server and returns all of its output that [`Self::says`] has not consumed.
    pub(crate) fn stop_and_read_output(mut self) -> Vec<String> {
        self.terminate();
        self.lines.iter().collect()
    }

    fn terminate(&mut self) -> Option<i32> {
        let pid = self.child.id().to_string();
        let told = Command::new("kill").args(["-TERM", &pid]).status().expect("kill runs");
        assert!(told.success());
        self.ended()
    }

    /// Waits for the process to exit and returns the exit code.
    pub(crate) fn ended(&mut self) -> Option<i32> {
        let begun = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().expect("it can be waited for") {
                return status.code();
            }
            assert!(begun.elapsed() < PATIENCE, "it does not end");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The first of 39 consecutive ports that no other test uses.
pub(crate) fn free_ports() -> u16 {
    reserve_ports(10_000, 40, 250)
}

/// The first port of a block for `meridian dev` with up to three regions.
pub(crate) fn playground_ports() -> u16 {
    reserve_ports(30_100, 290, 9)
}

/// The first port of one of `blocks` blocks of `size` ports from `from` on, all free. The block's last port stays
/// bound until this process ends, which reserves the block against tests in other processes.
fn reserve_ports(from: u16, size: u16, blocks: u16) -> u16 {
    let bind = |port: u16| TcpListener::bind(("127.0.0.1", port));
    let begin = std::process::id() as u16 % blocks;
    for first in (0..blocks).map(|block| from + (begin + block) % blocks * size) {
        let last = first + size - 1;
        if let Ok(reservation) = bind(last)
            && (first..last).all(|port| bind(port).is_ok())
        {
            std::mem::forget(reservation);
            return first;
        }
    }
    panic!("no free ports");
}
