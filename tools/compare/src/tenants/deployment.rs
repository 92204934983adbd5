//! Starts new clusters with or without authentication, and creates their tenants.

use anyhow::{Context, Result};
use meridian_sdk::{Action, Admin, AuthToken, Client, ClientConfig, QuotaChanges, QuotaKind};
use tempfile::TempDir;

use super::Plan;
use crate::child;
use crate::cluster::Cluster;

/// The namespace of every tenant.
pub(super) const NAMESPACE: &str = "bench";

/// A limit of every kind, each far above what a load reaches.
const GENEROUS_QUOTAS: [(QuotaKind, u64); 11] = [
    (QuotaKind::PublishBytes, 10_000_000_000),
    (QuotaKind::PublishMessages, 10_000_000),
    (QuotaKind::DeliverBytes, 10_000_000_000),
    (QuotaKind::DeliverMessages, 10_000_000),
    (QuotaKind::Storage, 1_000_000_000_000),
    (QuotaKind::Backlog, 1_000_000_000_000),
    (QuotaKind::Topics, 100),
    (QuotaKind::Partitions, 1_000),
    (QuotaKind::Subscriptions, 1_000),
    (QuotaKind::Producers, 1_000),
    (QuotaKind::Connections, 1_000),
];

/// A cluster in a directory of its own. Dropping it kills the nodes and then deletes their data.
pub(super) struct Deployment {
    pub(super) cluster: Cluster,
    /// Acts as a cluster administrator.
    pub(super) admin: Admin,
    directory: TempDir,
}

/// The credentials of a tenant's administrator.
pub(super) struct Tenant {
    pub(super) client: Client,
    /// The value for `--auth-token-file`.
    pub(super) token_file: String,
}

impl Deployment {
    /// Starts three nodes, with `[auth]` and a bootstrap token if `auth` is set, and waits until they form a cluster.
    pub(super) async fn start(plan: &Plan, auth: bool) -> Result<Self> {
        let directory = tempfile::tempdir_in(&plan.directory)?;
        let bootstrap = auth.then(|| directory.path().join("bootstrap.token"));
        if let Some(file) = &bootstrap {
            let generated = child::json(&plan.meridian, &["token", "generate", "--output", "json"]).await?;
            std::fs::write(
                file,
                generated["secret"].as_str().context("`token generate` printed no secret")?,
            )?;
        }
        let cluster =
            Cluster::start_with_auth(&plan.meridian, directory.path(), bootstrap.as_deref()).await?;
        let config = ClientConfig::new(cluster.servers());
        let client = match bootstrap {
            Some(file) => Client::new_with_token(config, AuthToken::from_file(file))?,
            None => Client::new(config)?,
        };
        let admin = client.admin();
        admin.list_tenants().await.context("wait for the cluster to form")?;
        Ok(Self { cluster, admin, directory })
    }

    /// Creates a tenant as [`create_tenant`] does, and returns its credentials.
    pub(super) async fn tenant(&self, name: &str) -> Result<Tenant> {
        let secret = Box::pin(create_tenant(&self.admin, name)).await?;
        let file = self.directory.path().join(format!("{name}.token"));
        std::fs::write(&file, &secret)?;
        let client =
            Client::new_with_token(ClientConfig::new(self.cluster.servers()), AuthToken::new(secret))?;
        Ok(Tenant { client, token_file: file.to_str().context("the path is not UTF-8")?.to_owned() })
    }

    pub(super) async fn stop(self) -> Result<()> {
        self.cluster.stop().await?;
        Ok(self.directory.close()?)
    }
}

/// Creates a tenant with a namespace, and a token with a grant to administer the tenant. Returns the token's secret.
pub(super) async fn create_tenant(admin: &Admin, name: &str) -> Result<String> {
    let principal = format!("{name}/admin");
    admin.create_tenant(name).await?;
    admin.create_namespace(name, NAMESPACE).await?;
    let token = admin.create_token(&principal, None).await?;
    admin.grant(&principal, Action::Administer, name).await?;
    Ok(token.secret)
}

/// Quotas that the nodes must enforce but that never delay or refuse a load.
pub(super) fn generous_quotas() -> QuotaChanges {
    GENEROUS_QUOTAS.into_iter().fold(QuotaChanges::new(), |changes, (kind, limit)| changes.set(kind, limit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generous_quotas_cover_every_kind_of_limit_with_a_valid_value() {
        for kind in QuotaKind::ALL.iter().filter(|kind| **kind != QuotaKind::Weight) {
            let (_, limit) = GENEROUS_QUOTAS.iter().find(|(own, _)| own == kind).expect("a limit");
            assert!(kind.range().contains(limit), "{kind}");
        }
    }
}
