//! A node's quota runtime: its copy of the limits, and the ledgers of its active tenants.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meridian_cluster::control_plane::ControlPlane;
use meridian_model::quota::{QuotaKey, QuotaScope, Share};
use meridian_model::{NodeId, TopicName};
use meridian_raft::transport::Links;
use meridian_replica::Replicas;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::ledger::{Counters, Ledger};
use crate::limits::Limits;
use crate::measurement::{self, Sizes};
use crate::meter::Meter;
use crate::protocol::{Claim, Grant};
use crate::reporter;

/// The quota runtime of one node.
pub struct Quotas {
    pub(crate) own: NodeId,
    /// `None` in [`Quotas::unlimited`].
    pub(crate) cluster: Option<Arc<Cluster>>,
    /// Whether `limits` has any entry.
    enabled: AtomicBool,
    uses_tenancy: AtomicBool,
    limits: watch::Sender<Arc<Limits>>,
    /// By tenant. Lock it before a ledger.
    ledgers: Mutex<BTreeMap<String, Arc<Mutex<Ledger>>>>,
    /// Notified when a report should be sent early.
    pub(crate) reporter: Arc<Notify>,
    /// Signals new grants and new limits.
    pub(crate) changes: watch::Sender<()>,
}

impl Quotas {
    /// Creates the runtime. It enforces nothing until [`Self::spawn`] is called.
    pub fn new(control: &Arc<ControlPlane>, registry: &Arc<Replicas>, links: &Arc<Links>) -> Arc<Self> {
        let cluster = Cluster::new(Arc::clone(control), Arc::clone(registry), Arc::clone(links));
        Self::with(links.own(), Some(Arc::new(cluster)))
    }

    /// A runtime without a cluster and without quotas, for tests of its users.
    pub fn unlimited() -> Arc<Self> {
        Self::with(NodeId(0), None)
    }

    pub(crate) fn with(own: NodeId, cluster: Option<Arc<Cluster>>) -> Arc<Self> {
        Arc::new(Self {
            own,
            cluster,
            enabled: AtomicBool::new(false),
            uses_tenancy: AtomicBool::new(false),
            limits: watch::Sender::new(Arc::default()),
            ledgers: Mutex::default(),
            reporter: Arc::default(),
            changes: watch::Sender::new(()),
        })
    }

    /// Starts the supervised tasks that follow the control state, measure partitions and report to the coordinator.
    /// `limit_per_node` plants a fault for the checkers: this node uses the whole of every rate.
    pub fn spawn(self: &Arc<Self>, limit_per_node: bool) -> Vec<JoinHandle<()>> {
        let Some(cluster) = &self.cluster else { return Vec::new() };
        let (supervisor, sizes) = (cluster.links.supervisor(), Arc::<Sizes>::default());
        let measure = measurement::run(Arc::clone(self), Arc::clone(cluster), Arc::clone(&sizes));
        vec![
            supervisor.spawn("quota limits", Arc::clone(cluster).follow(Arc::clone(self), limit_per_node)),
            supervisor.spawn("quota measurement", measure),
            supervisor.spawn("quota reporter", reporter::run(Arc::clone(self), Arc::clone(cluster), sizes)),
        ]
    }

    /// A meter for a topic. Keep one per stream: its first use looks the tenant up.
    pub fn meter(self: &Arc<Self>, topic: &TopicName) -> Meter {
        Meter::new(Arc::clone(self), topic.clone())
    }

    /// The tenant's share of a saturated node, relative to other tenants. 1 if it is not set.
    pub fn weight(&self, tenant: &str) -> u32 {
        self.limits.borrow().weight(tenant).map_or(1, |weight| weight as u32)
    }

    /// Whether the cluster has any token, grant, quota or default quota.
    pub fn uses_tenancy(&self) -> bool {
        self.uses_tenancy.load(Ordering::Relaxed)
    }

