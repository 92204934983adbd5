//! TEN-1, TEN-3 and TEN-4 hold while leaders move and nodes die. TEN-2 and the use of a limit are reported.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use meridian_checker::{Options, Promise, Report, check};
use meridian_harness::arena::{Arena, Plan, say};
use meridian_harness::cluster::Cluster;
use meridian_sdk::{Client, ConnectError, Error, default_endpoint};
use meridian_workload::Region;
use meridian_workload::tenants::{REVOKE_AFTER, Tenants};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::transport::Channel;

/// How long a group may be without a leader.
const LEADER_MAX: Duration = Duration::from_secs(30);

/// Connections to the nodes that no other tenant uses.
struct Connections {
    cluster: Arc<Cluster>,
    channels: BTreeMap<u64, Result<Channel, ConnectError>>,
}

impl Connections {
    fn to(cluster: &Arc<Cluster>) -> Self {
        let channel = |id| default_endpoint(&cluster.address(id)).map(|endpoint| endpoint.connect_lazy());
        let channels = cluster.ids().into_iter().map(|id| (id, channel(id))).collect();
        Self { cluster: Arc::clone(cluster), channels }
    }
}

impl Region for Connections {
    fn nodes(&self) -> Vec<u64> {
        self.channels.keys().copied().collect()
    }

    fn name(&self, node: u64) -> String {
        Region::name(&*self.cluster, node)
    }

    fn channel(&self, node: u64) -> Result<Channel, ConnectError> {
        self.channels[&node].clone()
    }

    fn client(&self, seed: u64) -> Result<Client, Error> {
        Region::client(&*self.cluster, seed)
    }
}

async fn open(name: &'static str, planted: Option<&'static str>) -> Result<(Arena, Tenants<Connections>)> {
    let plan = Plan::new(name, 40).with_setup(|setup| (setup.auth, setup.planted) = (true, planted));
    let arena = Arena::open(plan).await?;
    let cluster = Arc::clone(&arena.cluster);
    let tenants =
        Tenants::new(move || Connections::to(&cluster), arena.recorder.clone(), arena.chance("tenants"))?;
    Ok((arena, tenants))
}

fn judge(arena: &Arena, options: &Options) -> Result<Report> {
    arena.recorder.finish()?;
    let report = check(&arena.history()?, options);
    std::fs::write(arena.folder().join("report.txt"), report.to_string())?;
    say(&report.to_string());
    Ok(report)
}

/// A follower of the control group is dead from before the revocations until after their bound, so that it starts with
/// the old tokens and grants on its disk. Then the control leader dies.
async fn kill_nodes(arena: &Arena) -> Result<()> {
    let (revoked_at, second) = (Instant::now() + REVOKE_AFTER, Duration::from_secs(1));
    // The control group has no topic.
    let control_leader = || arena.cluster.await_leader("", 0, LEADER_MAX);
    sleep_until(revoked_at - second).await;
    let leader = control_leader().await?;
    let follower = arena.cluster.ids().into_iter().find(|id| *id != leader).context("there is one node")?;
    arena.faults.kill(follower)?;
    sleep_until(revoked_at + 6 * second).await;
    arena.faults.restart("kill", follower).await?;
    sleep(3 * second).await;
    let leader = control_leader().await?;
    arena.faults.kill(leader)?;
    sleep(2 * second).await;
    arena.faults.restart("kill", leader).await?;
    sleep(3 * second).await;
    Ok(())
}

async fn run_under_faults(name: &'static str, planted: Option<&'static str>) -> Result<(Arena, Report)> {
    let (arena, tenants) = open(name, planted).await?;
    Box::pin(tenants.limits(Duration::ZERO, true, kill_nodes(&arena))).await?;
    let gates = [Promise::Ten1, Promise::Ten3, Promise::Ten4];
    let report = judge(&arena, &Options::of_tenants(&gates).aiming_at(Promise::TenUse))?;
    Ok((arena, report))
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_privacy_and_revocations_hold_while_leaders_move_and_nodes_die() -> Result<()> {
    let (arena, report) = run_under_faults("tenants", None).await?;
    ensure!(report.is_pass(), "{report}");
    arena.finish();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn use_of_a_limit_is_reported_without_faults() -> Result<()> {
    let (arena, tenants) = open("tenants-calm", None).await?;
    Box::pin(tenants.limits(Duration::from_secs(15), false, std::future::ready(Ok(())))).await?;
    let gates = [Promise::Ten1, Promise::Ten3, Promise::Ten4];
    let report = judge(&arena, &Options::of_tenants(&gates).aiming_at(Promise::TenUse))?;
    ensure!(
        report.is_pass() && report.promises[&Promise::TenUse].examined["backlogged windows"] > 0,
        "{report}"
    );
    arena.finish();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn shares_and_latency_beside_a_flood_are_reported() -> Result<()> {
    let (arena, tenants) = open("tenants-fairness", None).await?;
    Box::pin(tenants.fairness(Duration::from_secs(8))).await?;
    let report = judge(&arena, &Options::of_tenants(&[]).aiming_at(Promise::Ten2))?;
    let examined = &report.promises[&Promise::Ten2].examined;
    let is_measured =
        examined["shared windows"] > 0 && examined.contains_key("% of the baseline p99 beside a flood");
    ensure!(report.is_pass() && is_measured, "{report}");
    arena.finish();
    Ok(())
}

/// Only a debug build of the server has the planted faults.
#[cfg(debug_assertions)]
mod planted {
    use std::time::Duration;

    use anyhow::{Result, ensure};
    use meridian_checker::{AnomalyKind, Options, Promise};

    async fn expect_found(plant: &'static str, anomaly: AnomalyKind) -> Result<()> {
        let (arena, report) = super::run_under_faults(plant, Some(plant)).await?;
        ensure!(report.found(anomaly) && report.is_fail(), "{report}");
        arena.finish();
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn limit_per_node_exceeds_the_quota() -> Result<()> {
        expect_found("limit-per-node", AnomalyKind::QuotaExceeded).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn fifo_scheduler_is_unfair() -> Result<()> {
        let (arena, tenants) = super::open("fifo-scheduler", Some("fifo-scheduler")).await?;
        Box::pin(tenants.fairness(Duration::from_secs(8))).await?;
        let report = super::judge(&arena, &Options::of_tenants(&[Promise::Ten2]))?;
        // Real processes can miss the aim of 90 % without any fault, but not by half.
        let share = report.promises[&Promise::Ten2].examined["% of its share in the worst window"];
        ensure!(report.found(AnomalyKind::Unfair) && share < 50, "{report}");
        arena.finish();
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn denial_that_reveals_existence_is_a_leak() -> Result<()> {
        expect_found("denial-reveals-existence", AnomalyKind::Leak).await
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn streams_that_outlive_a_revocation_are_a_revoke_leak() -> Result<()> {
        expect_found("streams-outlive-revocation", AnomalyKind::RevokeLeak).await
    }
}
