//! Topic, tenant, namespace, publish and consume commands, against an in-memory cluster.

use std::io::{self, Write};

use crate::fake_cluster::{FakeCluster, Fault};
use crate::runner::{CommandLine, Sink, run, run_at};
use clap::Parser;
use meridian_cli::{Console, run_on};
use meridian_sdk::Reason;
use serde_json::{Value, json};

#[tokio::test]
async fn topic_is_created_updated_and_deleted() {
    let cluster = FakeCluster::start(3).await;
    let created =
        run(&cluster, &["topic", "create", "flights", "--partitions", "4", "--retention-age", "7d"]).await;
    assert_eq!(
        (created.code, created.out.trim()),
        (0, "created topic flights: partitions 4, replicas 3, retention 7days")
    );
    let listed = run(&cluster, &["topic", "list"]).await;
    assert!(listed.out.contains("flights") && listed.out.contains("7days"), "{}", listed.out);
    let updated =
        run(&cluster, &["topic", "update", "flights", "--retention-bytes", "1GiB", "--output", "json"]).await;
    assert_eq!(
        updated.json()["retention"],
        json!({ "age_ms": 604_800_000, "bytes": 1u64 << 30 }),
        "age is kept"
    );
    let cleared =
        run(&cluster, &["topic", "update", "flights", "--retention-age", "none", "--output", "json"]).await;
    assert_eq!(cleared.json()["retention"]["age_ms"], Value::Null);
    let line = ["topic", "update", "flights", "--ttl", "1h", "--delay-max", "30d", "--output", "json"];
    let delivery = json!({ "delay_ms_max": 2_592_000_000u64, "ttl_ms": 3_600_000 });
    assert_eq!(run(&cluster, &line).await.json()["delivery"], delivery);
    let kept = run(&cluster, &["topic", "update", "flights", "--delay-max", "none"]).await;
    assert!(kept.out.contains("TTL 1h") && !kept.out.contains("maximum delay"), "{}", kept.out);
    let more = run(&cluster, &["topic", "add-partitions", "flights", "--total", "6"]).await;
    assert!(more.err.starts_with("warning: keys re-route"), "{}", more.err);
    let described = run(&cluster, &["topic", "describe", "flights"]).await;
    assert_eq!(described.out.lines().count(), 8, "{}", described.out);
    let deleted = run(&cluster, &["topic", "delete", "flights"]).await;
    assert_eq!(deleted.out.trim(), "deleted topic flights");
    let gone = run(&cluster, &["topic", "describe", "flights", "--output", "json"]).await;
    let error: Value = serde_json::from_str(&gone.err).expect("JSON on standard error");
    assert_eq!(
        (gone.code, &error["error"]["reason"], &error["error"]["retryable"]),
        (1, &json!("NOT_FOUND"), &json!(false))
    );
}

#[tokio::test]
async fn tenants_namespaces_and_status() {
    let cluster = FakeCluster::with_topic(2).await;
    assert_eq!(run(&cluster, &["tenant", "create", "acme"]).await.code, 0);
    assert_eq!(run(&cluster, &["tenant", "list"]).await.out, "default\nacme\n");
    assert_eq!(run(&cluster, &["namespace", "create", "acme/web"]).await.code, 0);
    let namespaces = run(&cluster, &["namespace", "list", "--tenant", "acme", "--output", "json"]).await;
    assert_eq!(namespaces.json()["namespaces"], json!(["web"]));
    assert_eq!(run(&cluster, &["namespace", "delete", "acme/web"]).await.code, 0);
    assert_eq!(run(&cluster, &["tenant", "delete", "acme"]).await.code, 0);
    let status = run(&cluster, &["status", "--groups"]).await;
    assert!(
        status.out.contains("2 of 3 nodes reachable") && status.out.contains("UNREACHABLE"),
        "{}",
        status.out
    );
    let status = run(&cluster, &["status", "--groups", "--output", "json"]).await.json();
    assert_eq!(
        (&status["nodes"][2]["reachable"], &status["groups"][0]["log_end"]),
        (&json!(false), &json!(9))
    );
}

#[tokio::test]
async fn namespace_policy_sets_topic_defaults() {
    let cluster = FakeCluster::with_topic(1).await;
    let shown = run(&cluster, &["namespace", "policy", "default"]).await;
    assert_eq!(
        shown.out.trim(),
        "namespace default/default: maximum delay 7days, TTL none, backlog kept until settled"
    );
    let line = ["namespace", "policy", "default", "--ttl", "1h", "--backlog", "drop", "--output", "json"];
    let set = run(&cluster, &line).await.json();
    assert_eq!((&set["backlog"], &set["delivery"]["ttl_ms"]), (&json!("drop"), &json!(3_600_000)));
    let kept = run(&cluster, &["namespace", "policy", "default", "--delay-max", "30d"]).await;
    assert!(kept.out.contains("TTL 1h") && kept.out.contains("dropped by retention"), "{}", kept.out);
    let topic = run(&cluster, &["topic", "describe", "t"]).await;
    assert!(topic.out.contains("TTL 1h"), "{}", topic.out);
}

