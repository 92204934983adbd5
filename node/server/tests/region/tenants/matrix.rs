//! Calls every method that a node serves, on every listener, with every kind of identity.

use std::collections::BTreeSet;
use std::path::Path;

use futures::StreamExt;
use meridian_proto::admin::{self as pb, Action};
use meridian_proto::v1::{ErrorReason, Failure};
use meridian_sdk::Connector;
use tonic::Code;

use super::audit::AUDIT_TOPIC;
use super::connection::{Connection, methods_in};
use super::matrix_rows::{
    EVERY_ROLE, FOR_NODES, FOR_REGIONS, FORMER, OPEN, Role, Row, SUBSCRIPTION, TOPIC, rows,
};
use super::requests::{add_grant, create_namespace, create_subscription, create_tenant, get_quotas, publish};
use super::secured::{SPLIT_NODE, Secured, admin_address};
use crate::wait::until;

/// The first name of each certificate has a grant on the cluster, which the second must make worthless.
const NODE: &[&str] = &["broker.example", "node-2.region.meridian"];
const OTHER_REGION: &[&str] = &["broker.example", "node-1.elsewhere.meridian"];
/// A client's certificate, for the listeners that take no token.
const CLIENT: &[&str] = &["broker.example"];

/// The number of denied calls in flight. Each waits for its node to confirm the control state.
const CONCURRENCY: usize = 48;

/// The paths of the methods that the `.proto` files in and below a directory declare.
fn declared(directory: &Path) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    for entry in std::fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            paths.extend(declared(&path));
            continue;
        }
        let text = std::fs::read_to_string(path).expect("text");
        let (mut package, mut service) = ("", "");
        for line in text.lines() {
            let mut words = line.split([' ', '\t', '(', '{', ';']).filter(|word| !word.is_empty());
            match (words.next(), words.next()) {
                (Some("package"), Some(name)) => package = name,
                (Some("service"), Some(name)) => service = name,
                (Some("rpc"), Some(method)) => drop(paths.insert(format!("/{package}.{service}/{method}"))),
                _ => {}
            }
        }
    }
    paths
}

fn set_of(paths: &[&str]) -> BTreeSet<String> {
    paths.iter().map(ToString::to_string).collect()
}

