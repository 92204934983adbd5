//! Measures the memory that the largest number of tenants adds to a node.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use meridian_model::limits::TENANTS_MAX;
use meridian_sdk::Admin;
use serde::Serialize;
use tokio::task::JoinSet;

use super::Plan;
use super::deployment::{Deployment, create_tenant, generous_quotas};
use crate::child::Memory;

/// The cluster's limit includes `default` and the tenant of the audit topic.
const CREATED_TENANTS: usize = TENANTS_MAX - 2;
/// The number of tenants that are created concurrently.
const CREATORS: usize = 8;
/// How long the nodes are idle before their memory is read.
const IDLE_FOR: Duration = Duration::from_secs(5);

/// The memory of the node whose resident size grew most.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Growth {
    pub(super) before: Memory,
    pub(super) after: Memory,
}

impl Growth {
    pub(super) fn added_mb(&self) -> f64 {
        (self.after.rss_kib as f64 - self.before.rss_kib as f64) * 1024.0 / 1e6
    }

    pub(super) fn summary(&self) -> String {
        format!(
            "{TENANTS_MAX} tenants: {} MiB resident before, {} MiB after",
            self.before.rss_kib / 1024,
            self.after.rss_kib / 1024
        )
    }
}

/// Starts a cluster with authentication, and reads its nodes' memory before and after it is filled with tenants.
pub(super) async fn measure(plan: &Plan) -> Result<Growth> {
    let deployment = Box::pin(Deployment::start(plan, true)).await?;
    tokio::time::sleep(IDLE_FOR).await;
    let before = deployment.cluster.memory_by_node()?;
    let mut creators = JoinSet::new();
    for first in 0..CREATORS {
        creators.spawn(create_tenants(deployment.admin.clone(), first));
    }
    while let Some(ended) = creators.join_next().await {
        ended??;
    }
    tokio::time::sleep(IDLE_FOR).await;
    let after = deployment.cluster.memory_by_node()?;
    let tenants = deployment.admin.list_tenants().await?.len();
    ensure!(tenants == TENANTS_MAX, "the cluster has {tenants} tenants instead of {TENANTS_MAX}");
    deployment.stop().await?;
    let nodes = before.into_iter().zip(after).map(|(before, after)| Growth { before, after });
    let growth = nodes.max_by(|a, b| a.added_mb().total_cmp(&b.added_mb())).context("no node is running")?;
    plan.progress.print(growth.summary());
    Ok(growth)
}

/// Creates one creator's part of the tenants, each with a namespace, a token, a grant and quotas.
async fn create_tenants(admin: Admin, first: usize) -> Result<()> {
    for number in (first..CREATED_TENANTS).step_by(CREATORS) {
        let name = format!("tenant-{number}");
        Box::pin(create_tenant(&admin, &name)).await?;
        admin.set_quotas(&name, generous_quotas()).await?;
    }
    Ok(())
}
