//! The geo-replication commands, against an in-memory cluster.

use std::io::Write;

use crate::fake_cluster::FakeCluster;
use crate::runner::{parsed, run};
use meridian_proto::admin::set_routes_request::Shape;
use meridian_proto::admin::{AggregationRoutes, ArrivingLog, RegionList, StarRoutes, TenantHome};
use serde_json::json;
use tempfile::NamedTempFile;

fn file(text: &str) -> (NamedTempFile, String) {
    let mut file = NamedTempFile::new().expect("a file");
    file.write_all(text.as_bytes()).expect("written");
    let path = file.path().to_str().expect("a path").to_owned();
    (file, path)
}

fn secrets(cluster: &FakeCluster) -> (String, Vec<String>) {
    cluster
        .with(|state| state.geo.secrets.first().map(|(_, shown, accepted)| (shown.clone(), accepted.clone())))
        .expect("a link")
}

#[tokio::test]
async fn link_is_added_updated_paused_and_removed() {
    let cluster = FakeCluster::start(3).await;
    let (_keep, path) = file("first\n");
    let line = ["geo", "link", "add", "us", "--endpoint", "us-1:7175", "--endpoint", "us-2:7175"];
    let more = ["--token-file", &path, "--cap", "50MiB", "--from", "now"];
    let added = run(&cluster, &[&line[..], &more].concat()).await;
    let text = "added the link to us: cap 50.0 MiB/s, from 77ms, presents a token, accepts 1, \
         endpoints us-1:7175,us-2:7175";
    assert_eq!((added.code, added.out.trim()), (0, text), "{}", added.err);
    assert_eq!(secrets(&cluster), ("first".into(), vec!["first".into()]), "the token is also accepted");
    let again = run(&cluster, &line).await;
    assert!(again.code == 1 && again.err.contains("exists already"), "{}", again.err);

    let paused = run(&cluster, &["geo", "link", "pause", "us"]).await;
    assert!(paused.out.starts_with("paused the link to us: paused, cap"), "{}", paused.out);
    let listed = run(&cluster, &["geo", "link", "list"]).await;
    assert!(listed.out.starts_with("this region is eu\n"), "{}", listed.out);
    assert!(listed.out.contains("paused") && !listed.out.contains("first"), "{}", listed.out);
    assert_eq!(run(&cluster, &["geo", "link", "resume", "us"]).await.code, 0);
    let line =
        ["geo", "link", "update", "us", "--cap", "none", "--endpoint", "us-3:7175", "--output", "json"];
    let updated = run(&cluster, &line).await.json();
    assert_eq!((&updated["bytes_per_second"], &updated["paused"]), (&json!(null), &json!(false)));
    assert_eq!(updated["endpoints"], json!(["us-3:7175"]), "the old endpoints are replaced");

    let removed = run(&cluster, &["geo", "link", "remove", "us"]).await;
    assert_eq!(removed.out.trim(), "removed the link to us");
    let gone = run(&cluster, &["geo", "link", "remove", "us"]).await;
    assert_eq!(gone.code, 1, "{}", gone.out);
}

#[tokio::test]
async fn token_is_rotated_in_three_steps_and_never_printed() {
    let cluster = FakeCluster::start(3).await;
    let ((_old, old), (_new, new)) = (file("old"), file("  new\n"));
    let add = ["geo", "link", "add", "us", "--endpoint", "us-1:7175", "--token-file", &old];
    assert_eq!(run(&cluster, &add).await.code, 0);
    let mut text = String::new();
    for (step, shown, accepted) in [
        (&["--accept-token-file", &new][..], "old", &["new", "old"][..]),
        (&["--token-file", &new], "new", &["new", "old"]),
        (&["--finish"], "new", &["new"]),
    ] {
        let line = [&["geo", "link", "rotate-token", "us"], step].concat();
        let ran = run(&cluster, &line).await;
        assert_eq!(ran.code, 0, "{}", ran.err);
        let accepted = accepted.iter().map(ToString::to_string).collect();
        assert_eq!(secrets(&cluster), (shown.to_owned(), accepted), "after {step:?}");
        text += &ran.out;
    }
    assert!(!text.contains("new") && !text.contains("old"), "{text}");
}

