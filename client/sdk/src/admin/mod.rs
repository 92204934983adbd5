//! The region's metadata: tenants, namespaces, topics, subscriptions, other regions, and the state of the cluster.

mod audit;
mod cluster;
mod failover;
mod geo;
mod geo_status;
mod geo_types;
mod home;
mod node;
mod paged;
mod policy;
mod subscription;
mod subscription_types;
mod tenant;
mod topic;
mod types;
mod upgrade;

use std::sync::Arc;

use meridian_model::limits;
use meridian_proto::admin::admin_service_client::AdminServiceClient;

pub use audit::{ComparedLog, ScrubbedPart};
pub use failover::{FailedOver, LostTail};
pub use geo_status::{GeoStatus, HeardLog, LinkLevels, LinkedLog, NodeLink, NodeLinks};
pub use geo_types::{
    AcceptedTokens, LinkBegin, LinkChange, LinkInfo, LinkToken, Links, NamespaceRegionsInfo, NewLink,
    RouteLeg, RouteShape, RoutesInfo,
};
pub use home::{HomeInfo, Homes};
pub use policy::NamespacePolicyInfo;
pub use subscription_types::{
    MovedPartition, NewSubscription, SharedStanding, Standing, StandingInfo, SubscriptionCreated,
    SubscriptionDeleted, SubscriptionInfo, SubscriptionSettings, SubscriptionStandings, TakenOver,
};
pub use types::{
    Changed, ClusterInfo, Created, Deleted, DrainInfo, GroupInfo, NewTopic, NodeDuty, NodeInfo,
    PartitionInfo, PartitionsAdded, TopicInfo,
};
pub use upgrade::{Finalized, NodeLevels, PendingFeature, UpgradeStatus};

use crate::client::Shared;
use crate::node_channel::NodeChannel;

/// How many rows one page of a listing asks for.
const PAGE_ROWS: u32 = 500;

/// All calls of the admin services. Each is made at any node, retried under one request id until the operation
/// timeout, and takes effect at most once. Dropping a call's future abandons it; it may still take effect.
#[derive(Clone)]
pub struct Admin {
    shared: Arc<Shared>,
}

impl Admin {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    fn request_id(&self) -> String {
        self.shared.random.request_id()
    }
}

fn service(channel: NodeChannel) -> AdminServiceClient<NodeChannel> {
    AdminServiceClient::new(channel).max_decoding_message_size(limits::RPC_BYTES_MAX)
}
