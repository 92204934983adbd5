//! Runs a node and a coordinator on encoded messages, without a cluster, for the fuzz target.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_model::access::Resource;
use meridian_model::quota::{QuotaKey, QuotaKind, Share};
use meridian_model::{GroupId, NodeId, TopicName};
use tokio::time::Instant;

use crate::coordinator::{Catalog, Coordinator};
use crate::limits::{Limit, Limits};
use crate::measurement::Sizes;
use crate::meter::{Cost, Direction};
use crate::protocol::{Grant, Grants, Holder, LEASE, PartitionSize, Request, Response};
use crate::quotas::Quotas;
use crate::reporter::Reporter;

const NODES: usize = 2;
const LIMIT: u64 = 1_000;
const BATCH: Cost = Cost { bytes: 300, messages: 3 };

type Shares = Vec<(QuotaKey, Share)>;

/// A control state in which every quota has the same limit, and every group is a partition of one topic.
struct OneTopic(TopicName);

impl Catalog for OneTopic {
    fn node_ids(&self) -> Vec<NodeId> {
        (0..NODES as u64).map(NodeId).collect()
    }

    fn limit(&self, _: &QuotaKey) -> Option<u64> {
        Some(LIMIT)
    }

    fn region_part(&self, _: &QuotaKey) -> Share {
        Share::WHOLE
    }

    fn topic_of(&self, _: GroupId) -> Option<Resource> {
        Some(Resource::from(&self.0))
    }
}

/// A node that publishes to one topic, and a newly elected coordinator. Neither needs a runtime.
pub struct Replay {
    catalog: OneTopic,
    keys: Vec<QuotaKey>,
    quotas: Arc<Quotas>,
    reporter: Reporter,
    coordinator: Coordinator,
    /// Each holder's latest verified shares, and when they end.
    leases: BTreeMap<Holder, (Shares, Instant)>,
    now: Instant,
}

impl Replay {
    /// Gives `topic` a rate, a storage and a producer quota.
    pub fn new(node: NodeId, topic: TopicName) -> Self {
        let kinds = [QuotaKind::PublishBytes, QuotaKind::Storage, QuotaKind::Producers];
        let keys = kinds.map(|kind| QuotaKey { resource: Resource::from(&topic), kind }).to_vec();
        let (quotas, mut limits, now) = (Quotas::with(node, None), Limits::default(), Instant::now());
        keys.iter().for_each(|key| limits.insert(key, Limit::new(LIMIT, NODES)));
        quotas.set_limits(limits, true);
        let (reporter, coordinator) = (Reporter::new(Holder { node, run: 0 }, now), Coordinator::new(1, now));
        Self { catalog: OneTopic(topic), keys, quotas, reporter, coordinator, leases: BTreeMap::new(), now }
    }

    /// Lets time pass.
    pub fn wait(&mut self, time: Duration) {
        self.now += time;
    }

    /// Offers the node a batch, and returns its next report.
    pub fn report(&mut self) -> Vec<u8> {
        let (topic, now, mut uses) = (&self.catalog.0, self.now, Vec::new());
        let shared = self.quotas.ledger(topic);
        let mut ledger = shared.lock();
        if !ledger.admit(topic, Direction::Publish, BATCH, now) {
            ledger.throttle(topic, Direction::Publish, BATCH);
        }
        // A refusal is as good as a grant: both leave a claim.
        let _ = ledger.reserve(topic, BATCH.bytes, now);
        let _ = ledger.acquire(topic, (QuotaKind::Producers, [1; 16]), &mut uses, now);
        drop(ledger);
        let size = PartitionSize { storage: BATCH.bytes, backlog: Some(1) };
        let sizes = Sizes::new(BTreeMap::from([(GroupId(1), size)]));
        let report = self.reporter.report(&self.quotas, &sizes, now);
        postcard::to_stdvec(&Request::Report(report)).unwrap_or_default()
    }

    /// A request for the usage of the node's quotas.
    pub fn usage_request(&self) -> Vec<u8> {
        postcard::to_stdvec(&Request::Usage(self.keys.clone())).unwrap_or_default()
    }

    /// The coordinator's response. `None` if the request is malformed or ignored.
    pub fn answer(&mut self, request: &[u8]) -> Option<Vec<u8>> {
        let response = match postcard::from_bytes::<Request>(request).ok()? {
            Request::Report(report) => {
                let holder = report.holder;
                let grants = self.coordinator.report(report, &self.catalog, self.now)?;
                self.leases.insert(holder, (verified_shares(&grants), self.now + LEASE));
                Response::Grants(grants)
            }
            Request::Usage(keys) => {
                self.coordinator.advance(self.now);
                Response::Usage(keys.iter().map(|key| self.coordinator.usage(key, self.now)).collect())
            }
        };
        postcard::to_stdvec(&response).ok()
    }

    /// Hands the node a response. Returns false if it is malformed.
    pub fn receive(&mut self, response: &[u8]) -> bool {
        let Ok(response) = postcard::from_bytes::<Response>(response) else { return false };
        if let Response::Grants(grants) = response {
            self.reporter.finish(&self.quotas, Some(grants), self.now, self.now);
        }
        true
    }

    /// The largest sum of the running leases of one rate, in millionths of it.
    pub fn most_leased(&self) -> u64 {
        let mut sums: BTreeMap<&QuotaKey, u64> = BTreeMap::new();
        let running = self.leases.values().filter(|(_, until)| self.now < *until);
        for (key, share) in running.flat_map(|(shares, _)| shares) {
            *sums.entry(key).or_default() += u64::from(share.0);
        }
        sums.into_values().max().unwrap_or(0)
    }
}

fn verified_shares(grants: &Grants) -> Shares {
    let shares = grants.grants.iter().filter_map(|(key, grant)| match grant {
        Grant::Rate(rate) if !rate.unverified => Some((key.clone(), rate.share)),
        _ => None,
    });
    shares.collect()
}
