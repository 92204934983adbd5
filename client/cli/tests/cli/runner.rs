//! Runs a command line and captures its output.
#![allow(dead_code, unreachable_pub)]

use std::io::{self, Write};
use std::sync::Arc;

use clap::Parser;
use meridian_cli::{ClientCommand, Console, GlobalArgs, run_on};
use parking_lot::Mutex;
use serde_json::Value;

use crate::fake_cluster::FakeCluster;

#[derive(Parser)]
pub struct CommandLine {
    #[command(flatten)]
    pub global: GlobalArgs,
    #[command(subcommand)]
    pub command: ClientCommand,
}

/// A writer that captures its output.
#[derive(Clone, Default)]
pub struct Sink(pub Arc<Mutex<Vec<u8>>>);

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub struct CommandOutput {
    pub code: u8,
    pub out: String,
    pub err: String,
}

impl CommandOutput {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {}", self.out))
    }
}

/// Parses the arguments that follow `meridian`.
pub fn parsed(line: &[&str]) -> Result<CommandLine, clap::Error> {
    CommandLine::try_parse_from(["meridian"].iter().chain(line))
}

pub async fn run_at(server: &str, line: &[&str]) -> CommandOutput {
    let words = ["--server", server].into_iter().chain(line.iter().copied()).collect::<Vec<_>>();
    let parsed = parsed(&words).unwrap_or_else(|error| panic!("{error}"));
    let (out, err) = (Sink::default(), Sink::default());
    let mut console = Console::new(out.clone(), err.clone());
    let code = run_on(parsed.command, parsed.global, &mut console).await;
    let text = |sink: Sink| String::from_utf8(sink.0.lock().clone()).expect("text");
    CommandOutput { code, out: text(out), err: text(err) }
}

pub async fn run(cluster: &FakeCluster, line: &[&str]) -> CommandOutput {
    run_at(&cluster.addresses.join(","), line).await
}
