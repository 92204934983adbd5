//! Rolling upgrades from the released binary under load, in one region and in two.
//!
//! `MERIDIAN_RELEASED_BINARY` names the released binary. `make test-full` builds it and sets the variable.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use meridian_checker::Promise;
use meridian_harness::arena::{Arena, Plan, large_run, say};
use meridian_harness::chance::{Chance, seed_from_environment};
use meridian_harness::cluster::{Cluster, READY_MAX, Setup, binary};
use meridian_harness::disk::incarnation;
use meridian_harness::program::{self, Ended};
use meridian_harness::regions::Regions;
use meridian_harness::wait;
use meridian_harness::workload::Spec;
use meridian_history::SubscriptionKind;
use meridian_scenario::{Ledger, Load, Publisher, await_healed};
use meridian_sdk::admin::NewTopic;
use meridian_sdk::{Region, Retention};

use crate::queues::consumers::Consumers;
use crate::queues::{LETTERS, PARTITIONS, TOPIC};

const STEP_MAX: Duration = Duration::from_secs(60);

fn released_binary() -> Result<PathBuf> {
    let path = PathBuf::from(std::env::var_os("MERIDIAN_RELEASED_BINARY").context(
        "MERIDIAN_RELEASED_BINARY is not set: it must name a `meridian` binary built from commit d5f08dd, \
         which `make test-full` builds",
    )?);
    ensure!(path.is_file(), "MERIDIAN_RELEASED_BINARY names {}, which is not a file", path.display());
    Ok(path)
}

