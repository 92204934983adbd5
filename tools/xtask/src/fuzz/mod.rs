//! `cargo xtask fuzz`: runs the targets of `meridian-fuzz` under libFuzzer.
//!
//! It runs either all targets with a fixed number of inputs each, as `make test-full` does, or one for a given time.

mod build;
mod report;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};

use crate::nested;
use report::Report;

/// A fixed random seed, so that every run of the same build tries the same inputs.
const SEED: &str = "-seed=1";
/// Runs a program without address randomization. The fuzzer's choices also depend on addresses.
const NO_ASLR: [&str; 2] = ["setarch", "--addr-no-randomize"];
/// Limits that a decoder must stay below: memory in MiB, and seconds per input.
const LIMITS: [&str; 2] = ["-rss_limit_mb=1024", "-timeout=10"];

#[derive(clap::Args)]
pub(crate) struct Args {
    /// The target to run. Default: every target, each with its fixed number of inputs.
    target: Option<String>,
    /// How long to run the target, in minutes.
    #[arg(long, default_value_t = 60, requires = "target")]
    minutes: u64,
    /// Replay only this input, such as one that an earlier run found.
    #[arg(long, value_name = "FILE", requires = "target")]
    input: Option<PathBuf>,
}

/// The built fuzzer, and where it keeps its files.
struct Fuzzer {
    program: PathBuf,
    directory: PathBuf,
    /// Names, and how many inputs the full suite gives each.
    targets: Vec<(String, u64)>,
}

pub(crate) fn run(args: &Args) -> Result<()> {
    let fuzzer = Fuzzer::prepare()?;
    match &args.target {
        None => fuzzer.run_all(),
        Some(target) => {
            ensure!(
                fuzzer.targets.iter().any(|(name, _)| name == target),
                "there is no target {target:?}; there are {}",
                fuzzer.targets.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")
            );
            match &args.input {
                Some(input) => fuzzer.repeat(target, input),
                None => fuzzer.run_for(target, args.minutes),
            }
        }
    }
}

impl Fuzzer {
    /// Builds, and writes the seeds anew.
    fn prepare() -> Result<Self> {
        let (program, directory) = build::build()?;
        let seeds = directory.join("seeds");
        if seeds.exists() {
            fs::remove_dir_all(&seeds).with_context(|| format!("empty {}", seeds.display()))?;
        }
        fs::create_dir_all(directory.join("found"))?;
        let listed = Command::new(&program).env("MERIDIAN_FUZZ_SEEDS", &seeds).output();
        let listed = listed.with_context(|| format!("run {}", program.display()))?;
        ensure!(
            listed.status.success(),
            "writing the seeds failed: {}",
            String::from_utf8_lossy(&listed.stderr)
        );
        let listed = String::from_utf8(listed.stdout).context("the target list is not UTF-8")?;
        let targets = listed.lines().map(|line| {
            let (name, inputs) = line.split_once(' ').context("expected a target name and an input count")?;
            Ok((name.to_string(), inputs.parse()?))
        });
        Ok(Self { program, directory, targets: targets.collect::<Result<_>>()? })
    }

    /// The fuzzer for one target. `no_aslr` disables address randomization.
    fn command(&self, target: &str, no_aslr: bool) -> Command {
        let program = self.program.to_string_lossy();
        let mut command = nested::command(if no_aslr { NO_ASLR[0] } else { &program });
        if no_aslr {
            command.args([NO_ASLR[1], &program]);
        }
        let found = self.directory.join("found").join(format!("{target}-"));
        command
            .env("MERIDIAN_FUZZ_TARGET", target)
            .arg(format!("-artifact_prefix={}", found.display()))
            .args(LIMITS);
        command
    }

    /// A fixed number of inputs for each target, and a line about each.
    fn run_all(&self) -> Result<()> {
        let tried = Command::new(NO_ASLR[0]).args([NO_ASLR[1], "true"]).stderr(Stdio::null()).status();
        let no_aslr = tried.is_ok_and(|status| status.success());
        if !no_aslr {
            println!("address randomization cannot be disabled here, so the inputs will differ between runs");
        }
        println!("{}", report::HEADING);
        let mut failed = Vec::new();
        for (target, inputs) in &self.targets {
            let seeds = list(&self.directory.join("seeds").join(target))?;
            let mut command = self.command(target, no_aslr);
            command
                .args([
                    SEED,
                    "-len_control=0",
                    "-print_final_stats=1",
                    &format!("-runs={inputs}"),
                    &format!("-seed_inputs={seeds}"),
                ])
                .stdin(Stdio::null());
            let begun = std::time::Instant::now();
            let ran = command.output().with_context(|| format!("run {target}"))?;
            let output = String::from_utf8_lossy(&ran.stderr);
            match Report::read(&output).filter(|_| ran.status.success()) {
                Some(report) => println!("{}", report.line(target, begun.elapsed())),
                None => {
                    println!("{target:<12} FAILED\n{}", report::ending(&output));
                    failed.push(target.as_str());
                }
            }
        }
        if failed.is_empty() {
            return Ok(());
        }
        let found = self.directory.join("found");
        bail!(
            "{} failed; the failing inputs are in {}; replay one with `cargo xtask fuzz TARGET --input FILE`",
            failed.join(", "),
            found.display()
        )
    }

    /// Runs one target for a while. Inputs that add coverage are kept in the corpus.
    fn run_for(&self, target: &str, minutes: u64) -> Result<()> {
        let corpus = self.directory.join("corpus").join(target);
        fs::create_dir_all(&corpus)?;
        let mut command = self.command(target, false);
        command
            .arg(format!("-max_total_time={}", minutes.saturating_mul(60)))
            .arg("-print_final_stats=1")
            .arg(corpus)
            .arg(self.directory.join("seeds").join(target));
        ensure!(command.status()?.success(), "fuzz target {target} failed; see the output above");
        Ok(())
    }

    fn repeat(&self, target: &str, input: &Path) -> Result<()> {
        // The command runs in the directory of the workspace, the path is from where this was started.
        let input = fs::canonicalize(input).with_context(|| format!("find {}", input.display()))?;
        ensure!(self.command(target, false).arg(input).status()?.success(), "{target} still fails");
        Ok(())
    }
}

/// The files of a directory, as libFuzzer wants them.
fn list(directory: &Path) -> Result<String> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| format!("read {}", directory.display()))? {
        files.push(entry?.path().to_string_lossy().into_owned());
    }
    files.sort();
    Ok(files.join(","))
}
