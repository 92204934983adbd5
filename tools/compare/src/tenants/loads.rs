//! Runs the measured publish loads: beside a neighbour, and with and without authentication and quotas.

use anyhow::{Result, ensure};
use meridian_sdk::{QuotaChanges, QuotaKind};
use serde::Serialize;

use super::Plan;
use super::deployment::{Deployment, NAMESPACE, Tenant, generous_quotas};
use super::neighbour::{self, Flood, FloodRate, Neighbour};
use crate::cluster::Load;

/// The names of the loads without a neighbour.
pub(super) const ALONE: &str = "alone";
pub(super) const WITHOUT_TENANCY: &str = "without authentication and quotas";
pub(super) const WITH_TENANCY: &str = "with authentication and quotas";
const CAPACITY: &str = "capacity";
/// The tenant whose load is measured.
const TENANT: &str = "measured";

/// The result of one run.
#[derive(Debug, Serialize)]
pub(super) struct Measured {
    pub(super) name: &'static str,
    pub(super) load: Load,
    /// What the neighbour achieved meanwhile, if there was one.
    pub(super) neighbour: Option<FloodRate>,
}

impl Measured {
    /// Prints the run as a progress line.
    fn logged(plan: &Plan, name: &'static str, load: Load, neighbour: Option<FloodRate>) -> Self {
        plan.progress.print(format!(
            "{name}: {:.0} messages/s, p99 {:.1} ms{}{}",
            load.figure("/messages_per_s"),
            load.figure("/latency/p99_us") / 1e3,
            neighbour.map(|rate| format!("; neighbour: {rate}")).unwrap_or_default(),
            if load.is_sound() { "" } else { ", FAILED" }
        ));
        Self { name, load, neighbour }
    }
}

/// Publishes 1 KiB messages to a new topic and verifies them. Without a tenant, the client has no token.
async fn publish(
    plan: &Plan,
    deployment: &Deployment,
    tenant: Option<&Tenant>,
    run: usize,
    rate: &str,
) -> Result<Load> {
    let (duration, topic) = (format!("{}s", plan.seconds), format!("{TENANT}/{NAMESPACE}/load-{run}"));
    let mut args = vec!["--size", "1KiB", "--rate", rate, "--duration", duration.as_str(), "--verify"];
    if let Some(tenant) = tenant {
        args.extend(["--topic", topic.as_str(), "--auth-token-file", tenant.token_file.as_str()]);
    }
    deployment.cluster.load(&args).await
}

/// Measures the capacity, and then a tenant at a tenth of it: alone and beside each flood, in turn.
pub(super) async fn isolation(plan: &Plan, floods: &[Flood], backlog: u64) -> Result<Vec<Measured>> {
    let deployment = Box::pin(Deployment::start(plan, true)).await?;
    let tenant = deployment.tenant(TENANT).await?;
    let neighbour = Neighbour::new(deployment.tenant(neighbour::TENANT).await?.client, backlog);
    let capacity = publish(plan, &deployment, Some(&tenant), 0, "max").await?;
    let (messages_per_s, mb_per_s) = (capacity.figure("/messages_per_s"), capacity.figure("/mb_per_s"));
    ensure!(messages_per_s >= 10.0, "the capacity could not be measured: {}", capacity.report);
    let (rate, quota) = (format!("{:.0}", messages_per_s / 10.0), (mb_per_s * 1e6 / 2.0) as u64);
    let mut measured = vec![Measured::logged(plan, CAPACITY, capacity, None)];
    if floods.contains(&Flood::Reads) {
        plan.progress.print(format!("the neighbour publishes its backlog of {backlog} messages"));
        Box::pin(neighbour.publish_backlog()).await?;
    }
    for _ in 0..plan.rounds {
        deployment.cluster.await_idle().await;
        let alone = publish(plan, &deployment, Some(&tenant), measured.len(), &rate).await?;
        measured.push(Measured::logged(plan, ALONE, alone, None));
        for &flood in floods {
            let has_quota = flood == Flood::LargeUnderQuota;
            if has_quota {
                let changes = QuotaChanges::new().set(QuotaKind::PublishBytes, quota);
                deployment.admin.set_quotas(neighbour::TENANT, changes).await?;
            }
            deployment.cluster.await_idle().await;
            let running = Box::pin(neighbour.start(flood, measured.len())).await?;
            let load = publish(plan, &deployment, Some(&tenant), measured.len(), &rate).await?;
            let achieved = Box::pin(running.stop()).await?;
            // The nodes' CPU time cannot be attributed to either tenant.
            let load = Load { nodes_cpu_ns_per_byte: f64::NAN, ..load };
            measured.push(Measured::logged(plan, flood.name(), load, Some(achieved)));
            if has_quota {
                let changes = QuotaChanges::new().remove(QuotaKind::PublishBytes);
                deployment.admin.set_quotas(neighbour::TENANT, changes).await?;
            }
        }
    }
    deployment.stop().await?;
    Ok(measured)
}

/// Publishes at the maximum rate, alternately without and with authentication and quotas, each time on a new cluster.
pub(super) async fn overhead(plan: &Plan) -> Result<Vec<Measured>> {
    let mut measured = Vec::new();
    for _ in 0..plan.rounds {
        for (name, auth) in [(WITHOUT_TENANCY, false), (WITH_TENANCY, true)] {
            let deployment = Box::pin(Deployment::start(plan, auth)).await?;
            let tenant = if auth { Some(deployment.tenant(TENANT).await?) } else { None };
            if auth {
                deployment.admin.set_quotas(TENANT, generous_quotas()).await?;
            }
            deployment.cluster.await_idle().await;
            let load = publish(plan, &deployment, tenant.as_ref(), 0, "max").await?;
            measured.push(Measured::logged(plan, name, load, None));
            deployment.stop().await?;
        }
    }
    Ok(measured)
}
