//! Who may call each method. The expectations follow the documented permissions, and share no code with the gate.

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use meridian_proto::admin::{self as pb, Action};
use meridian_proto::v1;
use prost::Message;
use tonic::Status;

use self::Role::{
    ClusterAdmin, NamespaceAdmin, Neighbour, Producer, Reader, Stranger, Subscriber, TenantAdmin, TopicAdmin,
    Ungranted,
};
use super::connection::{Connection, path_of};
use super::requests::{
    add_grant, consumer, create_namespace, create_subscription, create_tenant, create_token, create_topic,
    earliest, get_log, get_quotas, publish, publish_stream, pull, read, remove_grant, set_quota, shared,
    subscribe,
};

pub(super) const TOPIC: &str = "acme/prod/orders";
pub(super) const SUBSCRIPTION: &str = "billing";
/// A principal with a grant on [`TOPIC`] that a row removes.
pub(super) const FORMER: &str = "acme/former";

/// An authenticated caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The administrator of another tenant.
    Stranger,
    /// A principal of the tenant without a grant.
    Ungranted,
    /// The administrator of another namespace of the tenant.
    Neighbour,
    Producer,
    Reader,
    Subscriber,
    TopicAdmin,
    NamespaceAdmin,
    TenantAdmin,
    ClusterAdmin,
}

impl Role {
    /// The role's principal, and the action that it is granted on each of some resources.
    pub(super) fn grants(self) -> (&'static str, Action, &'static [&'static str]) {
        match self {
            Stranger => ("umbrella/admin", Action::Administer, &["umbrella"]),
            Ungranted => ("acme/ungranted", Action::Administer, &[]),
            Neighbour => ("acme/neighbour", Action::Administer, &["acme/other"]),
            Producer => ("acme/producer", Action::Produce, &[TOPIC]),
            Reader => ("acme/reader", Action::Consume, &[TOPIC]),
            Subscriber => {
                ("acme/subscriber", Action::Consume, &["acme/prod/orders/billing", "acme/prod/orders/new"])
            }
            TopicAdmin => ("acme/topics", Action::Administer, &[TOPIC, "acme/prod/new"]),
            NamespaceAdmin => {
                ("acme/namespaces", Action::Administer, &["acme/prod", "acme/new", "acme/empty"])
            }
            TenantAdmin => ("acme/admin", Action::Administer, &["acme"]),
            ClusterAdmin => ("operator", Action::Administer, &["*"]),
        }
    }
}

type Roles = &'static [Role];

pub(super) const EVERY_ROLE: Roles = &[
    Stranger,
    Ungranted,
    Neighbour,
    Producer,
    Reader,
    Subscriber,
    TopicAdmin,
    NamespaceAdmin,
    TenantAdmin,
    ClusterAdmin,
];
const IN_TENANT: Roles =
    &[Neighbour, Producer, Reader, Subscriber, TopicAdmin, NamespaceAdmin, TenantAdmin, ClusterAdmin];
const IN_TOPIC: Roles =
    &[Producer, Reader, Subscriber, TopicAdmin, NamespaceAdmin, TenantAdmin, ClusterAdmin];
const PRODUCERS: Roles = &[Producer, TopicAdmin, NamespaceAdmin, TenantAdmin, ClusterAdmin];
const READERS: Roles = &[Reader, TopicAdmin, NamespaceAdmin, TenantAdmin, ClusterAdmin];
const CONSUMERS: Roles = &[Subscriber, Reader, TopicAdmin, NamespaceAdmin, TenantAdmin, ClusterAdmin];
const TOPIC_ADMINS: Roles = &[TopicAdmin, NamespaceAdmin, TenantAdmin, ClusterAdmin];
const NAMESPACE_ADMINS: Roles = &[NamespaceAdmin, TenantAdmin, ClusterAdmin];
const TENANT_ADMINS: Roles = &[TenantAdmin, ClusterAdmin];
const CLUSTER_ADMINS: Roles = &[ClusterAdmin];

/// The methods that need no identity.
pub(super) const OPEN: [&str; 2] = ["/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch"];

/// The methods of the Raft listener, which only the cluster's nodes may call.
pub(super) const FOR_NODES: &[&str] = &[
    "/meridian.internal.v1.AuditPeerService/GetHeads",
    "/meridian.internal.v1.AuditPeerService/ListLogs",
    "/meridian.internal.v1.AuditPeerService/ScrubLog",
    "/meridian.internal.v1.GeoPeerService/Bring",
    "/meridian.internal.v1.PeerService/Attach",
    "/meridian.internal.v1.PeerService/Exchange",
    "/meridian.internal.v1.PeerService/Fence",
    "/meridian.internal.v1.PeerService/GetStanding",
    "/meridian.internal.v1.PeerService/MoveSubscription",
    "/meridian.internal.v1.PeerService/Probe",
    "/meridian.internal.v1.PeerService/ProposeControl",
    "/meridian.internal.v1.PeerService/ReadControlIndex",
    "/meridian.internal.v1.PeerService/SendSnapshot",
    "/meridian.internal.v1.PeerService/StateDigests",
    "/meridian.internal.v1.QuotaPeerService/Coordinate",
    "/meridian.internal.v1.SharePeerService/ForwardShares",
];

/// The methods of the geo listener, which only linked regions may call.
pub(super) const FOR_REGIONS: &[&str] = &[
    "/meridian.geo.v1.AuditService/GetHeads",
    "/meridian.geo.v1.GeoService/Link",
    "/meridian.geo.v1.ShareService/LeaseShares",
];

type Call = Box<dyn Fn(Connection) -> LocalBoxFuture<'static, Result<(), Status>>>;

/// A method, a request that takes effect if it is let through, and the only roles that may make it.
pub(super) struct Row {
    pub(super) path: &'static str,
    pub(super) allowed: Roles,
    pub(super) call: Call,
}

fn row_at<Q: Message + Clone + 'static>(path: &'static str, allowed: Roles, request: Q) -> Row {
    let call: Call = Box::new(move |connection: Connection| {
        let request = request.clone();
        async move { connection.first::<Q, ()>(path, request).await.map(drop) }.boxed_local()
    });
    Row { path, allowed, call }
}

