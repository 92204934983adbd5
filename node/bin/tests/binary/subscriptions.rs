//! `meridian subscription` against a three-node cluster.

use std::process::Output;

use serde_json::{Value, json};

use crate::process::{Server, free_ports, run, run_with, stdout_of};

/// A three-node `meridian dev` cluster and its client address.
struct DevCluster {
    _folder: tempfile::TempDir,
    server: Server,
    address: String,
}

impl DevCluster {
    fn start() -> Self {
        let (folder, port) = (tempfile::tempdir().expect("a folder"), free_ports().to_string());
        let data = folder.path().join("playground").display().to_string();
        let server = Server::start(&["dev", "--nodes", "3", "--port", &port, "--data", &data]);
        server.says("Stop it with Ctrl-C");
        Self { _folder: folder, server, address: format!("127.0.0.1:{port}") }
    }

    fn at<'a>(&'a self, arguments: &[&'a str]) -> Vec<&'a str> {
        ["--server", &self.address].into_iter().chain(arguments.iter().copied()).collect()
    }

    fn call(&self, arguments: &[&str]) -> Output {
        run(&self.at(arguments))
    }

    fn says(&self, arguments: &[&str]) -> String {
        stdout_of(&self.call(arguments))
    }

    fn json(&self, arguments: &[&str]) -> Value {
        let all: Vec<&str> = arguments.iter().copied().chain(["--output", "json"]).collect();
        serde_json::from_str(&self.says(&all)).expect("JSON")
    }

    fn publish(&self, topic: &str, messages: u32) {
        let lines: String = (0..messages).map(|number| format!("line {number}\n")).collect();
        stdout_of(&run_with(&self.at(&["publish", topic]), lines.as_bytes()));
    }
}

/// The backlog over all partitions.
fn backlog(described: &Value) -> u64 {
    let partitions = described["partitions"].as_array().expect("partitions");
    partitions.iter().map(|partition| partition["backlog_messages"].as_u64().expect("a number")).sum()
}

#[test]
fn subscription_lifecycle_through_the_cli() {
    let playground = DevCluster::start();
    playground.says(&["topic", "create", "flights", "--partitions", "3"]);
    playground.says(&["topic", "create", "dead"]);
    let line = ["subscription", "create", "flights", "board", "--attempts", "5", "--dead-letter", "dead"];
    let created = playground.says(&[&line[..], &["--from", "earliest"]].concat());
    assert_eq!(
        created.trim(),
        "created subscription board of flights: shared, lease 30s, attempts 5, then dead-letter to dead"
    );
    playground.publish("flights", 300);

    let listed = playground.says(&["subscription", "list", "flights"]);
    assert!(listed.starts_with("SUBSCRIPTION") && listed.contains("board"), "{listed}");
    let described = playground.json(&["subscription", "describe", "flights", "board"]);
    assert_eq!((backlog(&described), &described["attempts_max"]), (300, &json!(5)));
    assert_eq!(playground.says(&["subscription", "describe", "flights", "board"]).lines().count(), 5);

    let changed =
        playground.json(&["subscription", "update", "flights", "board", "--lease", "1m", "--idle", "7d"]);
    assert_eq!((&changed["lease_ms"], &changed["idle_ms_max"]), (&json!(60_000), &json!(604_800_000)));
    assert_eq!((&changed["attempts_max"], &changed["id"]), (&json!(5), &described["id"]), "the rest stays");

    playground.says(&["subscription", "clear", "flights", "board"]);
    assert_eq!(backlog(&playground.json(&["subscription", "describe", "flights", "board"])), 0);
    let sought = playground.json(&["subscription", "seek", "flights", "board", "--to", "-1h"]);
    assert_eq!(sought["partitions"].as_array().map(Vec::len), Some(3));
    let again = playground.json(&["seek", "flights", "board", "--to", "earliest"]);
    assert_eq!(again["partitions"][0]["seek_epoch"], json!(3), "the same in short");
    assert_eq!(backlog(&playground.json(&["subscription", "describe", "flights", "board"])), 300);
    let most =
        described["partitions"].as_array().and_then(|all| all.iter().max_by_key(|p| p["log_end"].as_u64()));
    let partition = most.expect("a partition")["partition"].to_string();
    let line = ["subscription", "skip", "flights", "board", "--messages", "10", "--partition", &partition];
    assert_eq!(playground.json(&line)["partitions"][0]["skipped_messages"], json!(10));
    assert_eq!(backlog(&playground.json(&["subscription", "describe", "flights", "board"])), 290);

    let lag = playground.says(&["subscription", "lag", "flights", "board"]);
    assert!(lag.contains("BYTES") && lag.lines().last().is_some_and(|all| all.starts_with("all")), "{lag}");
    let watched = ["subscription", "lag", "flights", "board", "--watch", "--every", "10ms", "--looks", "3"];
    let looks = playground.says(&[&watched[..], &["--output", "json"]].concat());
    let looks: Vec<Value> = looks.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    assert_eq!((looks.len(), backlog(&looks[2])), (3, 290));
    assert!(looks[2]["partitions"][0]["appended_per_second"].is_number(), "{}", looks[2]);
    let peek = ["topic", "peek", "flights", "--messages", "2", "--partition", &partition];
    let offsets = |lines: String| -> Vec<u64> {
        let offset = |line: &str| serde_json::from_str::<Value>(line).expect("JSON")["offset"].as_u64();
        lines.lines().map(|line| offset(line).expect("a number")).collect()
    };
    assert_eq!(offsets(playground.says(&peek)), [0, 1]);
    assert_eq!(offsets(playground.says(&[&peek[..], &["--subscription", "board"]].concat())), [10, 11]);
    assert_eq!(backlog(&playground.json(&["subscription", "describe", "flights", "board"])), 290, "still");

    let deleted = playground.says(&["subscription", "delete", "flights", "board"]);
    assert_eq!(deleted.trim(), "deleted subscription board of flights");
    let empty = playground.says(&["subscription", "list", "flights"]);
    assert!(empty.contains("meridian subscription create flights NAME"), "{empty}");
    assert_eq!(playground.server.stop(), Some(0));
}

#[test]
fn subscription_errors_explain_the_fix() {
    let playground = DevCluster::start();
    playground.says(&["topic", "create", "flights", "--partitions", "2"]);
    playground.says(&["subscription", "create", "flights", "board"]);
    for (line, code, said) in [
        (&["create", "flights", "other", "--attempts", "3"][..], 2, "name a dead-letter topic too"),
        (&["create", "flights", "other", "--attempts", "0"], 2, "none for unlimited attempts"),
        (&["create", "flights", "other", "--kind", "sideways"], 2, "key-shared"),
        (&["create", "flights", "other", "--lease", "1ms"], 2, "100 to"),
        (&["create", "nowhere", "board"], 1, "does not exist"),
        (&["create", "flights", "board"], 1, "already exists"),
        (&["describe", "flights", "nobody"], 1, "no subscription \"nobody\""),
        (&["seek", "flights", "board", "--to", "0"], 2, "one partition"),
        (&["seek", "flights", "board", "--to", "9", "--partition", "0"], 1, "offset"),
        (&["seek", "flights", "board", "--to", "earliest", "--partition", "7"], 1, "no partition 7"),
    ] {
        let refused = playground.call(&[&["subscription"], line].concat());
        let told = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert_eq!(refused.status.code(), Some(code), "{line:?}: {told}");
        assert!(told.contains(said), "{line:?}: {told}");
    }
    assert_eq!(playground.server.stop(), Some(0));
}