#[test]
fn matrix_has_a_row_for_every_method() {
    let descriptors = [
        meridian_proto::DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
    ];
    let public: BTreeSet<String> =
        descriptors.into_iter().flat_map(|set| methods_in(set).into_keys()).collect();
    let listed: Vec<&str> = rows(String::new()).iter().map(|row| row.path).chain(OPEN).collect();
    let differing: Vec<String> = public.symmetric_difference(&set_of(&listed)).cloned().collect();
    assert_eq!(differing, Vec::<String>::new(), "methods without a row, or rows without a method");
    let all = declared(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../proto/meridian"));
    let internal: BTreeSet<String> = all.difference(&public).cloned().collect();
    assert_eq!(internal, set_of(&[FOR_NODES, FOR_REGIONS].concat()));
}

/// A region with the resources that the rows name, and a token for each role.
struct Matrix {
    cluster: Secured,
    secrets: Vec<(Role, String)>,
    rows: Vec<Row>,
}

/// A caller on one listener. Without a role, it must be treated as having no identity.
struct Identity {
    name: String,
    role: Option<Role>,
    connection: Connection,
}

impl Matrix {
    async fn start() -> Self {
        let cluster = Secured::start_with(true).await;
        let root = &cluster.root;
        root.tenant("acme", &["orders"]).await;
        root.tenant("umbrella", &[]).await;
        root.run(create_tenant("empty")).await;
        for namespace in ["other", "empty"] {
            root.run(create_namespace("acme", namespace)).await;
        }
        root.run(create_subscription(TOPIC, SUBSCRIPTION)).await;
        root.run(publish(TOPIC, 8)).await;
        root.run(add_grant(FORMER, Action::Produce, TOPIC)).await;
        for name in [NODE[0], NODE[1], OTHER_REGION[1]] {
            root.run(add_grant(&format!("cert:{name}"), Action::Administer, "*")).await;
        }
        let mut secrets = Vec::new();
        for role in EVERY_ROLE {
            let (principal, action, resources) = role.grants();
            let grants: Vec<(Action, &str)> = resources.iter().map(|resource| (action, *resource)).collect();
            secrets.push((*role, root.token(principal, &grants).await.secret));
        }
        let rows = rows(cluster.region.geo_address(2));
        Self { cluster, secrets, rows }
    }

    async fn identities(&self, address: String) -> Vec<Identity> {
        let mut identities = Vec::new();
        for (name, certificate) in
            [("no identity", &[][..]), ("a node", NODE), ("another region", OTHER_REGION)]
        {
            let connection = self.cluster.connect(address.clone(), certificate).await;
            identities.push(Identity { name: name.into(), role: None, connection });
        }
        let plain = identities[0].connection.clone();
        identities.extend(self.secrets.iter().map(|(role, secret)| Identity {
            name: format!("{role:?}"),
            role: Some(*role),
            connection: plain.with_token(secret),
        }));
        identities
    }

    /// The identities on the listener that serves a row: the shared one of node 1, or one of [`SPLIT_NODE`]'s two.
    async fn listeners(&self) -> [Vec<Identity>; 3] {
        let region = &self.cluster.region;
        [
            self.identities(region.address(1)).await,
            self.identities(region.address(SPLIT_NODE)).await,
            self.identities(admin_address(region)).await,
        ]
    }

    /// Everything that the rows would change, as the cluster's administrator sees it.
    async fn state(&self) -> Vec<String> {
        let (root, acme, topic) = (&self.cluster.root, || "acme".to_owned(), || TOPIC.to_owned());
        let tenants: pb::ListTenantsResponse = root.get(pb::ListTenantsRequest::default()).await;
        let namespaces: pb::ListNamespacesResponse =
            root.get(pb::ListNamespacesRequest { tenant: acme(), ..Default::default() }).await;
        let policy: pb::GetNamespacePolicyResponse =
            root.get(pb::GetNamespacePolicyRequest { tenant: acme(), namespace: "prod".into() }).await;
        let regions: pb::GetNamespaceRegionsResponse =
            root.get(pb::GetNamespaceRegionsRequest { tenant: acme(), namespace: "other".into() }).await;
        let topics: pb::ListTopicsResponse =
            root.get(pb::ListTopicsRequest { tenant: acme(), ..Default::default() }).await;
        let topics: Vec<_> = topics.topics.iter().map(|topic| (&topic.topic, &topic.etag)).collect();
        let subscriptions: pb::ListSubscriptionsResponse =
            root.get(pb::ListSubscriptionsRequest { topic: topic(), ..Default::default() }).await;
        let cursor = until("the subscription has a status", async || {
            let request = pb::GetSubscriptionRequest { topic: topic(), subscription: SUBSCRIPTION.into() };
            let response: pb::GetSubscriptionResponse = root.get(request).await;
            response.partitions[0].standing.as_ref().map(|status| (status.floor, status.seek_epoch))
        });
        let cursor = Box::pin(cursor).await;
        let tokens: pb::ListTokensResponse = root.get(pb::ListTokensRequest::default()).await;
        let grants: pb::ListGrantsResponse = root.get(pb::ListGrantsRequest::default()).await;
        let quotas: pb::GetQuotasResponse = root.get(get_quotas(TOPIC)).await;
        let limits: Vec<_> = quotas.quotas.iter().map(|status| (&status.quota, status.limit)).collect();
        let links: pb::ListLinksResponse = root.get(pb::ListLinksRequest {}).await;
        let cluster: pb::GetClusterResponse = root.get(pb::GetClusterRequest::default()).await;
        let nodes: Vec<_> = cluster.nodes.iter().map(pb::NodeStatus::duty).collect();
        let stored = root.stored(TOPIC).await;
        vec![
            format!("{:?}", (tenants.tenants, namespaces.namespaces, policy.policy, regions.regions)),
            format!("{:?}", (topics, subscriptions.subscriptions, cursor, stored)),
            format!("{:?}", (tokens.tokens, grants.grants, limits)),
            format!("{:?}", (links.links, nodes)),
        ]
    }
}

fn is_allowed(row: &Row, identity: &Identity) -> bool {
    identity.role.is_some_and(|role| row.allowed.contains(&role))
}

/// What is wrong with the response to a call that must be denied, if anything.
async fn wrong_denial(row: &Row, identity: &Identity) -> Option<String> {
    let expected =
        if identity.role.is_some() { ErrorReason::PermissionDenied } else { ErrorReason::Unauthenticated };
    let outcome = (row.call)(identity.connection.clone()).await;
    let reason = outcome.as_ref().err().and_then(Failure::told_by).map(|failure| failure.reason());
    (reason != Some(expected))
        .then(|| format!("{} as {}: {outcome:?} instead of {expected:?}", row.path, identity.name))
}

/// What is wrong with the response to a call that must reach its handler, which may still refuse it.
async fn wrong_admission(row: &Row, identity: &Identity) -> Option<String> {
    let status = (row.call)(identity.connection.clone()).await.err()?;
    matches!(
        status.code(),
        Code::Unauthenticated | Code::PermissionDenied | Code::Unimplemented | Code::Internal
    )
    .then(|| format!("{} as {}: {status:?}", row.path, identity.name))
}

#[tokio::test(flavor = "multi_thread")]
async fn public_methods_admit_exactly_the_callers_with_the_permission() {
    let matrix = Box::pin(Matrix::start()).await;
    let root = &matrix.cluster.root;
    until("the audit topic exists", async || {
        root.call::<(), _>(pb::GetTopicRequest { topic: AUDIT_TOPIC.into() }).await.ok()
    })
    .await;
    let [shared, clients, operators] = Box::pin(matrix.listeners()).await;
    let before = Box::pin(matrix.state()).await;

    let mut denied = Vec::new();
    for row in &matrix.rows {
        let split = if row.path.starts_with("/meridian.admin.") { &operators } else { &clients };
        let identities = shared.iter().chain(split).filter(|identity| !is_allowed(row, identity));
        denied.extend(identities.map(|identity| wrong_denial(row, identity)));
    }
    let outcomes: Vec<Option<String>> =
        futures::stream::iter(denied).buffer_unordered(CONCURRENCY).collect().await;
    assert_eq!(outcomes.into_iter().flatten().collect::<Vec<_>>(), Vec::<String>::new());
    assert_eq!(Box::pin(matrix.state()).await, before, "a denied call took effect");

    let mut wrong = Vec::new();
    for row in &matrix.rows {
        let split = if row.path.starts_with("/meridian.admin.") { &operators } else { &clients };
        let least = split.iter().find(|identity| is_allowed(row, identity));
        for identity in shared.iter().filter(|identity| is_allowed(row, identity)).chain(least) {
            wrong.extend(wrong_admission(row, identity).await);
        }
    }
    assert_eq!(wrong, Vec::<String>::new());
    for identity in shared.iter().chain(&clients).chain(&operators) {
        for path in OPEN {
            let outcome = identity.connection.first::<(), ()>(path, ()).await;
            assert!(matches!(outcome, Ok(Some(()))), "{path} as {}: {outcome:?}", identity.name);
        }
    }
}

/// The code with which an empty request ends. A stream that ends without a response counts as cancelled.
async fn code_of(connection: &Connection, path: &str) -> Code {
    match connection.attempt::<(), ()>(path, ()).await {
        Ok(Some(())) => Code::Ok,
        Ok(None) => Code::Cancelled,
        Err(status) => status.code(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn internal_methods_are_served_only_on_their_own_listeners() {
    let matrix = Box::pin(Matrix::start()).await;
    let (cluster, region) = (&matrix.cluster, &matrix.cluster.region);
    let listeners = Box::pin(matrix.listeners()).await;
    let calls = listeners.iter().flatten().flat_map(|identity| {
        FOR_NODES.iter().chain(FOR_REGIONS).map(move |path| async move {
            let outcome = identity.connection.first::<(), ()>(path, ()).await;
            let code = outcome.as_ref().map_or_else(tonic::Status::code, |_| Code::Ok);
            let refusals = [Code::Unauthenticated, Code::PermissionDenied, Code::Unimplemented];
            assert!(refusals.contains(&code), "{path} as {}: {outcome:?}", identity.name);
        })
    });
    futures::stream::iter(calls).buffer_unordered(CONCURRENCY).collect::<()>().await;

    for certificate in [&[][..], CLIENT, OTHER_REGION] {
        let connected = cluster.credentials.client(certificate).connect(region.raft_address(1)).await;
        assert!(connected.is_err(), "the Raft listener accepts {certificate:?}");
    }
    let node = cluster.connect(region.raft_address(1), NODE).await;
    for path in FOR_NODES {
        assert_ne!(code_of(&node, path).await, Code::Unimplemented, "{path}");
    }
    let public: Vec<&str> = matrix.rows.iter().map(|row| row.path).collect();
    for path in public.iter().filter(|path| path.starts_with("/meridian.admin.")).chain(FOR_REGIONS) {
        assert_eq!(code_of(&node, path).await, Code::Unimplemented, "{path} on the Raft listener");
    }

    for certificate in [&[][..], CLIENT, NODE, OTHER_REGION] {
        let connection = cluster.connect(region.geo_address(1), certificate).await;
        let connection = connection.with_token(&cluster.credentials.bootstrap_token);
        for path in public.iter().chain(FOR_NODES) {
            let status = connection.first::<(), ()>(path, ()).await.expect_err(path);
            assert_eq!(status.code(), Code::Unimplemented, "{path} on the geo listener as {certificate:?}");
        }
        for path in FOR_REGIONS {
            let code = code_of(&connection, path).await;
            assert!(![Code::Ok, Code::Unimplemented].contains(&code), "{path} as {certificate:?}: {code:?}");
        }
    }
}
