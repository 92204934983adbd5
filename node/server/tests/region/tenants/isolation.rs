//! Lists, status and errors show a caller nothing of other tenants (TEN-3), and only its own part of its tenant.

use std::fmt::Debug;

use meridian_proto::admin::{self as pb, Action};
use meridian_proto::v1;
use prost::Message;

use super::connection::{Connection, path_of};
use super::requests::{
    add_grant, consumer, create_namespace, create_subscription, create_tenant, create_token, create_topic,
    dead_letters_to, get_log, get_quotas, publish, publish_stream, pull, read, remove_grant, set_quota,
    subscribe,
};
use super::secured::Secured;
use crate::wait::until;

const OWN: &str = "acme/prod/orders";
/// Its tenant sorts after the caller's, so a page token would reveal it.
const FOREIGN: &str = "umbrella/prod/secrets";

/// Everything that a caller has been told.
struct Transcript<'a> {
    caller: &'a Connection,
    lines: Vec<String>,
}

impl Transcript<'_> {
    /// Records the outcome of a call. `part` leaves out the cluster-wide counters of a response.
    async fn record<R: Message + Default + 'static, Q: Message + Clone + 'static, T: Debug>(
        &mut self,
        request: Q,
        part: impl FnOnce(R) -> T,
    ) {
        let outcome = self.caller.call::<R, Q>(request).await.map(part).map_err(|mut failure| {
            failure.metadata.remove("control_index");
            failure
        });
        self.lines.push(format!("{}: {outcome:?}", path_of::<Q>()));
    }

    /// Records only whether a call succeeds, and its error.
    async fn record_outcome<Q: Message + Clone + 'static>(&mut self, request: Q) {
        self.record(request, |(): ()| "accepted").await;
    }

    async fn lists(&mut self) {
        let request = pb::ListTenantsRequest { page_size: 1, ..Default::default() };
        self.record(request, |page: pb::ListTenantsResponse| (page.tenants, page.next_page_token)).await;
        for name in ["", "acme", "umbrella"] {
            let tenant = || name.to_owned();
            let request = pb::ListNamespacesRequest { tenant: tenant(), page_size: 1, ..Default::default() };
            self.record(request, |page: pb::ListNamespacesResponse| (page.namespaces, page.next_page_token))
                .await;
            let request = pb::ListTopicsRequest { tenant: tenant(), page_size: 1, ..Default::default() };
            self.record(request, |page: pb::ListTopicsResponse| (page.topics.len(), page.next_page_token))
                .await;
            let request = pb::ListTokensRequest { tenant: tenant(), page_size: 2, ..Default::default() };
            self.record(request, |page: pb::ListTokensResponse| page).await;
            let request = pb::ListGrantsRequest { resource: tenant(), page_size: 2, ..Default::default() };
            self.record(request, |page: pb::ListGrantsResponse| page).await;
        }
        self.record(pb::ListHomesRequest::default(), |page: pb::ListHomesResponse| page.homes).await;
        self.record(pb::GetCallerRequest {}, |caller: pb::GetCallerResponse| caller).await;
        let request = pb::GetClusterRequest { groups: true, ..Default::default() };
        self.record(request, |cluster: pb::GetClusterResponse| {
            let leads: u64 = cluster.nodes.iter().map(|node| node.leads).sum();
            assert!(leads <= 1, "{cluster:?}");
            let nodes: Vec<_> = cluster.nodes.iter().map(|node| (node.copies, node.moving)).collect();
            (nodes, cluster.groups.into_iter().map(|group| group.topic).collect::<Vec<_>>())
        })
        .await;
        for resource in ["*", "acme"] {
            self.record(get_quotas(resource), |response: pb::GetQuotasResponse| {
                let counts = ["topics", "partitions", "subscriptions"];
                response
                    .quotas
                    .into_iter()
                    .filter(|status| counts.contains(&status.quota.as_str()))
                    .collect::<Vec<_>>()
            })
            .await;
        }
    }

    async fn errors(&mut self) {
        let topic = || FOREIGN.to_owned();
        self.record_outcome(create_tenant("umbrella")).await;
        self.record_outcome(create_namespace("umbrella", "prod")).await;
        self.record_outcome(create_topic(FOREIGN)).await;
        self.record_outcome(pb::GetTopicRequest { topic: topic() }).await;
        self.record_outcome(v1::LookupTopicRequest { topic: topic() }).await;
        self.record_outcome(pb::ListSubscriptionsRequest { topic: topic(), ..Default::default() }).await;
        self.record_outcome(publish(FOREIGN, 8)).await;
        self.record_outcome(publish_stream(FOREIGN)).await;
        self.record_outcome(read(FOREIGN)).await;
        self.record_outcome(get_log(FOREIGN)).await;
        self.record_outcome(pull(FOREIGN, "spies")).await;
        self.record_outcome(subscribe(consumer(&["umbrella/prod/*"], "spies"))).await;
        self.record_outcome(get_quotas("umbrella")).await;
        self.record_outcome(create_token("umbrella/admin")).await;
        self.record_outcome(remove_grant("umbrella/admin", Action::Administer, "umbrella")).await;
        let settings = Some(dead_letters_to(FOREIGN));
        self.record_outcome(pb::CreateSubscriptionRequest { settings, ..create_subscription(OWN, "new") })
            .await;
        self.record_outcome(add_grant("umbrella/admin", Action::Consume, OWN)).await;
        self.record_outcome(remove_grant("umbrella/admin", Action::Consume, OWN)).await;
    }
}

