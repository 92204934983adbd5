//! Operator events on real processes, in an order and among faults that the seed chooses.
//!
//! `MERIDIAN_JEPSEN_OPERATOR_RUNS` says how often each test runs, each time with the next seed. `MERIDIAN_JEPSEN_EVENTS`
//! replaces the events of a test with a comma-separated list of names, to look into one event.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Error, Result, ensure};
use meridian_checker::Promise;
use meridian_harness::arena::{Arena, Plan, count, large_run, power_can_be_cut, say};
use meridian_harness::chance::{Chance, seed_from_environment};
use meridian_harness::cluster::Setup;
use meridian_harness::deployment::Processes;
use meridian_harness::disk::DiskKind;
use meridian_harness::fault::Faults;
use meridian_harness::regions::Regions;
use meridian_harness::workload::Spec;
use meridian_history::{Header, MonotonicClock, Recorder};
use meridian_scenario::Event;
use meridian_sdk::Retention;

const TOPIC: &str = "events";
const PARTITIONS: u32 = 2;
const PROGRESS_MAX: Duration = Duration::from_secs(60);
/// Small enough for a short run to flush and compact, so that retention deletes whole files.
const MEMTABLE_BYTES: u64 = 15_000_000;

#[tokio::test(flavor = "multi_thread")]
async fn retention_over_small_memtables_keeps_live_messages() -> Result<()> {
    in_one_region("operators-retention", &[Event::RetentionBySize]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_change_with_work_in_flight() -> Result<()> {
    in_one_region(
        "operators-settings",
        &[Event::RetentionByAge, Event::DeadLetterChange, Event::AddPartitions],
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn full_restarts_survive_lost_disks_and_new_addresses() -> Result<()> {
    in_one_region("operators-restarts", &[Event::WipedDisk, Event::RolledBackDisk, Event::NewAddresses]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_way_delay_gives_no_stale_read() -> Result<()> {
    in_one_region("operators-delay", &[Event::OneWayDelay]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn linked_regions_survive_changes_to_topics_and_endpoints() -> Result<()> {
    in_two_regions("operators-links", &[Event::RecreateWhileCut, Event::LinkEndpoints, Event::AddPartitions])
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_region_loses_only_unshipped_writes() -> Result<()> {
    in_two_regions("operators-restore", &[Event::RestoreRegion, Event::WipedDisk]).await
}

/// The seed and the events of each run.
fn runs(events: &[Event]) -> Result<Vec<(u64, Vec<Event>)>> {
    let events = match std::env::var("MERIDIAN_JEPSEN_EVENTS") {
        Ok(names) => names.split(',').map(|name| name.parse().map_err(Error::msg)).collect::<Result<_>>()?,
        Err(_) => events.to_vec(),
    };
    let first = seed_from_environment();
    let plan = |seed| {
        let mut events = events.clone();
        Chance::new(seed).fork("events").shuffle(&mut events);
        (seed, events)
    };
    Ok((first..first + count("MERIDIAN_JEPSEN_OPERATOR_RUNS", 1)).map(plan).collect())
}

/// The usual clients work beside the events, and their history is checked.
async fn in_one_region(name: &'static str, events: &[Event]) -> Result<()> {
    let disks = power_can_be_cut()?;
    for (seed, events) in runs(events)? {
        let plan = Plan { seed, ..Plan::new(name, 40) }.with_links();
        let plan = plan.with_setup(|setup| setup.memtable_bytes = Some(MEMTABLE_BYTES));
        let mut arena = Arena::open(if disks { plan.with_disks(DiskKind::ROOMY) } else { plan }).await?;
        arena.topic(TOPIC, PARTITIONS, Retention::default()).await?;
        let clients = Spec { sdk_producers: 1, wire_producers: 1, pace_ms: 40, ..Spec::default() };
        // Retention by size needs the table files to itself.
        let alone = events.contains(&Event::RetentionBySize);
        let workload = (!alone).then(|| arena.workload(TOPIC, PARTITIONS, &clients));
        let deployment = Processes::new(vec![&arena.faults], None);
        let performed =
            meridian_scenario::run(&deployment, &arena.recorder, arena.chance("operator"), &events);
        let report = Box::pin(performed).await?;
        let workload = workload.unwrap_or_else(|| arena.workload(TOPIC, PARTITIONS, &clients));
        workload.tally().await_acks(100, PROGRESS_MAX).await?;
        workload.tally().await_reads(100, PROGRESS_MAX).await?;
        let judged = arena.conclude(workload, &large_run().demanding(Promise::Log6)).await?;
        arena.expect_pass(&judged)?;
        ensure!(judged.revived == 0, "a node exited by itself");
        say(&format!("{name}: events {:?}; {} messages of theirs verified", report.events, report.acked));
        arena.finish();
    }
    Ok(())
}

async fn in_two_regions(name: &'static str, events: &[Event]) -> Result<()> {
    for (seed, events) in runs(events)? {
        say(&format!("{name}: seed {seed}"));
        let setup = Setup { memtable_bytes: Some(MEMTABLE_BYTES), ..Setup::default() };
        let regions = Regions::start(name, &["eu", "us"], setup).await?;
        regions.link().await?;
        let (eu, us) = (regions.cluster("eu")?, regions.cluster("us")?);
        let history = File::create(eu.run().folder().join("history.jsonl"))?;
        let recorder = Recorder::new(history, &Header::new(Some(seed)), MonotonicClock::start())?;
        let faults = [eu, us].map(|cluster| Faults::new(Arc::clone(cluster), recorder.clone()));
        let deployment = Processes::new(faults.iter().collect(), Some(&regions));
        let chance = Chance::new(seed).fork("operator");
        let report = Box::pin(meridian_scenario::run(&deployment, &recorder, chance, &events)).await?;
        let injected = faults.each_ref().map(Faults::counts);
        ensure!(
            injected.iter().flatten().all(|(_, count)| *count > 0),
            "a fault had no effect: {injected:?}"
        );
        say(&format!(
            "{name}: passed; events {:?}; faults {injected:?}; acked {}",
            report.events, report.acked
        ));
        regions.finish();
    }
    Ok(())
}