#[tokio::test]
async fn stored_token_is_cleared_and_stays_accepted() {
    let cluster = FakeCluster::start(3).await;
    let (_keep, path) = file("secret");
    let add = ["geo", "link", "add", "us", "--endpoint", "us-1:7175", "--token-file", &path];
    assert_eq!(run(&cluster, &add).await.code, 0);
    let cleared = run(&cluster, &["geo", "link", "rotate-token", "us", "--clear-token"]).await;
    assert!(cleared.out.contains("stores no token, accepts 1"), "{}{}", cleared.out, cleared.err);
    assert_eq!(secrets(&cluster), (String::new(), vec!["secret".into()]));
}

#[tokio::test]
async fn unusable_token_file_is_named_in_the_error() {
    let cluster = FakeCluster::start(3).await;
    let (_keep, empty) = file(" \n");
    for (path, why) in [("/nowhere", "cannot be read"), (empty.as_str(), "is empty")] {
        let line = ["geo", "link", "add", "us", "--endpoint", "us-1:7175", "--token-file", path];
        let failed = run(&cluster, &line).await;
        assert!(failed.code == 1 && failed.err.contains(path) && failed.err.contains(why), "{}", failed.err);
    }
    assert!(cluster.with(|state| state.geo.links.is_empty()), "nothing was added");
}

#[tokio::test]
async fn route_set_sends_each_topology() {
    let cluster = FakeCluster::start(3).await;
    let shown = run(&cluster, &["geo", "route", "show"]).await;
    assert!(shown.out.starts_with("route epoch 1: full mesh"), "{}", shown.out);
    let list = |names: &[&str]| RegionList { regions: names.iter().map(ToString::to_string).collect() };
    let around = || vec!["eu".to_owned(), "ap".to_owned()];
    for (text, shape) in [
        (["--mesh", "eu,us,ap"], Shape::Mesh(list(&["eu", "us", "ap"]))),
        (["--chain", "eu,us,ap"], Shape::Chain(list(&["eu", "us", "ap"]))),
        (
            ["--aggregate", "us:eu,ap"],
            Shape::Aggregation(AggregationRoutes { sink: "us".into(), sources: around() }),
        ),
        (["--star", "us:eu,ap"], Shape::Star(StarRoutes { centre: "us".into(), around: around() })),
    ] {
        let set = run(&cluster, &[&["geo", "route", "set"], &text[..], &["--epoch", "2"]].concat()).await;
        assert_eq!(set.code, 0, "{}", set.err);
        assert_eq!(cluster.with(|state| state.geo.shape.clone()), Some(shape));
    }
    let shown = run(&cluster, &["geo", "route", "show"]).await;
    assert_eq!(shown.out, "route epoch 2\nORIGIN  TO  SENT BY\neu      us  eu\nap      us  ap\n");
    let json = run(&cluster, &["geo", "route", "show", "--output", "json"]).await.json();
    assert_eq!((&json["epoch"], &json["legs"][1]["origin"]), (&json!(2), &json!("ap")));
}

#[tokio::test]
async fn namespace_regions_are_shown_and_set() {
    let cluster = FakeCluster::start(3).await;
    let nothing = run(&cluster, &["namespace", "regions", "acme/air"]).await;
    assert_eq!(nothing.out.trim(), "namespace acme/air is not replicated to other regions");
    let line = ["namespace", "regions", "acme/air", "--regions", "eu,us", "--allowed", "eu,us"];
    let set = run(&cluster, &line).await;
    assert_eq!(set.out.trim(), "namespace acme/air replicates to eu,us; allowed in eu,us");
    assert!(
        set.err.starts_with("warning: 2 partitions of namespace acme/air have not applied"),
        "{}",
        set.err
    );
    let narrowed =
        run(&cluster, &["namespace", "regions", "acme/air", "--regions", "eu", "--output", "json"]).await;
    assert_eq!(narrowed.json()["allowed"], json!(["eu", "us"]), "an omitted option is unchanged");
    let line = ["namespace", "regions", "acme/air", "--regions", "eu,us", "--allowed-anywhere"];
    let anywhere = run(&cluster, &line).await;
    assert_eq!(anywhere.out.trim(), "namespace acme/air replicates to eu,us; allowed in any region");
}

#[tokio::test]
async fn publish_regions_apply_to_every_message() {
    let cluster = FakeCluster::with_topic(1).await;
    let line = ["publish", "t", "--message", "a", "--message", "b", "--regions", "us,eu,us"];
    assert_eq!(run(&cluster, &line).await.code, 0);
    let plain = ["publish", "t", "--message", "c"];
    assert_eq!(run(&cluster, &plain).await.code, 0);
    let batches = cluster.partition(0, |partition| partition.batches.clone());
    let named: Vec<_> = batches.iter().map(|stored| stored.batch.header().regions.clone()).collect();
    let (first, last) = (named.first().expect("batches"), named.last().expect("batches"));
    assert_eq!(
        (&first[..], &last[..]),
        (&["eu".to_owned(), "us".to_owned()][..], &[][..]),
        "sorted, and once each"
    );
}

