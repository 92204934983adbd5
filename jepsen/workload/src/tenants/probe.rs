//! A tenant that asks about another tenant's existing and missing resources, and for every list and status.

use std::time::Duration;

use anyhow::Result;
use futures::future::LocalBoxFuture;
use meridian_history::{Canaries, Done, Probe};
use meridian_proto::admin::access_service_client::AccessServiceClient as Access;
use meridian_proto::admin::admin_service_client::AdminServiceClient as Admin;
use meridian_proto::admin::geo_admin_service_client::GeoAdminServiceClient as Geo;
use meridian_proto::admin::quota_service_client::QuotaServiceClient as Quotas;
use meridian_proto::admin::subscription_service_client::SubscriptionServiceClient as Subscriptions;
use meridian_proto::v1::metadata_service_client::MetadataServiceClient as Metadata;
use meridian_proto::v1::publish_service_client::PublishServiceClient as Publish;
use meridian_proto::v1::read_service_client::ReadServiceClient as Read;
use meridian_proto::v1::subscribe_service_client::SubscribeServiceClient as Subscribe;
use meridian_proto::v1::{ErrorReason, Failure};
use meridian_proto::{admin, v1};
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

use super::{Account, PATIENCE, Tenants};
use crate::region::Region;

/// The hidden tenant, with its namespace, topic and subscription.
const EXISTING: [&str; 4] = ["canary-tenant", "canary-namespace", "canary-topic", "canary-subscription"];
const MISSING: [&str; 4] = ["absent-tenant", "absent-namespace", "absent-topic", "absent-subscription"];
const PRINCIPAL: &str = "canary-principal";
const MISSING_TOKEN_ID: &str = "0123456789abcdef";
const PAUSE: Duration = Duration::from_millis(20);

/// What the request of a method names.
#[derive(Clone, Copy)]
enum Subject {
    Nothing,
    /// A resource with this many names: 1 for a tenant, up to 4 for a subscription.
    Resource(usize),
    TokenId,
}

/// Makes one call with these names, and returns its response as text.
type Call = fn(Channel, &Account, &[String]) -> LocalBoxFuture<'static, Result<String, Status>>;

struct Method {
    name: &'static str,
    subject: Subject,
    call: Call,
}

/// Describes a method by the fields of its request and, if not all of it, the part of its response that is recorded.
macro_rules! method {
    ($subject:expr, $client:ident::$rpc:ident, $request:ty, |$names:pat_param| { $($field:ident: $value:expr),* }) => {
        method!($subject, $client::$rpc, $request, |$names| { $($field: $value),* }, |response| response)
    };
    (
        $subject:expr, $client:ident::$rpc:ident, $request:ty,
        |$names:pat_param| { $($field:ident: $value:expr),* }, |$response:ident| $shown:expr
    ) => {
        Method {
            name: stringify!($rpc),
            subject: $subject,
            call: |channel, account, $names| {
                let fill = |_request: &mut $request| { $(_request.$field = $value;)* };
                let request = account.sign(filled(fill));
                Box::pin(async move {
                    let $response = $client::new(channel).$rpc(request).await?.into_inner();
                    Ok::<String, Status>(format!("{:?}", $shown))
                })
            },
        }
    };
}

fn filled<T: Default>(fill: impl FnOnce(&mut T)) -> T {
    let mut request = T::default();
    fill(&mut request);
    request
}

/// The calls that any tenant may make. The prober has no topics, so their responses never change.
fn lists() -> Vec<Method> {
    use Subject::Nothing;
    vec![
        method!(Nothing, Admin::list_tenants, admin::ListTenantsRequest, |_| {}, |r| r.tenants),
        method!(Nothing, Admin::list_topics, admin::ListTopicsRequest, |_| {}, |r| r.topics),
        method!(Nothing, Access::list_tokens, admin::ListTokensRequest, |_| {}),
        method!(Nothing, Access::list_grants, admin::ListGrantsRequest, |_| {}),
        method!(Nothing, Access::get_caller, admin::GetCallerRequest, |_| {}),
        method!(Nothing, Geo::list_homes, admin::ListHomesRequest, |_| {}, |r| r.homes),
        method!(Nothing, Admin::get_cluster, admin::GetClusterRequest, |_| { groups: true }, |r| (
            &r.groups,
            r.nodes.iter().map(|node| node.copies + node.leads + node.moving).sum::<u64>()
        )),
    ]
}

/// The calls that name a token, a tenant or a namespace.
fn of_tenants() -> Vec<Method> {
    let (tenant, namespace) = (Subject::Resource(1), Subject::Resource(2));
    vec![
        method!(Subject::TokenId, Access::revoke_token, admin::RevokeTokenRequest, |n| { id: n[0].clone() }),
        method!(tenant, Admin::create_tenant, admin::CreateTenantRequest, |n| { tenant: n[0].clone() }),
        method!(tenant, Admin::list_namespaces, admin::ListNamespacesRequest, |n| { tenant: n[0].clone() }),
        method!(tenant, Admin::list_topics, admin::ListTopicsRequest, |n| { tenant: n[0].clone() }, |r| r.topics),
        method!(tenant, Access::list_tokens, admin::ListTokensRequest, |n| { tenant: n[0].clone() }),
        method!(tenant, Access::list_grants, admin::ListGrantsRequest, |n| { resource: n[0].clone() }),
        method!(tenant, Access::create_token, admin::CreateTokenRequest, |n| { principal: format!("{}/new", n[0]) }),
        method!(tenant, Quotas::get_quotas, admin::GetQuotasRequest, |n| { resource: n[0].clone() }),
        method!(namespace, Admin::create_namespace, admin::CreateNamespaceRequest, |n| {
            tenant: n[0].clone(), namespace: n[1].clone()
        }),
        method!(namespace, Admin::get_namespace_policy, admin::GetNamespacePolicyRequest, |n| {
            tenant: n[0].clone(), namespace: n[1].clone()
        }),
        method!(namespace, Admin::list_topics, admin::ListTopicsRequest, |n| {
            tenant: n[0].clone(), namespace: n[1].clone()
        }, |r| r.topics),
    ]
}

