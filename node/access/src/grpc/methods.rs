//! The table of the methods that clients and operators may call, with the permissions that each needs.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use meridian_model::limits::RPC_BYTES_MAX;
use meridian_proto::{admin, v1};
use prost::{DecodeError, Message};

use super::operation::{
    self, Inspected, administer, anybody, cluster, cluster_with, consume, namespace, or_default, produce,
    resource, see, subscription, tenant, topic,
};

/// tonic's default limit on a request message, which every service but the publish service keeps.
const REQUEST_BYTES_MAX: usize = 4 * 1024 * 1024;
const PUBLISH_SERVICE: &str = "/meridian.v1.PublishService/";
const REFLECTION: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";

/// How a method responds, and whether interrupting it leaves its outcome unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A unary call without a lasting effect.
    Read,
    /// A unary call that changes something. In an admin service, it is audited.
    Write,
    /// A call with a stream of responses.
    Stream,
}

type Inspect = Box<dyn Fn(Bytes) -> Result<Inspected, DecodeError> + Send + Sync>;
type Table = BTreeMap<String, Method>;

/// One row of the table.
pub(super) struct Method {
    pub(super) path: String,
    pub(super) kind: Kind,
    /// Maps the encoded first message to its operation. `None`: any authenticated caller, and the body is not read.
    pub(super) inspect: Option<Inspect>,
}

impl Method {
    pub(super) fn is_admin(&self) -> bool {
        self.path.starts_with("/meridian.admin.")
    }

    /// Only the status of the cluster is served on stale state, because it is needed most when there is no quorum.
    pub(super) fn accepts_stale(&self) -> bool {
        self.path == "/meridian.admin.v1.AdminService/GetCluster"
    }

    /// The largest request message that the handler accepts.
    pub(super) fn bytes_max(&self) -> usize {
        if self.path.starts_with(PUBLISH_SERVICE) { RPC_BYTES_MAX } else { REQUEST_BYTES_MAX }
    }
}

/// Requests with only the fields that name their resource, so that the rest is not decoded twice.
mod partial {
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct PublishRequest {
        #[prost(string, tag = "1")]
        pub(super) topic: String,
    }
}

fn add<M: Message + Default + 'static>(
    table: &mut Table,
    path: String,
    kind: Kind,
    inspect: fn(M) -> Inspected,
) {
    let inspect: Inspect = Box::new(move |message: Bytes| M::decode(message).map(inspect));
    table.insert(path.clone(), Method { path, kind, inspect: Some(inspect) });
}

/// Adds the methods of a service. A method's name is that of its request type without `Request`, so that no method can
/// be decoded as another's request.
macro_rules! service {
    ($table:ident, $service:literal, $($kind:ident $module:ident::$request:ident => $inspect:expr,)+) => {
        $(
            let path = format!("/meridian.{}/{}", $service, stringify!($request).trim_end_matches("Request"));
            add::<$module::$request>($table, path, Kind::$kind, $inspect);
        )+
    };
}

fn add_messaging(table: &mut Table) {
    service! { table, "v1.MetadataService",
        Read v1::LookupTopicRequest => |r| see(topic(&r.topic)),
    }
    service! { table, "v1.PublishService",
        Write v1::OpenProducerRequest => operation::open_producer,
        Write partial::PublishRequest => |r| produce(topic(&r.topic)),
        Stream v1::PublishStreamRequest => operation::publish_stream,
    }
    service! { table, "v1.ReadService",
        Stream v1::ReadRequest => |r| consume(topic(&r.topic)),
        Read v1::GetLogRequest => |r| see(topic(&r.topic)),
    }
    service! { table, "v1.RegionsService",
        Read v1::AwaitRegionsRequest => |r| see(topic(&r.topic)),
        Read v1::GetCausalTokenRequest => |r| see(topic(&r.topic)),
        Read v1::AwaitCausalTokenRequest => |r| see(topic(&r.topic)),
    }
    service! { table, "v1.SubscribeService",
        Stream v1::SubscribeRequest => operation::subscribe,
        Read v1::PullRequest => |r| consume(subscription(&r.topic, &r.subscription)),
        Write v1::AcknowledgeRequest => |r| consume(subscription(&r.topic, &r.subscription)),
        Write v1::ModifyDeadlineRequest => |r| consume(subscription(&r.topic, &r.subscription)),
    }
}

