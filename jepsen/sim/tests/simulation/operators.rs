//! Every seed passes with operator events among its faults. `MERIDIAN_SIM_SEEDS` says how many, or which, as in `seeds`.

use std::path::Path;

use meridian_scenario::Event;
use meridian_sim::{Outcome, Spec, run_apart, sweep};

/// As many as it takes to perform every event.
const SEEDS: u64 = 4;

fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_meridian-sim"))
}

fn every_seed_passes(regions: u64) {
    let specs: Vec<Spec> = crate::asked::seeds(SEEDS).map(|seed| Spec::of_operators(seed, regions)).collect();
    println!("{}", Outcome::table_head());
    let (outcomes, summary) =
        sweep(program(), &specs, |outcome| println!("{outcome}")).expect("every seed runs");
    println!("\n{summary}");
    let failed: Vec<String> = outcomes.iter().filter(|outcome| !outcome.pass).map(Outcome::rerun).collect();
    assert!(failed.is_empty(), "{} seeds failed:\n{}", failed.len(), failed.join("\n"));
    for event in Event::of_regions(regions as usize) {
        let planned = specs.iter().flat_map(|spec| &spec.events).filter(|planned| *planned == event).count();
        let performed = summary.faults.get(event.name()).copied().unwrap_or_default();
        assert_eq!(performed, planned as u64, "not every planned {event} took effect");
        assert!(performed > 0 || summary.runs < SEEDS, "no seed planned {event}");
    }
}

#[test]
fn one_region_survives_operator_events() {
    every_seed_passes(1);
}

#[test]
fn two_regions_survive_operator_events() {
    every_seed_passes(2);
}

#[test]
fn operator_events_are_deterministic() {
    let spec = Spec { events: vec![Event::OneWayDelay, Event::RolledBackDisk], ..Spec::new(1) };
    let [first, again] = [(); 2].map(|()| run_apart(program(), &spec).expect("the binary starts"));
    assert!(first.pass, "{first}");
    assert_eq!((&first.hash, first.records), (&again.hash, again.records));
}