#[test]
fn invalid_geo_usage_is_rejected_by_the_parser() {
    for line in [
        &["geo", "link", "add", "us"][..],
        &["geo", "link", "add", "u s", "--endpoint", "h:1"],
        &["geo", "link", "add", "us", "--endpoint", "h:1", "--cap", "0"],
        &["geo", "link", "update", "us"],
        &["geo", "link", "rotate-token", "us"],
        &["geo", "link", "rotate-token", "us", "--finish", "--token-file", "f"],
        &["geo", "route", "set", "--epoch", "2"],
        &["geo", "route", "set", "--mesh", "eu,us"],
        &["geo", "route", "set", "--mesh", "eu,us", "--chain", "eu,us", "--epoch", "2"],
        &["geo", "route", "set", "--star", "eu", "--epoch", "2"],
        &["namespace", "regions", "n", "--allowed", "eu"],
        &["publish", "t", "--message", "m", "--regions", "e/u"],
    ] {
        assert!(parsed(line).is_err(), "{line:?}");
    }
    parsed(&["geo", "route", "set", "--chain", "eu,us", "--epoch", "2"]).expect("makes sense");
}

fn home(tenant: &str, home: &str) -> TenantHome {
    TenantHome { tenant: tenant.into(), home: home.into(), epoch: 1, version: 9, ..Default::default() }
}

#[tokio::test]
async fn tenant_home_is_listed_moved_and_promoted() {
    let cluster = FakeCluster::start(3).await;
    let orphaned_topics = vec!["tenants/acme/namespaces/air/topics/late".to_owned()];
    let misfits = vec!["namespace sea: there is no link to ap: add it first".to_owned()];
    let acme = TenantHome { orphaned_topics, misfits, ..home("acme", "us") };
    cluster.with(|state| state.geo.homes = vec![acme, home("default", "eu")]);
    let listed = run(&cluster, &["geo", "home", "list"]).await;
    let expected = "this region is eu\n\
        TENANT   HOME  EPOCH  STATE               ORPHANS\n\
        acme     us    1      cannot be applied   1\n\
        default  eu    1      home                0\n\
        acme: namespace sea: there is no link to ap: add it first\n\
        orphaned: tenants/acme/namespaces/air/topics/late\n";
    let spaced = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(spaced(&listed.out), spaced(expected), "{}", listed.err);

    let moved = run(&cluster, &["geo", "home", "move", "--to", "us"]).await;
    assert!(
        moved.out.starts_with("moving the home of tenant default from eu to us"),
        "{}{}",
        moved.out,
        moved.err
    );
    let refused = run(&cluster, &["geo", "home", "move", "acme", "--to", "ap"]).await;
    assert!(refused.code == 1 && refused.err.contains("its home is us"), "{}", refused.err);
    let json = run(&cluster, &["geo", "home", "promote", "acme", "--output", "json"]).await.json();
    assert_eq!((&json["home"], &json["epoch"]), (&json!("eu"), &json!(2)));
}

#[tokio::test]
async fn orphaned_topic_is_adopted_or_dropped() {
    let cluster = FakeCluster::start(3).await;
    let adopted = run(&cluster, &["geo", "home", "adopt", "acme/air/late"]).await;
    assert_eq!(adopted.out.trim(), "offered topic acme/air/late to its home region");
    let dropped = run(&cluster, &["geo", "home", "drop", "other"]).await;
    assert_eq!(dropped.out.trim(), "deleting topic other");
    let settled = cluster.with(|state| state.geo.settled.clone());
    assert_eq!(settled, [("acme/air/late".to_owned(), true), ("other".to_owned(), false)]);
}

