//! Releases the memory of quiesced replicas by replacing their openraft instances.
//!
//! openraft reserves about 1.5 MB per replica in ring buffers. A replica that has handled enough entries has touched
//! all of it, and keeps it until its instance ends. With hundreds of groups that is most of a node's memory. A quiesced
//! replica therefore gets a new instance over the same log and state machine. A leader stays in office, because it
//! loses no state. Cached entries and index rows that are also on disk are dropped too.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;

use crate::group::{self, Group};
use crate::registry::Registry;
use crate::types::Raft;

/// How often to look for replicas to renew.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The pause between renewals, because hundreds of groups may quiesce at the same time.
const PAUSE: Duration = Duration::from_millis(20);
/// A replica is renewed after this many entries, which leave it with about 100 KiB.
const ENTRIES_WORTH_IT: u64 = 100;
/// How long a new instance may take to learn the leader.
const SETTLES_MAX: Duration = Duration::from_millis(500);

/// Renews the quiesced replicas of a node.
pub struct Renewal {
    registry: Arc<Registry>,
    release: fn(),
}

impl Renewal {
    /// A renewal of these groups. `release` must return freed memory to the system at once. Otherwise the allocator
    /// keeps it, and the new instance gets the pages that the old one has touched.
    pub fn new(registry: Arc<Registry>, release: fn()) -> Self {
        Self { registry, release }
    }

    /// Runs the renewal. Never returns.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(LOOK_EVERY).await;
                let worth_it =
                    |group: &Arc<Group>| group.is_quiesced() && group.entries_taken() >= ENTRIES_WORTH_IT;
                for group in self.registry.all().into_iter().filter(worth_it) {
                    match group.renew(self.release).await {
                        Ok(false) => {}
                        Ok(true) => tokio::time::sleep(PAUSE).await,
                        // The replica has stopped, and the reconciler reopens it.
                        Err(error) => {
                            tracing::error!(group = %group.id(), %error, "a replica could not be renewed")
                        }
                    }
                }
            }
        })
    }
}

impl Group {
    /// The number of entries added since the replica was opened or renewed.
    pub fn entries_taken(&self) -> u64 {
        self.lease().instance.entries_taken()
    }

    /// Replaces the openraft instance if the group is quiesced, and returns whether it did. After an error the
    /// replica has stopped.
    ///
    /// Proposals, votes and appends wait a few milliseconds meanwhile. Not cancel safe: the replica may be left
    /// stopped.
    pub fn renew(&self, release: fn()) -> BoxFuture<'_, Result<bool, io::Error>> {
        Box::pin(async move { self.replace_instance(release, || self.is_quiesced()).await })
    }

    /// Like [`Group::renew`], whenever all entries are applied, for fault injection. A concurrent proposal may get an
    /// unknown outcome.
    pub fn renew_while_active(&self) -> BoxFuture<'_, Result<bool, io::Error>> {
        Box::pin(async move { self.replace_instance(|| {}, || true).await })
    }

    async fn replace_instance(&self, release: fn(), may: impl Fn() -> bool) -> Result<bool, io::Error> {
        let Some(mut replacing) = self.lease().instance.try_replace() else { return Ok(false) };
        // From here on no proposal can wake the group.
        let before = self.metrics().borrow_watched().clone();
        if !may() || before.running_state.is_err() {
            return Ok(false);
        }
        let copied =
            replacing.old().with_state_machine(|machine| Box::pin(std::future::ready(machine.clone())));
        let machine = copied.await.map_err(io::Error::other)?;
        let log = self.view().log().clone();
        let last = log.last_index();
        if machine.applied().is_none_or(|applied| applied.index != last) {
            return Ok(false);
        }
        replacing.stop().await?;
        self.view().release_memory();
        release();
        // Leadership is restored only here. After a restart a leader has its vote, but may have lost entries that it
        // sent.
        let leads = before.state == ServerState::Leader;
        let raft = group::start(
            self.identity(),
            self.parts(),
            self.quiet(),
            self.restart_votes(),
            log,
            machine,
            leads,
        )
        .await?;
        if !settles(&raft, before.current_leader).await {
            self.quiet().set(false);
        }
        raft.runtime_config().tick(self.ticks());
        replacing.put(raft, last);
        Ok(true)
    }
}

/// Waits until the instance knows this leader.
async fn settles(raft: &Raft, leader: Option<u64>) -> bool {
    let mut metrics = raft.metrics();
    let knows = async {
        while metrics.borrow_watched().current_leader != leader {
            if metrics.changed().await.is_err() {
                return false;
            }
        }
        true
    };
    tokio::time::timeout(SETTLES_MAX, knows).await.unwrap_or(false)
}
