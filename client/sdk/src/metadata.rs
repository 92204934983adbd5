//! The cache of topic routes, which is corrected by redirects and refreshed after failures.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use meridian_model::{LogId, NodeId};
use meridian_proto::v1::metadata_service_client::MetadataServiceClient;
use meridian_proto::v1::{LookupTopicRequest, LookupTopicResponse};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Error;
use crate::client::Shared;
use crate::cluster_identity::Fingerprint;

/// Maximum cached topic routes.
const TOPICS_CACHED_MAX: usize = 1_024;
/// A lookup that takes longer is also sent to a second node. Every partition waits for the answer, and a node behind a
/// network partition stays silent for a long time.
const HEDGE_AFTER: Duration = Duration::from_millis(300);
/// A route younger than this is not fetched again.
const FRESH_FOR: Duration = Duration::from_millis(20);

/// The routing metadata of a topic: its partitions and the addresses of the nodes.
#[derive(Clone, Debug)]
pub struct TopicRoute {
    /// The full resource name.
    pub topic: String,
    /// The partitions, ordered by number.
    pub partitions: Vec<PartitionRoute>,
    /// The `host:port` of each node in the region.
    pub nodes: BTreeMap<NodeId, String>,
    /// The zone of each node that has one.
    pub zones: BTreeMap<NodeId, String>,
    fetched: Instant,
}

/// The leader and replicas of one partition.
#[derive(Clone, Debug)]
pub struct PartitionRoute {
    /// The log id. It changes if the topic is recreated or the partition undergoes unsafe recovery.
    pub log: LogId,
    /// The last known leader, if there is one.
    pub leader: Option<NodeId>,
    /// The nodes that hold a replica.
    pub replicas: Vec<NodeId>,
}

impl TopicRoute {
    /// Returns the address of a partition's last known leader.
    pub fn leader_address(&self, partition: u32) -> Option<&str> {
        let leader = self.partitions.get(partition as usize)?.leader?;
        self.nodes.get(&leader).map(String::as_str)
    }

    /// Returns the first node in `zone` that holds a replica of the partition and whose address `passes`.
    pub(crate) fn replica_in(
        &self,
        zone: &str,
        partition: u32,
        passes: impl Fn(&str) -> bool,
    ) -> Option<(NodeId, &str)> {
        let replicas = &self.partitions.get(partition as usize)?.replicas;
        let near = replicas.iter().filter(|node| self.zones.get(node).is_some_and(|known| known == zone));
        let mut near = near.filter_map(|node| Some((*node, self.nodes.get(node)?.as_str())));
        near.find(|(_, address)| passes(address))
    }

    /// Returns the number of partitions.
    pub fn partition_count(&self) -> u32 {
        self.partitions.len() as u32
    }

    pub(crate) fn age(&self) -> Duration {
        self.fetched.elapsed()
    }

    fn from_wire(response: LookupTopicResponse) -> Result<Self, Error> {
        let partitions = response.partitions.into_iter().enumerate().map(|(number, location)| {
            if location.partition as usize != number {
                return Err(Error::internal("a topic lookup returned partitions out of order"));
            }
            Ok(PartitionRoute {
                log: log_id(&location.log_id)?,
                leader: location.leader_node.map(NodeId),
                replicas: location.replica_nodes.into_iter().map(NodeId).collect(),
            })
        });
        let zoned = response.nodes.iter().filter(|node| !node.zone.is_empty());
        let zones = zoned.map(|node| (NodeId(node.node), node.zone.clone())).collect();
        Ok(TopicRoute {
            topic: response.topic,
            zones,
            partitions: partitions.collect::<Result<_, _>>()?,
            nodes: response.nodes.into_iter().map(|node| (NodeId(node.node), node.address)).collect(),
            fetched: Instant::now(),
        })
    }
}

