//! What the cluster's administrator does: creates tenants, sets quotas, revokes access and moves leaders.

use std::time::Duration;

use anyhow::{Context, Result};
use futures::FutureExt;
use futures::future::select_ok;
use meridian_history::{Access, Done, Fault, FaultEffect, FaultPhase, Quota, Revoke, SetQuota};
use meridian_sdk::admin::{NewSubscription, NewTopic};
use meridian_sdk::{Action, Admin, AuthToken, Client, Error, NodeId, QuotaChanges, QuotaKind, Reason};
use tokio::time::{Instant, sleep};

use super::{Account, RETRY_AFTER, Tenants, bootstrap_token};
use crate::region::Region;
use crate::wait::until;

/// How long one step may take, which is longer than any fault.
const STEP_MAX: Duration = Duration::from_secs(60);

/// Repeats a call until it succeeds.
async fn retry<T>(what: &str, mut call: impl AsyncFnMut() -> Result<T, Error>) -> Result<T> {
    let deadline = Instant::now() + STEP_MAX;
    loop {
        match call().await {
            Err(_) if Instant::now() < deadline => sleep(RETRY_AFTER).await,
            result => return result.with_context(|| format!("cannot {what}")),
        }
    }
}

/// Takes a refusal for `reason` as success, because an earlier attempt has had the effect.
fn accept<T>(reason: Reason, result: Result<T, Error>) -> Result<(), Error> {
    match result {
        Err(error) if error.refusal() != Some(reason) => Err(error),
        _ => Ok(()),
    }
}

async fn revoke_through(admin: Admin, account: &Account, access: Access) -> Result<()> {
    retry("revoke access", async || {
        let revoked = match access {
            Access::Token => admin.revoke_token(&account.created.token.id).await,
            Access::Grant => admin.revoke(&account.principal, Action::Administer, account.tenant).await,
        };
        accept(Reason::NotFound, revoked)
    })
    .await
}

impl<R: Region> Tenants<R> {
    /// Creates an account, and its tenant if that is missing.
    pub(super) async fn create_account(&self, tenant: &'static str, name: &str) -> Result<Account> {
        let (admin, principal) = (self.operator.admin(), format!("{tenant}/{name}"));
        retry("create a tenant", async || accept(Reason::AlreadyExists, admin.create_tenant(tenant).await))
            .await?;
        let created = retry("create a token", async || admin.create_token(&principal, None).await).await?;
        retry("add a grant", async || admin.grant(&principal, Action::Administer, tenant).await).await?;
        let header = format!("Bearer {}", created.secret).parse()?;
        Ok(Account { tenant, principal, created, header })
    }

    /// Creates `TENANT/NAMESPACE/TOPIC`, and its namespace if that is missing, and waits for its leaders.
    pub(super) async fn create_topic(&self, topic: &str, partitions: u32) -> Result<()> {
        let (admin, exists) = (self.operator.admin(), Reason::AlreadyExists);
        let mut names = topic.split('/');
        let (tenant, namespace) = names.next().zip(names.next()).context("a topic needs its full name")?;
        retry("create a namespace", async || accept(exists, admin.create_namespace(tenant, namespace).await))
            .await?;
        let new = NewTopic::new(topic, partitions);
        retry("create a topic", async || accept(exists, admin.create_topic(new.clone()).await)).await?;
        self.await_leaders(topic, "to be elected", |_| true).await.map(drop)
    }

    pub(super) async fn create_subscription(&self, topic: &str, name: &str) -> Result<()> {
        let admin = self.operator.admin();
        retry("create a subscription", async || {
            accept(Reason::AlreadyExists, admin.create_subscription(NewSubscription::new(topic, name)).await)
        })
        .await
    }

    pub(super) async fn set_quota(&self, tenant: &str, quota: Quota) -> Result<()> {
        let changes = match quota {
            Quota::PublishBytes { per_second, .. } => {
                QuotaChanges::new().set(QuotaKind::PublishBytes, per_second)
            }
            Quota::Weight(weight) => QuotaChanges::new().set(QuotaKind::Weight, weight),
        };
        let admin = self.operator.admin();
        let pending = self.invoke(SetQuota { tenant: tenant.into(), quota, set: None });
        retry("set a quota", async || admin.set_quotas(tenant, changes.clone()).await).await?;
        pending.ok(Done {});
        Ok(())
    }

    /// Asks all nodes at once, so that one which is dead or cut off does not delay the revocation until it is healed.
    pub(super) async fn revoke(&self, account: &Account, access: Access) -> Result<()> {
        let mut attempts = Vec::new();
        for server in &self.operator.config().servers {
            let mut config = self.operator.config().clone().with_seed(self.chance.borrow_mut().any());
            config.servers = vec![server.clone()];
            let admin = Client::new_with_token(config, AuthToken::new(bootstrap_token()))?.admin();
            attempts.push(revoke_through(admin, account, access).boxed_local());
        }
        let pending = self.invoke(Revoke { principal: account.principal.clone(), access, revoked: None });
        select_ok(attempts).await.map(drop)?;
        pending.ok(Done {});
        Ok(())
    }

    pub(super) async fn set_drained(&self, node: u64, is_drained: bool) -> Result<()> {
        let admin = self.operator.admin();
        retry("drain a node", async || admin.drain_node(NodeId(node), !is_drained).await).await.map(drop)
    }

    /// Drains the leader of the topic's first partition, and then lets it take its partitions back.
    pub(super) async fn move_leaders(&self, region: &R, topic: &str) -> Result<()> {
        let leaders = self.await_leaders(topic, "to be elected", |_| true).await?;
        let node = *leaders.first().context("the topic has no partitions")?;
        let fault = |phase| Fault { name: "drain".into(), target: region.name(node), phase, effect: None };
        let pending = self.invoke(fault(FaultPhase::Installed));
        self.set_drained(node, true).await?;
        self.await_leaders(topic, "to leave a drained node", |leaders| !leaders.contains(&node)).await?;
        pending.ok(FaultEffect::Installed);
        let pending = self.invoke(fault(FaultPhase::Healed));
        self.set_drained(node, false).await?;
        pending.ok(FaultEffect::Installed);
        Ok(())
    }

    /// Waits until every partition has a leader and they satisfy `are_placed`. Returns them by partition.
    pub(super) async fn await_leaders(
        &self,
        topic: &str,
        what: &str,
        are_placed: impl Fn(&[u64]) -> bool,
    ) -> Result<Vec<u64>> {
        until(&format!("the leaders of {topic} {what}"), STEP_MAX, async || {
            let route = self.operator.lookup(topic).await.ok()?;
            let leaders = route.partitions.iter().map(|partition| partition.leader.map(|node| node.0));
            let leaders: Vec<u64> = leaders.collect::<Option<_>>()?;
            are_placed(&leaders).then_some(leaders)
        })
        .await
    }
}
