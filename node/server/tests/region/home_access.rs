//! A tenant's tokens, grants and quotas are changed in its home region, and take effect in the others.

use std::path::Path;

use meridian_config::AuthConfig;
use meridian_model::access::token_from;
use meridian_sdk::admin::{Admin, GeoStatus, LinkChange, LinkToken, NewLink, NewTopic};
use meridian_sdk::{Action, AuthToken, Client, ClientConfig, Error, QuotaChanges, QuotaKind, Reason};

use crate::cluster::{NODES, Region, Settings};
use crate::homes::name;
use crate::power::FaultPoint;
use crate::wait::until;

const TOPIC: &str = "acme/shop/orders";

fn bootstrap_token() -> String {
    token_from([7; 32])
}

fn admin_as(region: &Region, secret: &str) -> Admin {
    let config = ClientConfig::new(NODES.map(|node| region.address(node)));
    Client::new_with_token(config, AuthToken::new(secret)).expect("a client").admin()
}

/// A region that authenticates its callers, and its cluster administrator.
async fn secured(region_name: &'static str, token_file: &Path) -> (Region, Admin) {
    let mut region = Region::unpowered(Settings { geo: Some(region_name), ..Settings::default() });
    for node in NODES {
        let mut config = region.config(node);
        config.auth =
            Some(AuthConfig { bootstrap_token_file: Some(token_file.into()), ..AuthConfig::default() });
        Box::pin(region.start_configured(config, FaultPoint::Never)).await;
    }
    let root = admin_as(&region, &bootstrap_token());
    until("the cluster is a region", async || root.list_links().await.ok()?.here).await;
    (region, root)
}

async fn link(here: &Admin, there: &Region, other: &str) {
    let token = || LinkToken::new("a-secret");
    let link = NewLink::new(name(other), NODES.map(|node| there.geo_address(node)).into());
    here.add_link(NewLink { token: Some(token()), accepted_tokens: vec![token()], ..link })
        .await
        .expect("added");
}

async fn set_paused(here: &Admin, other: &str, paused: bool) {
    let change = LinkChange { paused: Some(paused), ..LinkChange::default() };
    here.update_link(&name(other), change).await.expect("updated");
}

fn is_paused(status: &GeoStatus) -> bool {
    let links = status.nodes.values().flat_map(|node| &node.links);
    links.filter(|link| link.state == "paused").count() == NODES.len()
}

fn refusal<T>(outcome: Result<T, Error>) -> Option<Reason> {
    outcome.err()?.refusal()
}

/// TEN-4 across regions.
#[tokio::test(flavor = "multi_thread")]
async fn access_follows_the_home_and_a_revocation_waits_for_the_link() {
    let directory = tempfile::tempdir().expect("a directory");
    let token_file = directory.path().join("bootstrap");
    std::fs::write(&token_file, bootstrap_token()).expect("written");
    let (eu, in_eu) = Box::pin(secured("eu", &token_file)).await;
    let (us, in_us) = Box::pin(secured("us", &token_file)).await;
    link(&in_eu, &us, "us").await;
    link(&in_us, &eu, "eu").await;
    in_eu.create_tenant("acme").await.expect("created");
    in_eu.create_namespace("acme", "shop").await.expect("created");
    in_eu
        .set_namespace_regions("acme", "shop", &["eu", "us"].map(name), None, None)
        .await
        .expect("replicated");
    in_eu.create_topic(NewTopic::new(TOPIC, 1)).await.expect("created");
    let alice = in_eu.create_token("acme/alice", None).await.expect("created");
    in_eu.grant("acme/alice", Action::Consume, TOPIC).await.expect("granted");
    let topics = |limit: u64| QuotaChanges::new().set(QuotaKind::Topics, limit);
    in_eu.set_quotas("acme", topics(7)).await.expect("set");

    until("the last change has arrived", async || {
        let quotas = in_us.quotas("acme").await.ok()?;
        quotas.iter().any(|quota| (quota.kind, quota.limit) == (QuotaKind::Topics, Some(7))).then_some(())
    })
    .await;
    let alice_in_us = admin_as(&us, &alice.secret);
    until("the token and its grant work", async || alice_in_us.get_topic(TOPIC).await.ok()).await;
    let refusals = [
        refusal(in_us.create_token("acme/bob", None).await),
        refusal(in_us.revoke_token(&alice.token.id).await),
        refusal(in_us.grant("acme/alice", Action::Produce, TOPIC).await),
        refusal(in_us.revoke("acme/alice", Action::Consume, TOPIC).await),
        refusal(in_us.set_quotas("acme", topics(8)).await),
    ];
    assert_eq!(refusals, [Some(Reason::OtherHome); 5]);

    set_paused(&in_eu, "us", true).await;
    until("every node has paused the link", async || in_eu.geo_status().await.ok().filter(is_paused)).await;
    in_eu.revoke_token(&alice.token.id).await.expect("revoked");
    let is_rejected = async |caller: &Admin| {
        (refusal(caller.get_topic(TOPIC).await) == Some(Reason::Unauthenticated)).then_some(())
    };
    let alice_in_eu = admin_as(&eu, &alice.secret);
    until("the home rejects the token", async || is_rejected(&alice_in_eu).await).await;
    alice_in_us.get_topic(TOPIC).await.expect("a region that is cut off keeps its last tokens");

    set_paused(&in_eu, "us", false).await;
    until("the other region rejects the token", async || is_rejected(&alice_in_us).await).await;
}