    /// On the coordinator, the region's demand for each global limit that has traffic, as a part of the whole limit. A
    /// backlog demands all of it. Empty on other nodes, and incomplete for a moment after a change of the leader.
    pub fn demands(&self) -> BTreeMap<QuotaKey, Share> {
        let demands =
            self.cluster.as_ref().and_then(|cluster| cluster.read(|coordinator, _| coordinator.demands()));
        let (mut demands, limits) = (demands.unwrap_or_default(), self.limits());
        demands.retain(|key, _| limits.get(key).is_some_and(|limit| limit.scope == QuotaScope::Global));
        demands
    }

    /// This node's counters for each tenant whose quotas have intervened. They restart when a tenant has no quota left.
    pub fn counters(&self) -> Vec<(String, Counters)> {
        let ledgers = self.ledgers.lock();
        let all = ledgers.iter().map(|(tenant, ledger)| (tenant.clone(), ledger.lock().counters));
        all.filter(|(_, counters)| *counters != Counters::default()).collect()
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.enabled.load(Ordering::Relaxed)
    }

    /// Waits until the cluster has a quota. Cancel safe.
    pub(crate) async fn enabled(&self) {
        let mut limits = self.limits.subscribe();
        // `self` holds the sender, so the channel cannot close.
        let _ = limits.wait_for(|limits| !limits.is_empty()).await;
    }

    pub(crate) fn limits(&self) -> Arc<Limits> {
        Arc::clone(&self.limits.borrow())
    }

    pub(crate) fn has_limits(&self, tenant: &str) -> bool {
        self.is_enabled() && self.limits.borrow().tenant(tenant).is_some()
    }

    pub(crate) fn set_limits(&self, limits: Limits, uses_tenancy: bool) {
        self.uses_tenancy.store(uses_tenancy, Ordering::Relaxed);
        let old = self.limits();
        if *old == limits {
            return;
        }
        let (mut ledgers, now) = (self.ledgers.lock(), Instant::now());
        for (tenant, ledger) in ledgers.iter().filter(|(name, _)| old.tenant(name) != limits.tenant(name)) {
            ledger.lock().configure(limits.tenant(tenant), now);
        }
        if limits.is_empty() {
            ledgers.retain(|_, ledger| Arc::strong_count(ledger) > 1);
        }
        self.enabled.store(!limits.is_empty(), Ordering::Relaxed);
        self.limits.send_replace(Arc::new(limits));
        self.changes.send_replace(());
        self.reporter.notify_one();
    }

    /// The ledger of a topic's tenant, which is created if there is none.
    pub(crate) fn ledger(&self, topic: &TopicName) -> Arc<Mutex<Ledger>> {
        let mut ledgers = self.ledgers.lock();
        if let Some(ledger) = ledgers.get(topic.tenant()) {
            return Arc::clone(ledger);
        }
        let now = Instant::now();
        let mut ledger = Ledger::new(topic, Arc::clone(&self.reporter), now);
        ledger.configure(self.limits().tenant(topic.tenant()), now);
        let ledger = Arc::new(Mutex::new(ledger));
        ledgers.insert(topic.tenant().to_owned(), Arc::clone(&ledger));
        ledger
    }

    /// The claims of all active keys. Drops the ledgers that are idle, have no meter and have nothing to show.
    pub(crate) fn claims(&self, now: Instant) -> BTreeMap<QuotaKey, Claim> {
        let (mut claims, limits) = (BTreeMap::new(), self.limits());
        self.ledgers.lock().retain(|tenant, shared| {
            // Read first: a meter that is dropped later may have left something to claim.
            let has_meter = Arc::strong_count(shared) > 1;
            let mut ledger = shared.lock();
            let has_counters = ledger.counters != Counters::default() && limits.tenant(tenant).is_some();
            ledger.claim(&mut claims, now) || has_meter || has_counters
        });
        claims
    }

    /// Applies the response to the report that was sent at `sent`.
    pub(crate) fn apply(&self, grants: &[(QuotaKey, Grant)], sent: Instant, now: Instant) {
        let ledgers = self.ledgers.lock();
        for (key, grant) in grants {
            if let Some(ledger) = key.resource.tenant().and_then(|tenant| ledgers.get(tenant)) {
                ledger.lock().grant(key, grant, sent, now);
            }
        }
        self.changes.send_replace(());
    }
}