async fn transcript(caller: &Connection) -> Vec<String> {
    let mut transcript = Transcript { caller, lines: Vec::new() };
    Box::pin(transcript.lists()).await;
    Box::pin(transcript.errors()).await;
    transcript.lines
}

/// Gives a tenant a home, by naming the regions of one of its namespaces.
async fn share(root: &Connection, tenant: &str) {
    let (tenant, namespace, regions) = (tenant.into(), "prod".into(), vec!["eu".into(), "us".into()]);
    root.run(pb::SetNamespaceRegionsRequest { tenant, namespace, regions, ..Default::default() }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_are_the_same_with_and_without_another_tenant() {
    let cluster = Secured::start().await;
    let root = &cluster.root;
    root.tenant("acme", &["orders"]).await;
    until("the cluster is a region", async || {
        let links: pb::ListLinksResponse = root.get(pb::ListLinksRequest {}).await;
        (!links.region.is_empty()).then_some(())
    })
    .await;
    let endpoints = vec![cluster.region.geo_address(2)];
    root.run(pb::AddLinkRequest { region: "us".into(), endpoints, paused: true, ..Default::default() }).await;
    share(root, "acme").await;
    let admin = root.user("acme/admin", &[(Action::Administer, "acme")]).await;
    let producer = root.user("acme/app", &[(Action::Produce, OWN)]).await;
    let alone = [transcript(&admin).await, transcript(&producer).await];

    root.tenant("umbrella", &["secrets"]).await;
    root.run(create_subscription(FOREIGN, "spies")).await;
    root.run(set_quota("umbrella", "topics", Some(7))).await;
    root.user("umbrella/admin", &[(Action::Administer, "umbrella")]).await.run(publish(FOREIGN, 8)).await;
    root.token("operator", &[(Action::Administer, "*")]).await;
    share(root, "umbrella").await;
    let homes: pb::ListHomesResponse = root.get(pb::ListHomesRequest::default()).await;
    assert_eq!(homes.homes.len(), 2, "{homes:?}");

    let together = [transcript(&admin).await, transcript(&producer).await];
    for (together, alone) in together.iter().flatten().zip(alone.iter().flatten()) {
        // A home's version counts the tenant's own changes, which include the grant that a transcript adds and removes.
        match alone.contains("/ListHomes") {
            true => assert!(together.contains("acme") && !together.contains("umbrella"), "{together}"),
            false => assert_eq!(together, alone),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn grant_on_a_subscription_shows_only_the_resources_that_contain_it() {
    let cluster = Secured::start().await;
    let root = &cluster.root;
    root.tenant("acme", &["orders", "payroll"]).await;
    root.run(create_namespace("acme", "test")).await;
    for subscription in ["billing", "shipping"] {
        root.run(create_subscription(OWN, subscription)).await;
    }
    root.run(set_quota("acme", "subscriptions", Some(9))).await;
    let worker = root.user("acme/worker", &[(Action::Consume, "acme/prod/orders/billing")]).await;

    let tenants: pb::ListTenantsResponse = worker.get(pb::ListTenantsRequest::default()).await;
    assert_eq!(tenants.tenants, ["acme"]);
    let namespaces: pb::ListNamespacesResponse =
        worker.get(pb::ListNamespacesRequest { tenant: "acme".into(), ..Default::default() }).await;
    assert_eq!(namespaces.namespaces, ["prod"]);
    let request = pb::ListTopicsRequest { tenant: "acme".into(), page_size: 1, ..Default::default() };
    let topics: pb::ListTopicsResponse = worker.get(request).await;
    assert!(topics.topics[0].topic.ends_with("/orders") && topics.next_page_token.is_empty(), "{topics:?}");
    let request = pb::ListSubscriptionsRequest { topic: OWN.into(), page_size: 1, ..Default::default() };
    let page: pb::ListSubscriptionsResponse = worker.get(request).await;
    assert_eq!((page.subscriptions[0].subscription.as_str(), page.next_page_token.as_str()), ("billing", ""));
    let status: pb::GetClusterResponse =
        worker.get(pb::GetClusterRequest { groups: true, ..Default::default() }).await;
    assert_eq!(status.groups.iter().map(|group| &group.topic).collect::<Vec<_>>(), [&topics.topics[0].topic]);
    assert_eq!(status.nodes.iter().map(|node| node.copies).collect::<Vec<_>>(), [1, 1, 1]);

    let reader = root.user("acme/reader", &[(Action::Consume, OWN)]).await;
    let member = root.user("acme/member", &[(Action::Produce, "acme")]).await;
    for (caller, of_topic, of_tenant) in
        [(&worker, None, None), (&reader, Some(2), None), (&member, Some(2), Some(2))]
    {
        assert_eq!(caller.quota(OWN, OWN, "subscriptions").await.usage, of_topic);
        for resource in [OWN, "acme"] {
            let status = caller.quota(resource, "acme", "subscriptions").await;
            assert_eq!((status.limit, status.usage), (Some(9), of_tenant));
        }
    }
}