fn row<Q: Message + Clone + 'static>(allowed: Roles, request: Q) -> Row {
    row_at(path_of::<Q>(), allowed, request)
}

/// Every method for clients and operators, in an order in which no row removes what a later one needs.
/// `endpoint` is the address of a geo listener.
pub(super) fn rows(endpoint: String) -> Vec<Row> {
    let reflection = row_at("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", EVERY_ROLE, ());
    let groups = [data(), subscriptions(), access(), geo(endpoint), metadata(), cluster(), vec![reflection]];
    groups.into_iter().flatten().collect()
}

fn data() -> Vec<Row> {
    let (topic, subscription) = (|| TOPIC.to_owned(), || SUBSCRIPTION.to_owned());
    let acknowledge =
        v1::AcknowledgeRequest { topic: topic(), subscription: subscription(), ack_ids: vec![] };
    let extend =
        v1::ModifyDeadlineRequest { topic: topic(), subscription: subscription(), ..Default::default() };
    vec![
        row(IN_TOPIC, v1::LookupTopicRequest { topic: topic() }),
        row(PRODUCERS, v1::OpenProducerRequest { topic: topic(), name: "till".into(), ..Default::default() }),
        row(PRODUCERS, publish(TOPIC, 8)),
        row(PRODUCERS, publish_stream(TOPIC)),
        row(READERS, read(TOPIC)),
        row(IN_TOPIC, get_log(TOPIC)),
        row(IN_TOPIC, v1::AwaitRegionsRequest { topic: topic(), ..Default::default() }),
        row(IN_TOPIC, v1::GetCausalTokenRequest { topic: topic(), partition: None }),
        row(IN_TOPIC, v1::AwaitCausalTokenRequest { topic: topic(), ..Default::default() }),
        row(CONSUMERS, subscribe(consumer(&[TOPIC], SUBSCRIPTION))),
        row(CONSUMERS, v1::PullRequest { wait_ms_max: 1, ..pull(TOPIC, SUBSCRIPTION) }),
        row(CONSUMERS, acknowledge),
        row(CONSUMERS, extend),
    ]
}

