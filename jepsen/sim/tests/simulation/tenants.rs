//! TEN-1, TEN-2, TEN-3 and TEN-4 hold in every seed, and each checker finds its planted fault.

use std::path::Path;

use meridian_sim::{Outcome, Spec, Summary, TenantScenario, run_apart, sweep};

fn program() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_meridian-sim"))
}

fn every_seed_passes(scenario: TenantScenario, seeds: u64) -> Summary {
    let specs: Vec<Spec> = crate::asked::seeds(seeds).map(|seed| Spec::of_tenants(seed, scenario)).collect();
    println!("{}", Outcome::table_head());
    let print = |outcome: &Outcome| println!("{outcome}\n{}", outcome.report);
    let (outcomes, summary) = sweep(program(), &specs, print).expect("every seed runs");
    let failed: Vec<String> = outcomes.iter().filter(|outcome| !outcome.pass).map(Outcome::rerun).collect();
    assert!(failed.is_empty(), "{} seeds failed:\n{}", failed.len(), failed.join("\n"));
    summary
}

#[test]
fn tenant_gets_its_limit_and_no_more_without_faults() {
    every_seed_passes(TenantScenario::Calm, 2);
}

#[test]
fn limits_privacy_and_revocations_hold_under_faults() {
    let summary = every_seed_passes(TenantScenario::Faults, 6);
    let installed = |name: &str| summary.faults.get(name).copied().unwrap_or_default();
    assert_eq!(installed("kill"), 2 * summary.runs);
    assert_eq!(installed("bridge") + installed("partition"), summary.runs);
}

#[test]
fn tenants_share_a_saturated_node_by_weight() {
    every_seed_passes(TenantScenario::Fairness, 2);
}

#[test]
fn tenants_run_is_deterministic() {
    let spec = Spec::of_tenants(1, TenantScenario::Faults);
    let [first, again] = [(); 2].map(|()| run_apart(program(), &spec).expect("the binary starts"));
    assert!(first.acked > 0, "{first}");
    assert_eq!((&first.hash, first.records), (&again.hash, again.records));
}

#[cfg(debug_assertions)]
mod planted {
    use meridian_sim::{Spec, TenantScenario, run_apart};

    fn assert_found(plant: &str, scenario: TenantScenario, anomalies: &[&str]) {
        let spec = Spec::of_tenants(0, scenario).planting(plant.parse().expect("a planted fault"));
        let outcome = run_apart(super::program(), &spec).expect("the binary starts");
        let is_found = anomalies.iter().all(|anomaly| outcome.found(anomaly));
        assert!(is_found && !outcome.pass, "{outcome}\n{}", outcome.report);
    }

    #[test]
    fn limit_per_node_exceeds_the_quota() {
        assert_found("limit-per-node", TenantScenario::Faults, &["quota-exceeded"]);
    }

    #[test]
    fn fifo_scheduler_is_unfair_and_noisy() {
        assert_found("fifo-scheduler", TenantScenario::Fairness, &["unfair", "noisy"]);
    }

    #[test]
    fn denial_that_reveals_existence_is_a_leak() {
        assert_found("denial-reveals-existence", TenantScenario::Faults, &["leak"]);
    }

    #[test]
    fn streams_that_outlive_a_revocation_are_a_revoke_leak() {
        assert_found("streams-outlive-revocation", TenantScenario::Faults, &["revoke-leak"]);
    }
}
