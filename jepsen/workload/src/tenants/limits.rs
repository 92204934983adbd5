//! The scenario of TEN-1, TEN-3 and TEN-4: a limited tenant, a prober and two revocations, all at once.

use std::time::Duration;

use anyhow::Result;
use futures::FutureExt;
use futures::future::{LocalBoxFuture, try_join, try_join4};
use meridian_history::{Access, Done, Load, Offer, Quota};
use tokio::time::sleep;

use super::publish::Publisher;
use super::{Account, Tenants, client_with, while_running};
use crate::region::Region;

/// The topic of the limited tenant, and a limit of about 40 batches per second.
const LIMITED: &str = "limited/main/events";
const LIMITED_PARTITIONS: u32 = 10;
const BYTES_PER_SECOND: u64 = 40_000;

/// The topics to which the revoked principals publish, and from which they receive.
const WRITTEN: &str = "revoked/main/written";
const READ: &str = "revoked/main/read";
const PARTITIONS: u32 = 3;
/// Their names, which are also those of their subscriptions.
const LOSES_TOKEN: &str = "loses-token";
const LOSES_GRANT: &str = "loses-grant";
/// The pace of their publishers, and a window that a partition without a leader does not fill at once.
const PAUSE: Duration = Duration::from_millis(250);
const WINDOW: usize = 16;

/// When the revocations are sent, from the start of the load. Fault schedules are built around it.
pub const REVOKE_AFTER: Duration = Duration::from_secs(5);
/// How long the load goes on at least after their acks: their bound of 5 s, and time to show a leak.
const AFTER_REVOKING: Duration = Duration::from_secs(7);

type Clients<'a> = Vec<LocalBoxFuture<'a, ()>>;

impl<R: Region> Tenants<R> {
    /// Creates the tenants and runs their load for at least `lasting`. `faults` is first polled when the load starts,
    /// and the load goes on until it completes. With `moves_leaders`, a node is drained and undrained meanwhile.
    ///
    /// # Errors
    /// If `faults` fails, or a step of the operator does not succeed within a minute.
    pub async fn limits(
        &self,
        lasting: Duration,
        moves_leaders: bool,
        faults: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let [of_prober, of_limited, of_revoked] = [(); 3].map(|()| (self.connect)());
        let prober = self.prepare_probes(&of_prober).boxed_local().await?;
        let limited = self.prepare_limited(&of_limited).boxed_local().await?;
        let [feeder, loses_token, loses_grant] = self.prepare_revoked().boxed_local().await?;

        let mut clients = self.limited_clients(&of_limited, &limited);
        clients.push(self.probe(&of_prober, &prober).boxed_local());
        clients.extend(self.feeders(&of_revoked, &feeder));
        clients.extend(self.revoked_clients(&of_revoked, &loses_token, LOSES_TOKEN)?);
        clients.extend(self.revoked_clients(&of_revoked, &loses_grant, LOSES_GRANT)?);

        let revocations = async {
            sleep(REVOKE_AFTER).await;
            let (token, grant) =
                (self.revoke(&loses_token, Access::Token), self.revoke(&loses_grant, Access::Grant));
            try_join(token.boxed_local(), grant.boxed_local()).await?;
            sleep(AFTER_REVOKING).await;
            anyhow::Ok(())
        };
        let moves = async {
            if moves_leaders {
                self.move_leaders(&of_limited, LIMITED).boxed_local().await?;
            }
            anyhow::Ok(())
        };
        let script = try_join4(revocations, moves, faults, sleep(lasting).map(anyhow::Ok));
        let offer = Offer { tenant: limited.tenant.into(), load: Load::Backlog, node: None, ended: None };
        let offer = self.invoke(offer);
        while_running(clients, script.boxed_local()).await?;
        offer.ok(Done {});
        Ok(())
    }

    async fn prepare_limited(&self, region: &R) -> Result<Account> {
        let (account, nodes) = (self.create_account("limited", "admin").await?, region.nodes());
        let quota = Quota::PublishBytes { per_second: BYTES_PER_SECOND, nodes: nodes.len() as u64 };
        self.set_quota(account.tenant, quota).await?;
        self.create_topic(LIMITED, LIMITED_PARTITIONS).await?;
        let are_spread = |leaders: &[u64]| nodes.iter().all(|node| leaders.contains(node));
        self.await_leaders(LIMITED, "to be on every node", are_spread).await?;
        Ok(account)
    }

    /// Returns the account that keeps its access, the one that loses its token, and the one that loses its grant.
    async fn prepare_revoked(&self) -> Result<[Account; 3]> {
        let feeder = self.create_account("revoked", "feeder").await?;
        let loses_token = self.create_account("revoked", LOSES_TOKEN).await?;
        let loses_grant = self.create_account("revoked", LOSES_GRANT).await?;
        for topic in [WRITTEN, READ] {
            self.create_topic(topic, PARTITIONS).await?;
        }
        for subscription in [LOSES_TOKEN, LOSES_GRANT] {
            self.create_subscription(READ, subscription).await?;
        }
        Ok([feeder, loses_token, loses_grant])
    }

    /// One publisher per partition, with one batch outstanding. That keeps every node backlogged, and the waits, which
    /// blur the checker's windows, at a quarter of a second. Some are forwarded; half use streams.
    fn limited_clients<'a>(&'a self, region: &'a R, account: &'a Account) -> Clients<'a> {
        let placed = (0..LIMITED_PARTITIONS).zip(region.nodes().into_iter().cycle());
        let clients = placed.map(|(partition, node)| {
            let partitions = partition..partition + 1;
            let publisher = Publisher { account, node, topic: LIMITED, partitions, pause: Duration::ZERO };
            match partition % 2 {
                0 => self.publish_by_stream(region, publisher, 1).boxed_local(),
                _ => self.publish_by_calls(region, publisher).boxed_local(),
            }
        });
        clients.collect()
    }

    /// Publishes through every node to the topic from which the revoked principals receive.
    fn feeders<'a>(&'a self, region: &'a R, account: &'a Account) -> Clients<'a> {
        let publisher =
            |node| Publisher { account, node, topic: READ, partitions: 0..PARTITIONS, pause: PAUSE };
        let feed = |node| self.publish_by_stream(region, publisher(node), WINDOW).boxed_local();
        region.nodes().into_iter().map(feed).collect()
    }

    /// A consumer, and on every node a publish stream, unary publishes and a reader of each partition.
    fn revoked_clients<'a>(
        &'a self,
        region: &'a R,
        account: &'a Account,
        name: &'a str,
    ) -> Result<Clients<'a>> {
        let client = client_with(region, self.chance.borrow_mut().any(), &account.created.secret)?;
        let mut clients = vec![self.consume(client, account, READ, name).boxed_local()];
        for node in region.nodes() {
            let publisher =
                Publisher { account, node, topic: WRITTEN, partitions: 0..PARTITIONS, pause: PAUSE };
            clients.push(self.publish_by_stream(region, publisher.clone(), WINDOW).boxed_local());
            clients.push(self.publish_by_calls(region, publisher).boxed_local());
            for partition in 0..PARTITIONS {
                clients.push(self.read(region, account, node, READ, partition).boxed_local());
            }
        }
        Ok(clients)
    }
}