#[tokio::test]
async fn audit_reports_divergence_and_corruption() {
    let cluster = FakeCluster::start(3).await;
    assert_eq!(run(&cluster, &["topic", "create", "t", "--partitions", "2"]).await.code, 0);
    let nothing = run(&cluster, &["geo", "audit"]).await;
    assert!(
        nothing.code == 0 && nothing.out.contains("no topic is replicated to another region"),
        "{}",
        nothing.out
    );
    let add = ["geo", "link", "add", "us", "--endpoint", "us-1:7175"];
    assert_eq!(run(&cluster, &add).await.code, 0);
    let same = run(&cluster, &["geo", "audit", "t", "--region", "us"]).await;
    assert_eq!((same.code, same.out.matches("same, 2 behind").count()), (0, 2), "{}{}", same.out, same.err);

    cluster.with(|state| state.geo.differs_in = Some(1));
    let differs = run(&cluster, &["geo", "audit", "t", "--region", "us"]).await;
    assert!(differs.code == 1 && differs.out.contains("DIFFERS between offset 4 and 9"), "{}", differs.out);
    let json = run(&cluster, &["geo", "audit", "t", "--region", "us", "--output", "json"]).await;
    assert_eq!((json.code, &json.json()["wrong"]), (1, &json!(1)));

    cluster.with(|state| (state.geo.differs_in, state.geo.damaged_node) = (None, Some(2)));
    let scrubbed = run(&cluster, &["geo", "audit", "t", "--region", "us", "--scrub"]).await;
    assert!(scrubbed.code == 1 && scrubbed.out.contains("disk of node 2"), "{}", scrubbed.out);
    assert!(scrubbed.out.contains("DAMAGED: the batch at 50"), "{}", scrubbed.out);
}

#[tokio::test]
async fn audit_reports_and_skips_an_unavailable_region() {
    let cluster = FakeCluster::start(3).await;
    assert_eq!(run(&cluster, &["topic", "create", "t", "--partitions", "2"]).await.code, 0);
    for region in ["ap", "us"] {
        assert_eq!(run(&cluster, &["geo", "link", "add", region, "--endpoint", "h:7175"]).await.code, 0);
    }
    cluster.with(|state| state.geo.silent_region = Some("ap".into()));
    let line = ["geo", "audit", "t", "--region", "ap", "--region", "us", "--timeout", "300ms"];
    let ran = run(&cluster, &line).await;
    assert_eq!((ran.code, ran.out.matches("same, 2 behind").count()), (1, 2), "{}{}", ran.out, ran.err);
    assert_eq!(ran.out.matches("NOT COMPARED").count(), 1, "asked once: {}", ran.out);
    let json = run(&cluster, &[&line[..], &["--output", "json"]].concat()).await.json();
    assert_eq!((&json["wrong"], &json["not_compared"]), (&json!(0), &json!(1)));
}

#[tokio::test]
async fn failover_reports_the_missing_messages() {
    let cluster = FakeCluster::start(3).await;
    run(&cluster, &["geo", "link", "add", "us", "--endpoint", "us-1:7175"]).await;
    let heard = ArrivingLog {
        topic: "tenants/default/namespaces/default/topics/orders".into(),
        partition: 1,
        origin: "us".into(),
        watermark: 40,
        lag_messages: Some(7),
        lag_bytes: Some(2_048),
        lag_ms: Some(1_500),
        silent_ms: Some(61_000),
        ..Default::default()
    };
    let earlier =
        ArrivingLog { partition: 0, lag_messages: Some(0), silent_ms: Some(3_000), ..heard.clone() };
    cluster.with(|state| {
        state.geo.homes = vec![home("acme", "us"), home("default", "eu")];
        state.geo.last_heard = vec![earlier, heard];
    });
    let failover = run(&cluster, &["geo", "failover", "us"]).await;
    assert_eq!(failover.code, 0, "{}", failover.err);
    let longest = "in the last 1m 1s is unknown";
    for part in ["7 messages", "2.0 KiB", longest, "orders", "is the home of tenant acme"] {
        assert!(failover.out.contains(part), "{part}: {}", failover.out);
    }
    assert!(!failover.out.contains("home of tenant default"), "its home is here already");
    let listed = run(&cluster, &["geo", "link", "list"]).await;
    assert!(listed.out.contains("failed over"), "{}", listed.out);
    let json = run(&cluster, &["geo", "failover", "us", "--output", "json"]).await.json();
    assert_eq!((&json["tail"][1]["messages"], &json["tail"][1]["unknown_ms"]), (&json!(7), &json!(61_000)));
    run(&cluster, &["geo", "failback", "us"]).await;
    assert!(!run(&cluster, &["geo", "link", "list"]).await.out.contains("failed over"));
    let unknown = run(&cluster, &["geo", "failover", "ap"]).await;
    assert_eq!(unknown.code, 1, "{}", unknown.out);
}