fn add_metadata(table: &mut Table) {
    service! { table, "admin.v1.AdminService",
        Write admin::CreateTenantRequest => |r| cluster_with(&[("tenant", &r.tenant)]),
        Write admin::DeleteTenantRequest => |r| cluster_with(&[("tenant", &r.tenant)]),
        Read admin::ListTenantsRequest => anybody,
        Write admin::CreateNamespaceRequest => |r| administer(namespace(&r.tenant, &r.namespace)),
        Write admin::DeleteNamespaceRequest => |r| administer(namespace(&r.tenant, &r.namespace)),
        Read admin::ListNamespacesRequest => |r| see(tenant(&r.tenant)),
        Write admin::SetNamespacePolicyRequest => |r| administer(namespace(&r.tenant, or_default(&r.namespace))),
        Read admin::GetNamespacePolicyRequest => |r| see(namespace(&r.tenant, or_default(&r.namespace))),
        Write admin::CreateTopicRequest => |r| administer(topic(&r.topic)),
        Read admin::GetTopicRequest => |r| see(topic(&r.topic)),
        Read admin::ListTopicsRequest => anybody,
        Write admin::UpdateTopicRequest => |r| administer(topic(&r.topic)),
        Write admin::AddPartitionsRequest => |r| administer(topic(&r.topic)),
        Write admin::DeleteTopicRequest => |r| administer(topic(&r.topic)),
        Write admin::DrainNodeRequest => |r| cluster_with(&[("node", &r.node), ("undo", &r.undo)]),
        Write admin::DecommissionNodeRequest => |r| cluster_with(&[("node", &r.node), ("undo", &r.undo)]),
        Read admin::GetClusterRequest => anybody,
        Read admin::GetUpgradeStatusRequest => cluster,
        Write admin::FinalizeUpgradeRequest => cluster,
    }
    service! { table, "admin.v1.SubscriptionService",
        Write admin::CreateSubscriptionRequest => operation::create_subscription,
        Read admin::GetSubscriptionRequest => |r| consume(subscription(&r.topic, &r.subscription)),
        Read admin::ListSubscriptionsRequest => |r| see(topic(&r.topic)),
        Write admin::UpdateSubscriptionRequest => operation::update_subscription,
        Write admin::DeleteSubscriptionRequest => |r| consume(subscription(&r.topic, &r.subscription)),
        Write admin::SeekSubscriptionRequest => |r| consume(subscription(&r.topic, &r.subscription)),
        Write admin::SkipMessagesRequest => |r| consume(subscription(&r.topic, &r.subscription)),
        Write admin::ClearBacklogRequest => |r| consume(subscription(&r.topic, &r.subscription)),
        Write admin::TakeOverSubscriptionRequest => |r| consume(subscription(&r.topic, &r.subscription)),
    }
}

fn add_tenancy(table: &mut Table) {
    service! { table, "admin.v1.AccessService",
        Write admin::CreateTokenRequest => operation::create_token,
        Read admin::ListTokensRequest => anybody,
        Write admin::RevokeTokenRequest => operation::revoke_token,
        Write admin::AddGrantRequest => |r| operation::grant(r.grant),
        Write admin::RemoveGrantRequest => |r| operation::grant(r.grant),
        Read admin::ListGrantsRequest => anybody,
        Read admin::GetCallerRequest => anybody,
    }
    service! { table, "admin.v1.QuotaService",
        Write admin::SetQuotasRequest => operation::set_quotas,
        Read admin::GetQuotasRequest => |r| see(resource(&r.resource)),
    }
}

fn add_geo(table: &mut Table) {
    service! { table, "admin.v1.GeoAdminService",
        Write admin::AddLinkRequest => |r| cluster_with(&[("region", &r.region)]),
        Read admin::ListLinksRequest => cluster,
        Write admin::UpdateLinkRequest => |r| cluster_with(&[("region", &r.region)]),
        Write admin::RemoveLinkRequest => |r| cluster_with(&[("region", &r.region)]),
        Write admin::SetRegionLostRequest => |r| cluster_with(&[("region", &r.region), ("lost", &r.lost)]),
        Write admin::SetRoutesRequest => |r| cluster_with(&[("epoch", &r.epoch)]),
        Read admin::GetRoutesRequest => cluster,
        Write admin::SetNamespaceRegionsRequest =>
            |r| cluster_with(&[("tenant", &r.tenant), ("namespace", &r.namespace)]),
        Read admin::GetNamespaceRegionsRequest => |r| see(namespace(&r.tenant, or_default(&r.namespace))),
        Read admin::GetGeoStatusRequest => cluster,
        Read admin::ListHomesRequest => anybody,
        Write admin::MoveHomeRequest => |r| cluster_with(&[("tenant", &r.tenant), ("region", &r.to_region)]),
        Write admin::PromoteHomeRequest => |r| cluster_with(&[("tenant", &r.tenant)]),
        Write admin::SettleOrphanedTopicRequest => |r| cluster_with(&[("topic", &r.topic), ("adopt", &r.adopt)]),
        Read admin::CompareLogsRequest => cluster,
        Read admin::ScrubLogRequest => cluster,
    }
}

static METHODS: LazyLock<Table> = LazyLock::new(|| {
    let reflection = Method { path: REFLECTION.into(), kind: Kind::Stream, inspect: None };
    let mut table = Table::from([(REFLECTION.to_owned(), reflection)]);
    add_messaging(&mut table);
    add_metadata(&mut table);
    add_tenancy(&mut table);
    add_geo(&mut table);
    table
});

/// The method with this path, or `None` if nobody may call it.
pub(super) fn find(path: &str) -> Option<&'static Method> {
    METHODS.get(path)
}

#[cfg(test)]
mod tests;
