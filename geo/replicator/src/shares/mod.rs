//! Global limits: a tenant's home region leases shares of each to the tenant's regions, by demand.
//!
//! `planner` and `lender` hold the decisions, without I/O. The control leader runs them once a second.

mod client;
mod lender;
mod planner;
mod service;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::control_plane::ControlPlane;
use meridian_control::{ControlChange, ControlMachine, ControlReply};
use meridian_model::Region;
use meridian_model::limits::GLOBAL_LIMITS_BATCH_MAX;
use meridian_model::quota::{QuotaKey, Share};
use meridian_proto::geo as pb;
use meridian_quota::Quotas;
use meridian_raft::transport::Links;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Status;

use self::client::HomeClient;
use self::planner::{Plan, Planner};
pub(crate) use self::service::RegionShareService;
pub use self::service::SharePeer;
use crate::directory::Directory;
use crate::transport::GrpcTransport;
use crate::{AbortOnDrop, ReplicatorParts, wire};

/// The pause between two rounds of the planner.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// A region's use of one limit, which it sends to the home.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) key: QuotaKey,
    /// The home's epoch, as the region knows it.
    pub(crate) epoch: u64,
    /// The serial of the last lease that the region has stored.
    pub(crate) serial: u64,
    /// The most that the region's nodes may be using. It rises only with a higher serial.
    pub(crate) in_use: Share,
    pub(crate) demand: Share,
}

/// The home's response to a [`Report`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) key: QuotaKey,
    pub(crate) epoch: u64,
    pub(crate) serial: u64,
    pub(crate) share: Share,
}

/// A node's part in dividing global limits.
pub(crate) struct GlobalLimits {
    control: Arc<ControlPlane>,
    links: Arc<Links>,
    quotas: Arc<Quotas>,
    homes: HomeClient,
    /// Empty unless this node leads the control group.
    planner: Mutex<Planner>,
}

impl GlobalLimits {
    pub(crate) fn new(
        parts: &ReplicatorParts,
        directory: Directory,
        transport: Arc<GrpcTransport>,
    ) -> Arc<Self> {
        let control = Arc::clone(&parts.routing.control);
        Arc::new(Self {
            homes: HomeClient::new(Arc::clone(&control), directory, transport),
            control,
            links: Arc::clone(&parts.links),
            quotas: Arc::clone(&parts.quotas),
            planner: Mutex::default(),
        })
    }

    /// Runs the planner while this node leads the control group. Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        // Each home has its own task, so that an unreachable one delays no other.
        let mut calls: BTreeMap<Region, AbortOnDrop> = BTreeMap::new();
        loop {
            tokio::time::sleep(ROUND_INTERVAL).await;
            calls.retain(|_, call| !call.0.is_finished());
            let Some(Plan { change, reports }) = self.plan() else {
                *self.planner.lock() = Planner::default();
                continue;
            };
            for (home, reports) in reports {
                let call = Arc::clone(&self).report(home.clone(), reports);
                calls.entry(home).or_insert_with(|| AbortOnDrop(tokio::spawn(call)));
            }
            if let Some(change) = change {
                self.store(change).await;
            }
        }
    }

    /// `None` unless this node leads the control group.
    fn plan(&self) -> Option<Plan> {
        if !self.control.is_leader() {
            return None;
        }
        let demands = self.quotas.demands();
        self.control.with_state(|machine| self.planner.lock().plan(machine, &demands, Instant::now()))
    }

    /// If this fails, a later round plans the change again.
    async fn store(&self, change: ControlChange) {
        match self.control.propose_here(change).await {
            Ok(ControlReply { result: Ok(_), .. }) => {}
            Ok(ControlReply { result: Err(refusal), .. }) => {
                tracing::warn!(%refusal, "the control group refused the shares of global limits");
            }
            Err(error) => tracing::debug!(%error, "could not store the shares of global limits"),
        }
    }

    /// Sends this region's reports to `home`, and hands the leases to the planner.
    async fn report(self: Arc<Self>, home: Region, reports: Vec<Report>) {
        let Some(here) = self.region() else { return };
        for batch in reports.chunks(GLOBAL_LIMITS_BATCH_MAX) {
            let batch: Vec<pb::ShareReport> = batch.iter().map(wire::report).collect();
            match self.homes.call(&here, &home, batch).await {
                Ok(leases) => self.planner.lock().receive(&home, leases.iter().filter_map(wire::lease_from)),
                Err(status) => {
                    tracing::debug!(%home, error = status.message(), "could not report the use of global limits");
                    return;
                }
            }
        }
    }

    fn region(&self) -> Option<Region> {
        self.control.with_state(|machine| machine.region().cloned()).flatten()
    }

    /// Responds to the reports of `region`, if this node leads the control group.
    fn respond(&self, region: &Region, reports: Vec<Report>) -> Result<Vec<pb::ShareLease>, Status> {
        let not_leader = || Status::unavailable("this node does not lead the control group");
        if !self.control.is_leader() {
            return Err(not_leader());
        }
        let respond =
            |machine: &ControlMachine| self.planner.lock().respond(machine, region, reports, Instant::now());
        let leases = self.control.with_state(respond).ok_or_else(not_leader)?;
        Ok(leases.iter().map(wire::lease).collect())
    }
}
