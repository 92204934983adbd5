//! Runs the simulator for one seed with full details, or for many with a summary table.

use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::Parser;
use meridian_scenario::Event;
use meridian_sim::{Outcome, Plant, Spec, TenantScenario, run, sweep};

/// Simulate a cluster from one seed or many, and check its history.
#[derive(Debug, Parser)]
#[command(version)]
struct Args {
    /// The seed to run.
    #[arg(long, conflicts_with = "seeds", required_unless_present = "seeds")]
    seed: Option<u64>,
    /// Seeds to run, as FIRST..END (END is exclusive), each in its own process.
    #[arg(long, value_parser = parse_range)]
    seeds: Option<Range<u64>>,
    /// Number of regions. Every pair of regions is linked.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=3))]
    regions: u64,
    /// Virtual seconds of load under faults. Default: 15, or 8 with several regions.
    #[arg(long)]
    seconds: Option<u64>,
    /// Perform the operator events that the seed chooses, in one region or two.
    #[arg(long, conflicts_with = "events")]
    operators: bool,
    /// Perform these operator events, in order.
    #[arg(long, value_delimiter = ',')]
    events: Vec<Event>,
    /// Run the tenants workload in one region, with the scenario's own default for --seconds.
    #[arg(long, conflicts_with_all = ["operators", "events"])]
    tenants: Option<TenantScenario>,
    /// Wall-clock limit of a seed, in seconds. Default: 120, or 600 with operator events or tenants.
    #[arg(long)]
    wall_seconds_max: Option<u64>,
    /// Write the trace as text.
    #[arg(long, conflicts_with = "seeds")]
    trace: Option<PathBuf>,
    /// Write the history as JSON lines, for `meridian-check`.
    #[arg(long, conflicts_with = "seeds")]
    history: Option<PathBuf>,
    /// Plant a fault in the server: the run must fail.
    #[arg(long, default_value = "none")]
    plant: Plant,
    /// Print the outcome as JSON.
    #[arg(long, conflicts_with = "seeds")]
    json: bool,
}

fn parse_range(text: &str) -> Result<Range<u64>, String> {
    let (first, end) = text.split_once("..").ok_or("write seeds as FIRST..END")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text}: {error}"));
    Ok(number(first)?..number(end)?)
}

/// Exits after a wall-clock limit, because a task that never yields keeps virtual time from advancing.
fn start_watchdog(after: Duration) {
    std::thread::spawn(move || {
        std::thread::sleep(after);
        eprintln!(
            "the run did not finish within {} s of wall-clock time; virtual time may be stuck",
            after.as_secs()
        );
        std::process::exit(3);
    });
}

fn main() -> Result<ExitCode> {
    let args = Args::parse();
    anyhow::ensure!(args.tenants.is_none() || args.regions == 1, "--tenants runs in one region");
    let spec = |seed| {
        let usual = match args.tenants {
            Some(scenario) => Spec::of_tenants(seed, scenario),
            None if args.regions > 1 => Spec::of_regions(seed, args.regions),
            None => Spec::new(seed),
        };
        let events =
            if args.operators { Spec::of_operators(seed, args.regions).events } else { args.events.clone() };
        Spec { seconds: args.seconds.unwrap_or(usual.seconds), events, ..usual }.planting(args.plant)
    };
    if let Some(seeds) = args.seeds.clone() {
        println!("{}", Outcome::table_head());
        let specs: Vec<Spec> = seeds.map(spec).collect();
        let (_, summary) = sweep(&std::env::current_exe()?, &specs, |outcome| println!("{outcome}"))?;
        println!("\n{summary}");
        return Ok(ExitCode::from(u8::from(summary.failed > 0)));
    }
    let spec = Spec {
        trace: args.trace.clone(),
        history: args.history.clone(),
        ..spec(args.seed.unwrap_or_default())
    };
    let usual_seconds_max = if spec.events.is_empty() && spec.tenants.is_none() { 120 } else { 600 };
    start_watchdog(Duration::from_secs(args.wall_seconds_max.unwrap_or(usual_seconds_max)));
    let outcome = run(&spec)?;
    if args.json {
        println!("{}", serde_json::to_string(&outcome)?);
    } else {
        println!("{}\n{outcome}\n\n{}", Outcome::table_head(), outcome.report);
        println!("trace hash {} over {} records", outcome.hash, outcome.records);
    }
    Ok(ExitCode::from(u8::from(!outcome.pass)))
}
