//! The sending side of a link, with one task and one stream per linked region for all of this node's logs.
//!
//! [`Outbound`](outbound::Outbound) is the state machine: it holds the shippers, the fair queues and the watchdog, and
//! does no I/O. The task around it reads, compresses, connects and sends.

mod acks;
mod fair_queue;
mod handover;
mod lane;
mod metadata;
mod outbound;
mod rate;
mod selection;
mod settings;
mod shipping;
mod status;
mod task;
mod throttle;
mod token_bucket;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_api::{Origins, ReadCommitted};
use meridian_model::{Clock, Region};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::{
    AckSource, LeaderView, LinkStatus, LinkTransport, MetadataSource, PublishStats, Regions, RemoteWatermarks,
};

/// The delay before a sender task that panicked is restarted.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// The dependencies of the link senders.
#[derive(Clone)]
pub struct SenderContext {
    /// The geo configuration from the control group.
    pub directory: watch::Receiver<Arc<Regions>>,
    /// The partitions that this node leads.
    pub led: Arc<dyn LeaderView>,
    /// Reads the logs to send.
    pub origins: Arc<dyn Origins>,
    /// The ack state of replicated subscriptions.
    pub shared: Arc<dyn AckSource>,
    /// Provides the bounds of the logs, and offsets by time.
    pub log: Arc<dyn ReadCommitted>,
    /// Opens streams to other regions.
    pub transport: Arc<dyn LinkTransport>,
    /// The tenant metadata to send.
    pub metadata: Arc<dyn MetadataSource>,
    /// Publish statistics, for throttling a backlog.
    pub publishing: Arc<PublishStats>,
    /// The wall clock, used only for heartbeats.
    pub clock: Arc<dyn Clock>,
    /// Seeds the backoff jitter, so that nodes do not reconnect at the same time.
    pub seed: u64,
}

/// Runs this node's sender task for each link.
pub struct LinkSenders {
    context: SenderContext,
    arrivals: Arc<RemoteWatermarks>,
    links: Mutex<BTreeMap<Region, watch::Receiver<Arc<LinkStatus>>>>,
}

impl LinkSenders {
    /// Creates the senders. No task starts until [`LinkSenders::run`] is called.
    pub fn new(context: SenderContext) -> Arc<Self> {
        Arc::new(Self { context, arrivals: Arc::new(RemoteWatermarks::new()), links: Mutex::default() })
    }

    /// Returns the watermarks that other regions have confirmed.
    pub fn arrivals(&self) -> &Arc<RemoteWatermarks> {
        &self.arrivals
    }

    /// Keeps one task running per configured link, until the configuration channel closes. Dropping the future stops
    /// all tasks. Nothing is lost, because a new task requests the watermarks from the destination.
    pub async fn run(&self) {
        let mut directory = self.context.directory.clone();
        let mut tasks = JoinSet::new();
        let mut running = BTreeMap::new();
        loop {
            let regions = directory.borrow_and_update().clone();
            running.retain(|region, task: &mut tokio::task::AbortHandle| {
                let stays = regions.links.contains_key(region);
                if !stays {
                    task.abort();
                    self.links.lock().remove(region);
                }
                stays && !task.is_finished()
            });
            for (region, link) in &regions.links {
                if !running.contains_key(region) {
                    let (status_tx, status) = watch::channel(Arc::new(LinkStatus::new(region.clone())));
                    self.links.lock().insert(region.clone(), status);
                    let arrivals = Arc::clone(&self.arrivals);
                    let sender =
                        task::run(self.context.clone(), regions.clone(), link.clone(), status_tx, arrivals);
                    running.insert(region.clone(), tasks.spawn(sender));
                }
            }
            tokio::select! {
                changed = directory.changed() => if changed.is_err() { return },
                Some(ended) = tasks.join_next() => if let Err(error) = ended && error.is_panic() {
                    tracing::error!(%error, "a link sender panicked and will be restarted");
                    tokio::time::sleep(RESTART_DELAY).await;
                },
            }
        }
    }

    /// Returns the status of each link, at most about one second old.
    pub fn status(&self) -> Vec<Arc<LinkStatus>> {
        self.links.lock().values().map(|status| status.borrow().clone()).collect()
    }
}
