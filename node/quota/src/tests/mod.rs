//! Tests that run meters, reporters and a coordinator together, without a cluster.

mod coordinator;
mod limits;
mod meters;
mod model;

use meridian_model::access::Resource;
use meridian_model::quota::{QuotaKey, QuotaKind, Share};
use meridian_model::{GroupId, NodeId, TopicName};

use crate::coordinator::Catalog;
use crate::limits::{Limit, Limits};

fn key(resource: &str, kind: QuotaKind) -> QuotaKey {
    QuotaKey { resource: resource.parse().unwrap(), kind }
}

fn topic(name: &str) -> TopicName {
    TopicName::new("acme", "prod", name).unwrap()
}

/// A control state in which every group is a partition of `acme/prod/a`.
#[derive(Clone)]
struct State {
    nodes: usize,
    limits: Limits,
}

impl State {
    fn new(nodes: usize, quotas: &[(&str, QuotaKind, u64)]) -> Self {
        let mut limits = Limits::default();
        for (resource, kind, value) in quotas {
            limits.insert(&key(resource, *kind), Limit::new(*value, nodes));
        }
        Self { nodes, limits }
    }
}

impl Catalog for State {
    fn node_ids(&self) -> Vec<NodeId> {
        (0..self.nodes as u64).map(NodeId).collect()
    }

    fn limit(&self, key: &QuotaKey) -> Option<u64> {
        self.limits.get(key).map(|limit| limit.value)
    }

    fn region_part(&self, key: &QuotaKey) -> Share {
        self.limits.get(key).map_or(Share::WHOLE, |limit| limit.region)
    }

    fn topic_of(&self, _: GroupId) -> Option<Resource> {
        Some(Resource::from(&topic("a")))
    }
}