fn subscriptions() -> Vec<Row> {
    let (topic, name) = (|| TOPIC.to_owned(), || SUBSCRIPTION.to_owned());
    let update = pb::UpdateSubscriptionRequest {
        topic: topic(),
        subscription: name(),
        settings: Some(shared()),
        ..Default::default()
    };
    let seek =
        pb::SeekSubscriptionRequest { topic: topic(), subscription: name(), partition: None, to: earliest() };
    let delete = pb::DeleteSubscriptionRequest { topic: topic(), subscription: name(), ..Default::default() };
    vec![
        row(CONSUMERS, create_subscription(TOPIC, "new")),
        row(CONSUMERS, pb::GetSubscriptionRequest { topic: topic(), subscription: name() }),
        row(IN_TOPIC, pb::ListSubscriptionsRequest { topic: topic(), ..Default::default() }),
        row(TOPIC_ADMINS, update),
        row(CONSUMERS, seek),
        row(
            CONSUMERS,
            pb::SkipMessagesRequest { topic: topic(), subscription: name(), partition: 0, messages: 1 },
        ),
        row(CONSUMERS, pb::ClearBacklogRequest { topic: topic(), subscription: name(), partition: None }),
        row(CONSUMERS, pb::TakeOverSubscriptionRequest { topic: topic(), subscription: name() }),
        row(CONSUMERS, delete),
    ]
}

fn access() -> Vec<Row> {
    vec![
        row(TENANT_ADMINS, create_token("acme/new")),
        row(CLUSTER_ADMINS, create_token("new")),
        row(EVERY_ROLE, pb::ListTokensRequest::default()),
        row(EVERY_ROLE, pb::RevokeTokenRequest { id: "0".repeat(16), request_id: String::new() }),
        row(TOPIC_ADMINS, add_grant("acme/new", Action::Produce, TOPIC)),
        row(TENANT_ADMINS, add_grant("acme/new", Action::Administer, "acme")),
        row(CLUSTER_ADMINS, add_grant("new", Action::Administer, "*")),
        row(TOPIC_ADMINS, remove_grant(FORMER, Action::Produce, TOPIC)),
        row(EVERY_ROLE, pb::ListGrantsRequest::default()),
        row(EVERY_ROLE, pb::GetCallerRequest {}),
        row(CLUSTER_ADMINS, set_quota("acme", "topics", Some(100))),
        row(CLUSTER_ADMINS, set_quota(TOPIC, "subscriptions", Some(100))),
        row(IN_TENANT, get_quotas("acme")),
        row(IN_TOPIC, get_quotas(TOPIC)),
    ]
}

