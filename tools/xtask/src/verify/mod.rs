//! The suite, stage by stage: the gate that `make test` and CI run, or everything with `--full`.
//!
//! A failed stage fails the run, but the other stages still run, so that one run shows every failure. A stage that
//! exceeds its time budget is only reported, because machines differ.

mod report;
mod scratch;
mod stages;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::nested;
use report::{Line, Outcome};
pub(crate) use scratch::Scratch;
pub(crate) use stages::GATE_SEEDS;
use stages::{Depth, Stage, stages};

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run everything at full depth: all seeds, all real-process runs, rolling upgrades and fuzzing.
    #[arg(long)]
    full: bool,
    /// Run only this stage; repeatable.
    #[arg(long, value_name = "STAGE")]
    only: Vec<String>,
    /// Skip this stage; repeatable.
    #[arg(long, value_name = "STAGE")]
    skip: Vec<String>,
    /// Stop at the first stage that fails.
    #[arg(long)]
    fail_fast: bool,
    /// List the stages and their time budgets without running them.
    #[arg(long)]
    list: bool,
}

/// Runs the stages asked for.
pub(crate) fn run(args: &Args) -> Result<()> {
    let stages = stages(if args.full { Depth::Full } else { Depth::Gate });
    let unknown = args.only.iter().chain(&args.skip).find(|name| !stages.iter().any(|s| s.name == **name));
    if let Some(name) = unknown {
        bail!("there is no stage {name:?}; `cargo xtask verify [--full] --list` lists them");
    }
    if args.list {
        print!("{}", report::listing(&stages));
        return Ok(());
    }
    let chosen = |stage: &&Stage| {
        let named = |names: &[String]| names.iter().any(|name| name == stage.name);
        (args.only.is_empty() || named(&args.only)) && !named(&args.skip)
    };
    let scratch = Scratch::make();
    let mut lines: Vec<Line> = Vec::new();
    for stage in stages.iter().filter(chosen) {
        let line = perform(stage, scratch.as_ref())?;
        let failed = line.outcome == Outcome::Failed;
        lines.push(line);
        if failed && args.fail_fast {
            break;
        }
    }
    print!("\n{}", report::table(&lines));
    match lines.iter().filter(|line| line.outcome == Outcome::Failed).count() {
        0 => Ok(()),
        failed => bail!("{failed} of {} stages failed", lines.len()),
    }
}

fn perform(stage: &Stage, scratch: Option<&Scratch>) -> Result<Line> {
    let begun = Instant::now();
    let mut outcome = Outcome::Passed;
    for command in &stage.commands {
        println!("\n== {}: {command}", stage.name);
        let mut shell = nested::command("bash");
        shell.args(["-euo", "pipefail", "-c", command]).envs(scratch.into_iter().flat_map(Scratch::env));
        if !shell.status().context("run bash")?.success() {
            outcome = Outcome::Failed;
            break;
        }
    }
    let (took, budget) = (begun.elapsed(), Duration::from_secs(stage.budget_s));
    let line = Line { name: stage.name, outcome, took, budget };
    // The run may be interrupted before the table.
    println!("-- {}", report::row(&line));
    Ok(line)
}