#[tokio::test(flavor = "multi_thread")]
async fn one_region_upgrades_under_load() -> Result<()> {
    let released = released_binary()?;
    let plan = Plan::new("upgrade", 60).with_setup(|setup| setup.program = Some(released.clone()));
    let mut arena = Arena::open(plan).await?;
    arena.topic(TOPIC, PARTITIONS, Retention::default()).await?;
    arena.topic(LETTERS, 1, Retention::default()).await?;
    let consumers = Consumers::start(&arena, SubscriptionKind::Shared, 3).await;
    let clients =
        Spec { sdk_producers: 1, wire_producers: 1, administrators: 1, pace_ms: 60, ..Spec::default() };
    let workload = arena.workload(TOPIC, PARTITIONS, &clients);
    let mut progress = async || {
        workload.tally().await_acks(40, STEP_MAX).await?;
        consumers.tally().await_reads(20, STEP_MAX).await
    };
    Box::pin(upgrade(&arena.cluster, &released, arena.chance("upgrade"), &mut progress)).await?;

    let demanded = [Promise::Log6, Promise::Ctl1, Promise::Sub1, Promise::Sub2, Promise::Sub4, Promise::Sub6];
    let options = demanded.into_iter().fold(large_run(), |options, promise| options.demanding(promise));
    let worked = arena.heal(workload, &options).await?;
    let consumed = consumers.finish().await?;
    let judged = arena.examine(worked, &options).await?;
    arena.expect_pass(&judged)?;
    ensure!(consumed.sdk_errors.is_empty(), "consumers saw {:#?}", consumed.sdk_errors);
    ensure!(judged.revived == 0, "a node exited by itself");
    arena.finish();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn two_regions_upgrade_under_load_home_first() -> Result<()> {
    Box::pin(upgrade_two_regions([0, 1])).await
}

#[tokio::test(flavor = "multi_thread")]
async fn two_regions_upgrade_under_load_home_last() -> Result<()> {
    Box::pin(upgrade_two_regions([1, 0])).await
}

/// The region that comes first in `order` is finalized while the other still runs the released binary.
async fn upgrade_two_regions(order: [usize; 2]) -> Result<()> {
    let (released, seed) = (released_binary()?, seed_from_environment());
    say(&format!("upgrade-regions: seed {seed}"));
    let setup = Setup { program: Some(released.clone()), ..Setup::default() };
    let regions = Regions::start("upgrade-regions", &["eu", "us"], setup).await?;
    regions.link().await?;
    let clusters = [regions.cluster("eu")?, regions.cluster("us")?];
    let (load, mut publishers) = start_load(&regions, clusters, "load").await?;
    let mut progress = async || {
        for publisher in &mut publishers {
            publisher.await_acks(10).await?;
        }
        await_shipped(clusters, "load").await
    };
    let mut ledgers = vec![load.clone()];
    for region in order {
        let chance = Chance::new(seed).fork(&format!("upgrade-{region}"));
        Box::pin(upgrade(clusters[region], &released, chance, &mut progress)).await?;
        // A topic created now reaches the other region at whichever level that one is, and ships both ways.
        let (ledger, late) = start_load(&regions, clusters, &format!("after-{region}")).await?;
        for mut publisher in late {
            publisher.await_acks(10).await?;
            publisher.stop().await?;
        }
        verify(&ledger, clusters).await?;
        ledgers.push(ledger);
    }
    for publisher in publishers {
        publisher.stop().await?;
    }
    for ledger in &ledgers {
        verify(ledger, clusters).await?;
    }
    let (admin, us) = (clusters[0].client(1)?.admin(), Region::parse("us").context("a region's name")?);
    for partition in 0..PARTITIONS {
        wait::until("the regions' hash chains to agree", STEP_MAX, async || {
            let logs = admin.compare_logs("load", partition, &us).await.ok()?;
            let same = logs.iter().all(|log| log.differs_at.is_none() && log.same_to == Some(log.end_here));
            (same && !logs.is_empty()).then_some(())
        })
        .await?;
    }
    say(&format!("upgrade-regions: passed; acked {}", ledgers.iter().map(Ledger::acked).sum::<usize>()));
    regions.finish();
    Ok(())
}

/// Creates a shared topic and publishes to it in both regions.
async fn start_load(
    regions: &Regions,
    clusters: [&Arc<Cluster>; 2],
    topic: &str,
) -> Result<(Ledger, Vec<Publisher>)> {
    regions.create_topic(NewTopic::new(topic, PARTITIONS)).await?;
    let (ledger, mut publishers) = (Ledger::new(topic), Vec::new());
    for (region, cluster) in clusters.into_iter().enumerate() {
        publishers.push(Publisher::start(&ledger, &cluster.client(1)?, region, Load::LIGHT).await?);
    }
    Ok((ledger, publishers))
}

/// Waits until each region has everything that the other holds of a topic now.
async fn await_shipped(clusters: [&Arc<Cluster>; 2], topic: &str) -> Result<()> {
    for (from, to) in [(0, 1), (1, 0)] {
        let token = clusters[from].client(1)?.causal_token(topic).await?;
        let reached = clusters[to].client(1)?.await_causal_token(topic, &token, STEP_MAX).await?;
        ensure!(reached, "region {from} does not ship to region {to}");
    }
    Ok(())
}

async fn verify(ledger: &Ledger, clusters: [&Arc<Cluster>; 2]) -> Result<()> {
    for (region, cluster) in clusters.into_iter().enumerate() {
        ledger.verify(cluster, region).await?;
    }
    Ok(())
}

/// Takes a cluster from the released binary to a finalized upgrade. `progress` waits for the load to advance, and is
/// called in every state on the way.
async fn upgrade(
    cluster: &Arc<Cluster>,
    released: &Path,
    mut chance: Chance,
    progress: &mut impl AsyncFnMut() -> Result<()>,
) -> Result<()> {
    let (new, mut order) = (binary()?, cluster.ids());
    chance.shuffle(&mut order);
    progress().await?;
    for id in &order {
        if *id != order[0] {
            expect_finalize_refused(cluster, order[0]).await?;
        }
        restart(cluster, *id, &new, progress).await?;
    }
    await_status(cluster, &order, 1, true).await?;

    // The cluster has seen this node support the new level, and must notice that it no longer does.
    chance.shuffle(&mut order);
    restart(cluster, order[0], released, progress).await?;
    expect_finalize_refused(cluster, order[1]).await?;
    restart(cluster, order[0], &new, progress).await?;
    await_status(cluster, &order, 1, true).await?;

    let finalized = meridian(cluster, chance.pick(&order), &["upgrade", "finalize"]).await?;
    ensure!(finalized.code == Some(0), "the finalize failed: {}", finalized.log_tail());
    await_status(cluster, &order, 2, false).await?;
    progress().await?;

    let id = chance.pick(&order);
    shut_down(cluster, id)?;
    expect_data_refused(cluster, id, released).await?;
    progress().await?;
    cluster.start_node(id).await?;
    await_healed(cluster).await?;
    await_status(cluster, &order, 2, false).await?;
    progress().await
}

fn shut_down(cluster: &Cluster, id: u64) -> Result<()> {
    let exit = cluster.node(id)?.shut_down().with_context(|| format!("stopping node {id}"))?;
    ensure!(exit.code == Some(0), "node {id} was asked to stop and ended with {exit:?}");
    Ok(())
}

/// Restarts a node with a binary and waits until it has caught up. The node must keep its data.
async fn restart(
    cluster: &Arc<Cluster>,
    id: u64,
    program: &Path,
    progress: &mut impl AsyncFnMut() -> Result<()>,
) -> Result<()> {
    let before = incarnation(&cluster.node(id)?.disk().data())?;
    shut_down(cluster, id)?;
    progress().await?;
    cluster.node(id)?.set_program(program);
    cluster.start_node(id).await?;
    await_healed(cluster).await.with_context(|| format!("node {id} runs {}", program.display()))?;
    ensure!(
        incarnation(&cluster.node(id)?.disk().data())? == before,
        "{} discarded its data",
        program.display()
    );
    progress().await
}

/// Runs a command of the new CLI against one node.
async fn meridian(cluster: &Cluster, id: u64, arguments: &[&str]) -> Result<Ended> {
    let mut command = Command::new(binary()?);
    command.args(["--server", &cluster.address(id), "--output", "json"]).args(arguments);
    program::finish(cluster.run(), "cli", command, STEP_MAX).await
}

/// Waits until each of these nodes reports this feature level, and whether a finalize is due.
async fn await_status(cluster: &Cluster, ids: &[u64], level: u64, finalize_due: bool) -> Result<()> {
    for id in ids {
        let mut last = String::new();
        let what = format!("node {id} to report feature level {level} and finalize_due {finalize_due}");
        let reported = wait::until(&what, STEP_MAX, async || {
            let ended = meridian(cluster, *id, &["upgrade", "status"]).await.ok()?;
            last = format!("{}{}", ended.stdout, ended.log_tail());
            let status: serde_json::Value = serde_json::from_str(&ended.stdout).ok()?;
            (status["feature_level"] == level && status["finalize_due"] == finalize_due).then_some(())
        });
        reported.await.map_err(|error| error.context(last))?;
    }
    Ok(())
}

/// Asks `upgraded`, a node with the new binary, to finalize while another node runs the released one.
async fn expect_finalize_refused(cluster: &Cluster, upgraded: u64) -> Result<()> {
    let ended = meridian(cluster, upgraded, &["upgrade", "finalize"]).await?;
    ensure!(ended.code.is_some_and(|code| code != 0), "a finalize beside an old node ended with {ended:?}");
    await_status(cluster, &[upgraded], 1, false).await
}

/// The released binary must exit on the finalized data directory of a stopped node, and change nothing in it.
async fn expect_data_refused(cluster: &Cluster, id: u64, released: &Path) -> Result<()> {
    let (data, config) = {
        let node = cluster.node(id)?;
        (node.disk().data(), node.file("toml"))
    };
    let before = files(&data)?;
    let mut command = Command::new(released);
    command.arg("serve").arg("--config").arg(config);
    let ended = program::finish(cluster.run(), "released", command, READY_MAX).await?;
    let complaint = ended.log_tail();
    ensure!(
        ended.code == Some(1) && complaint.contains("format"),
        "it ended with {:?}: {complaint}",
        ended.code
    );
    let after = files(&data)?;
    let mut changed = before.keys().chain(after.keys()).filter(|path| before.get(*path) != after.get(*path));
    changed.next().map_or(Ok(()), |path| anyhow::bail!("the released binary changed {}", path.display()))
}

/// The length and modification time of every file below a directory.
fn files(directory: &Path) -> Result<BTreeMap<PathBuf, (u64, SystemTime)>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(directory)? {
        let (path, metadata) = entry.and_then(|entry| Ok((entry.path(), entry.metadata()?)))?;
        if metadata.is_dir() {
            found.extend(files(&path)?);
        } else {
            found.insert(path, (metadata.len(), metadata.modified()?));
        }
    }
    Ok(found)
}