fn geo(endpoint: String) -> Vec<Row> {
    let (topic, tenant, us) = (|| TOPIC.to_owned(), || "acme".to_owned(), || "us".to_owned());
    let link =
        pb::AddLinkRequest { region: us(), endpoints: vec![endpoint], paused: true, ..Default::default() };
    let regions = pb::SetNamespaceRegionsRequest {
        tenant: tenant(),
        namespace: "other".into(),
        regions: vec!["eu".into()],
        ..Default::default()
    };
    vec![
        row(CLUSTER_ADMINS, link),
        row(CLUSTER_ADMINS, pb::ListLinksRequest {}),
        row(CLUSTER_ADMINS, pb::UpdateLinkRequest { region: us(), ..Default::default() }),
        row(CLUSTER_ADMINS, pb::SetRegionLostRequest { region: us(), lost: false }),
        row(CLUSTER_ADMINS, pb::RemoveLinkRequest { region: us(), ..Default::default() }),
        row(CLUSTER_ADMINS, pb::SetRoutesRequest::default()),
        row(CLUSTER_ADMINS, pb::GetRoutesRequest {}),
        row(CLUSTER_ADMINS, regions),
        row(IN_TOPIC, pb::GetNamespaceRegionsRequest { tenant: tenant(), namespace: "prod".into() }),
        row(CLUSTER_ADMINS, pb::GetGeoStatusRequest::default()),
        row(EVERY_ROLE, pb::ListHomesRequest::default()),
        row(CLUSTER_ADMINS, pb::MoveHomeRequest { tenant: tenant(), to_region: us(), ..Default::default() }),
        row(CLUSTER_ADMINS, pb::PromoteHomeRequest { tenant: tenant(), ..Default::default() }),
        row(CLUSTER_ADMINS, pb::SettleOrphanedTopicRequest { topic: topic(), ..Default::default() }),
        row(CLUSTER_ADMINS, pb::CompareLogsRequest { topic: topic(), partition: 0, region: us() }),
        row(CLUSTER_ADMINS, pb::ScrubLogRequest { topic: topic(), node: 1, ..Default::default() }),
    ]
}

fn metadata() -> Vec<Row> {
    let (topic, tenant, prod) = (|| TOPIC.to_owned(), || "acme".to_owned(), || "prod".to_owned());
    let policy = pb::SetNamespacePolicyRequest {
        tenant: tenant(),
        namespace: prod(),
        backlog: pb::BacklogPolicy::Drop.into(),
        ..Default::default()
    };
    let empty =
        pb::DeleteNamespaceRequest { tenant: tenant(), namespace: "empty".into(), ..Default::default() };
    vec![
        row(CLUSTER_ADMINS, create_tenant("new")),
        row(CLUSTER_ADMINS, pb::DeleteTenantRequest { tenant: "empty".into(), ..Default::default() }),
        row(CLUSTER_ADMINS, pb::DeleteTenantRequest { tenant: tenant(), ..Default::default() }),
        row(EVERY_ROLE, pb::ListTenantsRequest::default()),
        row(NAMESPACE_ADMINS, create_namespace("acme", "new")),
        row(NAMESPACE_ADMINS, empty),
        row(IN_TENANT, pb::ListNamespacesRequest { tenant: tenant(), ..Default::default() }),
        row(NAMESPACE_ADMINS, policy),
        row(IN_TOPIC, pb::GetNamespacePolicyRequest { tenant: tenant(), namespace: prod() }),
        row(TOPIC_ADMINS, create_topic("acme/prod/new")),
        row(IN_TOPIC, pb::GetTopicRequest { topic: topic() }),
        row(EVERY_ROLE, pb::ListTopicsRequest { tenant: tenant(), ..Default::default() }),
        row(TOPIC_ADMINS, pb::UpdateTopicRequest { topic: topic(), ..Default::default() }),
        row(TOPIC_ADMINS, pb::AddPartitionsRequest { topic: topic(), total: 2, ..Default::default() }),
        row(TOPIC_ADMINS, pb::DeleteTopicRequest { topic: topic(), ..Default::default() }),
    ]
}

fn cluster() -> Vec<Row> {
    vec![
        row(EVERY_ROLE, pb::GetClusterRequest::default()),
        row(CLUSTER_ADMINS, pb::GetUpgradeStatusRequest {}),
        row(CLUSTER_ADMINS, pb::FinalizeUpgradeRequest {}),
        row(CLUSTER_ADMINS, pb::DrainNodeRequest { node: 2, undo: false }),
        row(CLUSTER_ADMINS, pb::DecommissionNodeRequest { node: 2, undo: false }),
    ]
}