#[tokio::test]
async fn published_lines_are_read_back_in_key_order() {
    let cluster = FakeCluster::start(3).await;
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    for number in 0..1_000 {
        writeln!(file, r#"{{"origin":"A{}","number":{number}}}"#, number % 9).expect("written");
    }
    let path = file.path().to_str().expect("a path");
    let line =
        ["publish", "flights", "--file", path, "--key-field", "origin", "--create", "--partitions", "3"];
    let published = run(&cluster, &[&line[..], &["--output", "json"]].concat()).await;
    assert_eq!((published.code, &published.json()["messages"]), (0, &json!(1_000)), "{}", published.err);
    let read = run(&cluster, &["read", "flights"]).await;
    let mut last = std::collections::BTreeMap::new();
    for line in read.out.lines() {
        let flight: Value = serde_json::from_str(line).expect("as it was");
        let number = flight["number"].as_u64().expect("a number");
        let before = last.insert(flight["origin"].to_string(), number);
        assert!(before.is_none_or(|before| before < number));
    }
    assert_eq!(read.out.lines().count(), 1_000);
}

#[tokio::test]
async fn message_arguments_are_published_and_printed_in_every_format() {
    let cluster = FakeCluster::with_topic(1).await;
    let line = [
        "publish",
        "t",
        "--key",
        "k",
        "--message",
        "one",
        "--message",
        "two",
        "--producer",
        "me",
        "--codec",
        "zstd",
    ];
    let published = run(&cluster, &line).await;
    assert!(published.out.starts_with("published 2 messages (6 B) to t in "), "{}", published.out);
    assert_eq!(run(&cluster, &["read", "t", "--from", "1"]).await.out, "two\n");
    assert_eq!(run(&cluster, &["read", "t", "--count", "1", "--follow"]).await.out, "one\n");
    assert_eq!(run(&cluster, &["read", "t", "--from", "latest", "--replica", "2"]).await.out, "");
    let json = run(&cluster, &["read", "t", "--count", "1", "--output", "json"]).await.json();
    assert_eq!((&json["offset"], &json["key"], &json["body"]), (&json!(0), &json!("k"), &json!("one")));
    let full = run(&cluster, &["read", "t", "--from", "1", "--format", "full"]).await.json();
    assert_eq!((&full["sequence"], &full["epoch"]), (&json!(1), &json!(1)));
}

#[tokio::test]
async fn failures_have_hints_and_exit_codes() {
    let nobody = run_at("127.0.0.1:1", &["status"]).await;
    assert_eq!(nobody.code, 3);
    assert!(nobody.err.contains("127.0.0.1:1") && nobody.err.contains("meridian dev"), "{}", nobody.err);
    let cluster = FakeCluster::with_topic(1).await;
    assert_eq!(run_at("nonsense", &["status"]).await.code, 2);
    assert_eq!(run(&cluster, &["publish", "a b", "--message", "x"]).await.code, 2);
    assert_eq!(run(&cluster, &["publish", "none", "--message", "x"]).await.code, 1);
    let missing = run(&cluster, &["publish", "t", "--file", "/does/not/exist"]).await;
    assert!(missing.code == 1 && missing.err.contains("/does/not/exist"), "{}", missing.err);
    let not_json = run(&cluster, &["publish", "t", "--message", "{}", "--key-field", "origin"]).await;
    assert!(
        not_json.code == 1 && not_json.err.contains("--message: line 1") && not_json.err.contains("origin"),
        "{}",
        not_json.err
    );
    cluster.script(0, [Fault::Refuse(Reason::TooLarge)]);
    let refused = run(&cluster, &["publish", "t", "--message", "x", "--output", "json"]).await;
    assert_eq!((refused.code, &refused.json()["failed"]), (1, &json!(1)));
    cluster.take_down(1);
    let slow = run(&cluster, &["publish", "t", "--message", "x", "--timeout", "500ms"]).await;
    assert_eq!(slow.code, 3, "{}", slow.err);
}

#[tokio::test]
async fn closed_output_is_not_an_error() {
    struct Closed;
    impl Write for Closed {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let cluster = FakeCluster::with_topic(1).await;
    run(&cluster, &["publish", "t", "--message", "x"]).await;
    let parsed =
        CommandLine::parse_from(["meridian", "--server", &cluster.addresses[0], "read", "t", "--follow"]);
    let err = Sink::default();
    let mut console = Console::new(Closed, err.clone());
    assert_eq!(run_on(parsed.command, parsed.global, &mut console).await, 0);
    assert!(err.0.lock().is_empty());
}

#[test]
fn invalid_usage_is_rejected_by_the_parser() {
    for line in [
        vec!["topic", "create", "t", "--partitions", "0"],
        vec!["topic", "create", "t", "--retention-age", "soon"],
        vec!["read", "t", "--from", "yesterday"],
        vec!["publish", "t", "--key", "a", "--key-field", "b"],
        vec!["publish", "t", "--message", "a", "--file", "b"],
    ] {
        let words = ["meridian"].iter().chain(&line);
        let error = CommandLine::try_parse_from(words).err().expect("refused");
        assert_eq!(error.exit_code(), 2, "{line:?}");
    }
    <CommandLine as clap::CommandFactory>::command().debug_assert();
}

#[tokio::test]
async fn subscribe_acks_the_messages_it_prints() {
    let cluster = FakeCluster::with_topic(1).await;
    let publish = ["publish", "t", "--key", "k", "--message", "a", "--message", "b", "--message", "c"];
    assert_eq!(run(&cluster, &publish).await.code, 0);
    let subscribe = ["subscribe", "t", "--subscription", "s", "--create", "--from", "earliest"];
    let peek = run(&cluster, &[&subscribe[..], &["--messages-max", "3", "--ack", "none"]].concat()).await;
    assert_eq!((peek.code, peek.out.as_str()), (0, "a\nb\nc\n"), "{}", peek.err);
    assert!(!cluster.with(|state| state.subscribing.is_settled(0, 0)));
    let first = run(&cluster, &[&subscribe[..], &["--messages-max", "1", "--output", "json"]].concat()).await;
    let line = first.json();
    assert_eq!((&line["offset"], &line["attempt"], &line["key"]), (&json!(0), &json!(1), &json!("k")));
    assert!(cluster.with(|state| state.subscribing.is_settled(0, 0)));
    let rest = run(&cluster, &[&subscribe[..], &["--idle", "100ms"]].concat()).await;
    assert_eq!((rest.code, rest.out.as_str()), (0, "b\nc\n"), "{}", rest.err);
    assert!(cluster.with(|state| state.subscribing.is_settled(0, 2)));
}

#[tokio::test]
async fn pulled_messages_are_acked_and_nacked_by_id() {
    let cluster = FakeCluster::with_topic(1).await;
    let publish = ["publish", "t", "--message", "a", "--message", "b"];
    assert_eq!(run(&cluster, &publish).await.code, 0);
    let pull = ["pull", "t", "--subscription", "s", "--messages-max", "10"];
    let pulled = run(&cluster, &pull).await;
    let ids: Vec<&str> = pulled.out.lines().filter_map(|line| Some(line.split_once('\t')?.0)).collect();
    assert_eq!((pulled.code, ids.len()), (0, 2), "{}", pulled.err);
    let acked = run(&cluster, &["ack", "t", "--subscription", "s", ids[0]]).await;
    assert_eq!((acked.code, acked.out.trim()), (0, "acked: 1 of 1"));
    let nacked = run(&cluster, &["nack", "t", "--subscription", "s", ids[1], "--output", "json"]).await;
    assert_eq!((nacked.code, &nacked.json()["done"]), (0, &json!(1)));
    let again = run(&cluster, &[&pull[..], &["--output", "json"]].concat()).await.json();
    assert_eq!((&again["body"], &again["attempt"]), (&json!("b"), &json!(2)));
    let late = run(&cluster, &["nack", "t", "--subscription", "s", ids[0]]).await;
    assert_eq!((late.code, late.out.trim()), (1, "nacked: 0 of 1"));
    assert!(late.err.contains("error:"), "{}", late.err);
    assert_eq!(run(&cluster, &["ack", "t", "--subscription", "s", "what"]).await.code, 1);
}

#[tokio::test]
async fn peek_rejects_the_largest_partition_number_as_out_of_range() {
    let cluster = FakeCluster::start(1).await;
    let created = run(&cluster, &["topic", "create", "flights"]).await;
    assert_eq!(created.code, 0, "{}", created.err);
    let peeked = run(&cluster, &["topic", "peek", "flights", "--partition", "4294967295"]).await;
    assert_eq!((peeked.code, peeked.out.as_str()), (2, ""), "{}", peeked.err);
    assert!(peeked.err.contains("4294967295 is out of range"), "{}", peeked.err);
}
