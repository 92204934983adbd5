//! The exit of a region: one task for each other region, one stream, all of this node's logs on it.
//!
//! [`Outbound`](outbound::Outbound) decides and touches nothing: shippers, their turns, the link's watchdog. The task
//! around it reads, compresses, connects, and speaks.

mod acks;
mod bucket;
mod lane;
mod leaving;
mod outbound;
mod rate;
mod seeding;
mod settings;
mod shipping;
mod standing;
mod task;
mod telling;
mod turns;
mod wanted;
mod yielding;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_commitlog::{Origins, ReadCommitted};
use meridian_model::{Clock, Region};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::{Arrivals, Carrier, Led, LinkStatus, Publishing, Regions, SharedHere, Teller};

/// An exit that failed begins again after so long.
const AGAIN: Duration = Duration::from_secs(1);

/// What exits stand on.
#[derive(Clone)]
pub struct ExitPorts {
    /// What the control group says.
    pub directory: watch::Receiver<Arc<Regions>>,
    /// What this node leads.
    pub led: Arc<dyn Led>,
    /// What is shipped.
    pub origins: Arc<dyn Origins>,
    /// What is told of subscriptions that regions share.
    pub shared: Arc<dyn SharedHere>,
    /// Where logs end.
    pub log: Arc<dyn ReadCommitted>,
    /// Streams to other regions.
    pub carrier: Arc<dyn Carrier>,
    /// What the control group tells others.
    pub teller: Arc<dyn Teller>,
    /// What a backlog gives way to.
    pub publishing: Arc<Publishing>,
    /// For heartbeats alone.
    pub clock: Arc<dyn Clock>,
    /// Spreads waits, so that nodes do not return in step.
    pub seed: u64,
}

/// The links of a node, each at work.
pub struct Exits {
    ports: ExitPorts,
    arrivals: Arc<Arrivals>,
    links: Mutex<BTreeMap<Region, watch::Receiver<Arc<LinkStatus>>>>,
}

impl Exits {
    /// None at work yet.
    pub fn new(ports: ExitPorts) -> Arc<Self> {
        Arc::new(Self { ports, arrivals: Arc::new(Arrivals::new()), links: Mutex::default() })
    }

    /// What other regions have confirmed.
    pub fn arrivals(&self) -> &Arc<Arrivals> {
        &self.arrivals
    }

    /// Keeps a task for each link that the control group names, until it says nothing any more. Dropped, everything
    /// stops, and nothing is lost: what the other regions have is asked of them.
    pub async fn run(&self) {
        let mut directory = self.ports.directory.clone();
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
                    let (told, status) = watch::channel(Arc::new(LinkStatus::new(region.clone())));
                    self.links.lock().insert(region.clone(), status);
                    let arrivals = Arc::clone(&self.arrivals);
                    let exit = task::exit(self.ports.clone(), regions.clone(), link.clone(), told, arrivals);
                    running.insert(region.clone(), tasks.spawn(exit));
                }
            }
            tokio::select! {
                changed = directory.changed() => if changed.is_err() { return },
                Some(ended) = tasks.join_next() => if let Err(error) = ended && error.is_panic() {
                    tracing::error!(%error, "the exit to a region failed, and begins anew");
                    tokio::time::sleep(AGAIN).await;
                },
            }
        }
    }

    /// How each link stands, as of about a second ago at most.
    pub fn status(&self) -> Vec<Arc<LinkStatus>> {
        self.links.lock().values().map(|status| status.borrow().clone()).collect()
    }
}
