//! Replicas that rest give back the memory that work has left with them.
//!
//! openraft reserves about 1.5 MB for each replica, in rings that are written round and round: whoever has taken
//! enough entries has touched all of it, and keeps it until its instance ends. With hundreds of groups that is most of a
//! node's memory. So where nothing happens in a group, a new instance takes the old one's place, over the same log and the
//! same machine; a leader stays in office, since nothing of it is lost. What the disk has as well is forgotten, too.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;

use crate::group::{self, Group};
use crate::registry::Registry;
use crate::types::Raft;

/// How often replicas are looked for that have something to give back.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The pause between two of them: hundreds may come to rest at the same time.
const PAUSE: Duration = Duration::from_millis(20);
/// Entries that leave about 100 KiB with a replica.
const ENTRIES_WORTH_IT: u64 = 100;
/// How long a new instance may take to see who leads.
const SETTLES_MAX: Duration = Duration::from_millis(500);

/// Renews the replicas of a node while they rest.
pub struct Renewal {
    registry: Arc<Registry>,
    release: fn(),
}

impl Renewal {
    /// Of these groups. `release` gives memory that was freed back to the system at once: an allocator keeps it for a
    /// while, and the new instance would get what the old one has written to.
    pub fn new(registry: Arc<Registry>, release: fn()) -> Self {
        Self { registry, release }
    }

    /// Renews, for ever.
    pub async fn keep(self) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let worth_it = |group: &Arc<Group>| group.is_quiet() && group.entries_taken() >= ENTRIES_WORTH_IT;
            for group in self.registry.all().into_iter().filter(worth_it) {
                match group.renew(self.release).await {
                    Ok(false) => {}
                    Ok(true) => tokio::time::sleep(PAUSE).await,
                    // It has stopped, and its keeper opens it again.
                    Err(error) => {
                        tracing::error!(group = %group.id(), %error, "a replica could not be renewed")
                    }
                }
            }
        }
    }
}

impl Group {
    /// Entries that the replica has taken since it was opened, or renewed.
    pub fn entries_taken(&self) -> u64 {
        self.lease().instance.entries_taken()
    }

    /// Gives back what work has left with the replica, if it rests. Returns whether it did. An error: it has stopped.
    ///
    /// Whoever proposes, votes or appends meanwhile waits some milliseconds. Not cancel safe: the replica may have stopped.
    pub async fn renew(&self, release: fn()) -> Result<bool, io::Error> {
        self.replace_instance(release, || self.is_quiet()).await
    }

    /// The same wherever nothing waits to be applied, for those who try out what a replica withstands. What is proposed at
    /// that moment may be answered with an unknown outcome.
    pub async fn renew_at_work(&self) -> Result<bool, io::Error> {
        self.replace_instance(|| {}, || true).await
    }

    async fn replace_instance(&self, release: fn(), may: impl Fn() -> bool) -> Result<bool, io::Error> {
        let Some(mut replacing) = self.lease().instance.try_replace() else { return Ok(false) };
        // Nobody can end the quiet from here on.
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
        self.view().rest();
        release();
        // A leader that was restarted still has its vote on disk, but may have lost entries that it had sent.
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
