//! Golden data directories of two linked regions, written by an earlier build, open with all their data.
//!
//! They hold messages, subscriptions with individual acks, dead letters, delayed messages and messages that are not
//! replicated yet. `tests/golden/write-regions.sh` writes them.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::process::{Server, playground_ports, run, stdout_of, until};

/// The messages of `jobs` that both regions hold, in order.
const SHIPPED: [&str; 8] = ["eu-0", "eu-1", "eu-2", "eu-3", "eu-4", "eu-5", "us-0", "us-1"];

/// A region of `meridian dev`, identified by its client port.
struct Region(u16);

impl Region {
    fn cli(&self, arguments: &str) -> String {
        let server = format!("127.0.0.1:{}", self.0);
        stdout_of(&run(&["--server", &server].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>()))
    }

    fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.cli(&format!("{arguments} --output json"))).expect("JSON")
    }

    fn read(&self, topic: &str) -> Vec<String> {
        self.cli(&format!("read {topic}")).lines().map(str::to_owned).collect()
    }

    fn cursor(&self, topic: &str, subscription: &str) -> Value {
        let mut cursor = Value::Null;
        until("the partition has a leader", || {
            cursor =
                self.json(&format!("subscription describe {topic} {subscription}"))["partitions"][0].take();
            cursor["known"] == true
        });
        cursor
    }

    /// Pulls and acks until the `expected` bodies have arrived. Any other body fails the test.
    fn consume(&self, topic: &str, subscription: &str, expected: &[&str]) {
        let mut missing: BTreeSet<&str> = expected.iter().copied().collect();
        until("the unacked messages are delivered", || {
            for line in
                self.cli(&format!("pull {topic} --subscription {subscription} --messages-max 20")).lines()
            {
                let (id, body) = line.split_once('\t').expect("an id and a body");
                assert!(
                    missing.remove(body),
                    "{subscription} delivered {body}, which was acked or is not due"
                );
                self.cli(&format!("ack {topic} --subscription {subscription} {id}"));
            }
            missing.is_empty()
        });
    }
}

fn playground(data: &Path, port: u16) -> Server {
    let data = data.display().to_string();
    let server = Server::start(&["dev", "--regions", "2", "--port", &port.to_string(), "--data", &data]);
    server.says("Stop it with Ctrl-C");
    server
}

fn with<'a>(first: &[&'a str], then: &[&'a str]) -> Vec<&'a str> {
    [first, then].concat()
}

fn opens_whole(format: u64) {
    let golden = format!("{}/tests/golden/regions-format-{format}", env!("CARGO_MANIFEST_DIR"));
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    assert!(Command::new("cp").arg("-R").arg(golden).arg(&data).status().expect("cp runs").success());
    let port = playground_ports();
    let (eu, us) = (Region(port), Region(port + 100));
    let server = playground(&data, port);

    assert_eq!(eu.json("upgrade status")["feature_level"], format - 1, "opening raises no level");
    assert_eq!(eu.read("jobs"), with(&SHIPPED, &["eu-unshipped"]));
    assert_eq!(us.read("jobs"), with(&SHIPPED, &["us-unshipped"]));
    for region in [&eu, &us] {
        assert_eq!(region.read("dead"), ["eu-2", "eu-5"]);
        assert_eq!(region.cursor("jobs", "shared")["backlog_messages"], 6);
    }
    eu.consume("jobs", "work", &["eu-2", "eu-4", "eu-5", "us-0", "eu-unshipped"]);
    eu.consume("jobs", "fragile", &["eu-unshipped"]);
    delays_hold(&eu, &data);

    // The fixture's links lead nowhere. A region's geo listener is 30 ports above its client listener.
    eu.cli(&format!("geo link update us --endpoint 127.0.0.1:{}", us.0 + 30));
    us.cli(&format!("geo link update eu --endpoint 127.0.0.1:{}", eu.0 + 30));
    until("the backlog is shipped", || eu.read("jobs").len() >= 10 && us.read("jobs").len() >= 10);

    for region in [&eu, &us] {
        region.cli("upgrade finalize");
    }
    eu.cli("publish jobs --message finalized");
    drop(server);
    let _server = playground(&data, port);
    until("shipping goes on", || us.read("jobs").len() >= 11);
    assert_eq!(eu.read("jobs"), with(&SHIPPED, &["eu-unshipped", "us-unshipped", "finalized"]));
    assert_eq!(us.read("jobs"), with(&SHIPPED, &["us-unshipped", "eu-unshipped", "finalized"]));
    assert_eq!(us.read("dead"), ["eu-2", "eu-5"]);
    let unacked = ["eu-1", "eu-3", "eu-5", "us-0", "us-1", "eu-unshipped", "us-unshipped", "finalized"];
    eu.consume("jobs", "shared", &unacked);
    until("the acks reach the other region", || us.cursor("jobs", "shared")["backlog_messages"] == 0);
}

/// One delayed message was due a minute after the fixture was written, the other a year after.
fn delays_hold(eu: &Region, data: &Path) {
    let due_ms = std::fs::read_to_string(data.join("next-year-due-ms")).expect("is there");
    let due_ms: u128 = due_ms.trim().parse().expect("a time");
    let is_due = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() >= due_ms;
    eu.consume("later", "timer", if is_due { &["soon", "next-year"] } else { &["soon"] });
    assert_eq!(eu.cursor("later", "timer")["delayed_messages"], u64::from(!is_due));
}

#[test]
fn format_2_regions_open_with_all_data_and_can_be_finalized() {
    opens_whole(2);
}

/// Salted journal records, topic ids and deletion records.
#[test]
fn format_3_regions_open_with_all_data() {
    opens_whole(3);
}