/// The cached routes, by topic.
#[derive(Debug, Default)]
pub(crate) struct Metadata {
    topics: Mutex<BTreeMap<String, Arc<TopicRoute>>>,
    /// Held during a refresh, so that the partitions of a topic share one lookup.
    asking: tokio::sync::Mutex<()>,
}

impl Metadata {
    pub(crate) fn cached(&self, topic: &str) -> Option<Arc<TopicRoute>> {
        self.topics.lock().get(topic).cloned()
    }

    pub(crate) fn forget(&self, topic: &str) {
        self.topics.lock().remove(topic);
    }

    /// Updates a partition's leader from a redirect.
    pub(crate) fn correct(&self, topic: &str, partition: u32, node: Option<NodeId>, address: Option<&str>) {
        let mut topics = self.topics.lock();
        let Some(route) = topics.get_mut(topic).map(Arc::make_mut) else {
            return;
        };
        if let Some(found) = route.partitions.get_mut(partition as usize) {
            found.leader = node;
        }
        if let (Some(node), Some(address)) = (node, address) {
            route.nodes.insert(node, address.to_string());
        }
    }

    fn remember(&self, topic: &str, route: Arc<TopicRoute>) {
        let mut topics = self.topics.lock();
        if topics.len() >= TOPICS_CACHED_MAX && !topics.contains_key(topic) {
            topics.pop_first();
        }
        topics.insert(topic.to_string(), route);
    }
}

impl Shared {
    /// Returns the cached route, or looks it up.
    pub(crate) async fn route(&self, topic: &str) -> Result<Arc<TopicRoute>, Error> {
        match self.metadata.cached(topic) {
            Some(route) => Ok(route),
            None => self.lookup(topic).await,
        }
    }

    /// Refreshes the route, unless another task has just done so.
    pub(crate) async fn lookup_again(&self, topic: &str) -> Result<Arc<TopicRoute>, Error> {
        let _alone = self.metadata.asking.lock().await;
        match self.metadata.cached(topic).filter(|route| route.age() < FRESH_FOR) {
            Some(route) => Ok(route),
            None => self.lookup(topic).await,
        }
    }

    /// Fetches and caches the route, hedging to a second node if the first is slow.
    pub(crate) async fn lookup(&self, topic: &str) -> Result<Arc<TopicRoute>, Error> {
        let first = self.channels.any_node();
        let hedge = async {
            tokio::time::sleep(HEDGE_AFTER).await;
            match self.channels.other_than(&first) {
                Some(other) => self.ask(topic, other).await,
                None => std::future::pending().await,
            }
        };
        let response = tokio::select! {
            biased;
            response = self.ask(topic, first.clone()) => response?,
            Ok(response) = hedge => {
                self.channels.rotate_past(&first);
                response
            }
        };
        let route = Arc::new(TopicRoute::from_wire(response)?);
        let Some(first) = route.partitions.first() else {
            return Err(Error::internal(format!("the lookup of topic {topic} returned no partitions")));
        };
        self.channels.cluster().set_fingerprint(Fingerprint { topic: route.topic.clone(), log: first.log });
        self.channels.learn(route.nodes.values().cloned());
        self.metadata.remember(topic, route.clone());
        Ok(route)
    }

    async fn ask(&self, topic: &str, first: String) -> Result<LookupTopicResponse, Error> {
        let what = format!("look up topic {topic}");
        let request = LookupTopicRequest { topic: topic.to_string() };
        let asked = self.call_as(self.usual(&what, Some(first)), |channel| {
            let request = request.clone();
            async move { MetadataServiceClient::new(channel).lookup_topic(request).await }.boxed()
        });
        asked.await
    }
}

/// Parses a log id from its 16 bytes.
pub(crate) fn log_id(bytes: &[u8]) -> Result<LogId, Error> {
    let array: [u8; 16] =
        bytes.try_into().map_err(|_| Error::internal("a node sent an id that is not 16 bytes long"))?;
    Ok(LogId(array))
}