/// The calls that name a topic or a subscription.
fn of_topics() -> Vec<Method> {
    let (topic, subscription) = (Subject::Resource(3), Subject::Resource(4));
    vec![
        method!(topic, Admin::get_topic, admin::GetTopicRequest, |n| { topic: n.join("/") }),
        method!(topic, Metadata::lookup_topic, v1::LookupTopicRequest, |n| { topic: n.join("/") }),
        method!(topic, Read::get_log, v1::GetLogRequest, |n| { topic: n.join("/") }),
        method!(topic, Read::read, v1::ReadRequest, |n| { topic: n.join("/") }),
        method!(topic, Publish::open_producer, v1::OpenProducerRequest, |n| { topic: n.join("/") }),
        method!(topic, Publish::publish, v1::PublishRequest, |n| { topic: n.join("/") }),
        method!(topic, Quotas::get_quotas, admin::GetQuotasRequest, |n| { resource: n.join("/") }),
        method!(topic, Subscriptions::list_subscriptions, admin::ListSubscriptionsRequest, |n| { topic: n.join("/") }),
        method!(topic, Admin::create_topic, admin::CreateTopicRequest, |n| { topic: n.join("/") }),
        method!(topic, Admin::delete_topic, admin::DeleteTopicRequest, |n| { topic: n.join("/") }),
        method!(subscription, Subscriptions::get_subscription, admin::GetSubscriptionRequest, |n| {
            topic: n[..3].join("/"), subscription: n[3].clone()
        }),
        method!(subscription, Subscribe::pull, v1::PullRequest, |n| {
            topic: n[..3].join("/"), subscription: n[3].clone()
        }),
    ]
}

/// The names to ask about, and whether they exist: the existing resource, then one that is missing at each level.
fn variants(subject: Subject, token_id: &str) -> Vec<(Vec<String>, bool)> {
    match subject {
        Subject::Nothing => vec![(Vec::new(), true)],
        Subject::TokenId => {
            vec![(vec![token_id.to_owned()], true), (vec![MISSING_TOKEN_ID.to_owned()], false)]
        }
        Subject::Resource(depth) => {
            let names = |missing: Option<usize>| -> Vec<String> {
                let name =
                    |level: usize| if missing == Some(level) { MISSING[level] } else { EXISTING[level] };
                (0..depth).map(name).map(str::to_owned).collect()
            };
            let missing = (0..depth).map(|level| (names(Some(level)), false));
            std::iter::once((names(None), true)).chain(missing).collect()
        }
    }
}

/// The probing tenant's account, and the id of the hidden tenant's token.
pub(super) struct Prober {
    account: Account,
    token_id: String,
}

impl<R: Region> Tenants<R> {
    /// Creates the prober, records its lists while it is the only tenant, and then creates the canaries.
    pub(super) async fn prepare_probes(&self, region: &R) -> Result<Prober> {
        let account = self.create_account("prober", "admin").await?;
        for method in lists() {
            self.probe_once(region, &account, &method, Vec::new(), false).await;
        }
        let [tenant, namespace, topic, subscription] = EXISTING;
        let token_id = self.create_account(tenant, PRINCIPAL).await?.created.token.id;
        let names =
            EXISTING.into_iter().chain([PRINCIPAL]).map(str::to_owned).chain([token_id.clone()]).collect();
        let pending = self.invoke(Canaries { tenant: tenant.into(), names, created: None });
        let topic = format!("{tenant}/{namespace}/{topic}");
        self.create_topic(&topic, 1).await?;
        self.create_subscription(&topic, subscription).await?;
        pending.ok(Done {});
        Ok(Prober { account, token_id })
    }

    /// Goes through all the calls forever.
    pub(super) async fn probe(&self, region: &R, prober: &Prober) {
        let methods: Vec<Method> = [lists(), of_topics(), of_tenants()].into_iter().flatten().collect();
        for method in methods.iter().cycle() {
            for (names, exists) in variants(method.subject, &prober.token_id) {
                self.probe_once(region, &prober.account, method, names, exists).await;
                sleep(PAUSE).await;
            }
        }
    }

    async fn probe_once(
        &self,
        region: &R,
        account: &Account,
        method: &Method,
        names: Vec<String>,
        exists: bool,
    ) {
        let node = region.any_node(&mut self.chance.borrow_mut());
        let Ok(channel) = region.channel(node) else { return };
        let call = (method.call)(channel, account, &names);
        let (tenant, method) = (account.tenant.to_owned(), method.name.to_owned());
        let pending = self.invoke(Probe { tenant, method, names, exists, response: None });
        match timeout(PATIENCE, call).await {
            Ok(Ok(response)) => pending.ok(response),
            Ok(Err(status)) => {
                let failure = Failure::from_status(&status);
                let response = format!("{:?}: {failure:?}", status.code());
                // A broken connection can surface as an internal error.
                match failure.retryable || failure.reason() == ErrorReason::Internal {
                    true => pending.partial(response, "a retry may get another response"),
                    false => pending.ok(response),
                }
            }
            Err(_) => {
                region.forget(node);
                pending.info("no response in time");
            }
        }
    }
}
