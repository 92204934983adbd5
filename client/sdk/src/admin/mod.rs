//! Administers tenants, permissions, quotas, namespaces, topics, subscriptions, nodes, upgrades and geo-replication.
//!
//! Start with [`Admin`]. Many calls return a *control index*: the Raft index of the change in the control group, which
//! holds the cluster's metadata.

mod access;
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
mod quota;
mod subscription;
mod subscription_types;
mod tenancy_enums;
mod tenant;
mod topic;
mod types;
mod upgrade;

use std::sync::Arc;

use meridian_model::limits;
use meridian_proto::admin::admin_service_client::AdminServiceClient;

pub use access::{CallerInfo, CreatedToken, GrantInfo, TokenInfo};
pub use audit::{ComparedLog, ScrubbedPart};
pub use failover::{FailedOver, LostTail};
pub use geo_status::{GeoStatus, HeardLog, LinkLevels, LinkedLog, NodeLink, NodeLinks};
pub use geo_types::{
    AcceptedTokens, LinkBegin, LinkChange, LinkInfo, LinkToken, Links, NamespaceRegionsInfo, NewLink,
    RouteLeg, RouteShape, RoutesInfo,
};
pub use home::{HomeInfo, Homes};
pub use policy::NamespacePolicyInfo;
pub use quota::{QuotaChanges, QuotaInfo};
pub use subscription_types::{
    MovedPartition, NewSubscription, SharedStanding, Standing, StandingInfo, SubscriptionCreated,
    SubscriptionDeleted, SubscriptionInfo, SubscriptionSettings, SubscriptionStandings, TakenOver,
};
pub use tenancy_enums::{Action, QuotaKind, QuotaScope, QuotaSource};
pub use types::{
    Changed, ClusterInfo, Created, Deleted, DrainInfo, GroupInfo, NewTopic, NodeDuty, NodeInfo,
    PartitionInfo, PartitionsAdded, TopicInfo,
};
pub use upgrade::{Finalized, NodeLevels, PendingFeature, UpgradeStatus};

use crate::client::Shared;
use crate::node_channel::NodeChannel;

/// The page size requested by list calls.
const PAGE_ROWS: u32 = 500;

/// The administration API. Created by [`Client::admin`](crate::Client::admin).
///
/// Any node accepts these calls. Unless its documentation says otherwise, a call is retried under one request id until
/// the operation timeout and takes effect at most once. Dropping its future abandons it, but it may still take effect.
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
