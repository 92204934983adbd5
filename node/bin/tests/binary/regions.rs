//! Geo-replication through the CLI: three `meridian dev` regions, and two that authenticate by certificate.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::observability::get;
use crate::process::{PATIENCE, Server, playground_ports, run, run_with, stdout_of};
use crate::serve::SingleNode;
use crate::test_ca::TestCa;

fn at(server: &str, arguments: &[&str]) -> std::process::Output {
    run(&[&["--server", server], arguments].concat())
}

/// Repeats a command until its output contains `said`.
fn comes(server: &str, arguments: &[&str], said: &str) -> String {
    let begun = Instant::now();
    loop {
        let output = at(server, arguments);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if text.contains(said) {
            return text;
        }
        assert!(begun.elapsed() < PATIENCE, "{arguments:?} never said {said:?}: {output:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Waits until the value of `metric` (name and labels) satisfies `is_due`.
fn measured(address: &str, metric: &str, is_due: impl Fn(u64) -> bool) {
    let begun = Instant::now();
    loop {
        let text = get(address, "/metrics");
        let value = text.lines().find_map(|line| line.strip_prefix(metric)?.trim().parse().ok());
        if value.is_some_and(&is_due) {
            return;
        }
        assert!(begun.elapsed() < PATIENCE, "{metric}: {text}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn publish(server: &str, topic: &str, lines: &str) {
    stdout_of(&run_with(&["--server", server, "publish", topic], lines.as_bytes()));
}

#[test]
fn dev_regions_replicate_messages_and_allow_takeover() {
    let folder = tempfile::tempdir().expect("a folder");
    let (data, first) = (folder.path().display().to_string(), playground_ports());
    let playground = Server::start(&["dev", "--regions", "3", "--port", &first.to_string(), "--data", &data]);
    playground.says("Stop it with Ctrl-C");
    let [eu, us, ap] = [0, 100, 200].map(|above| format!("127.0.0.1:{}", first + above));
    stdout_of(&at(&eu, &["topic", "create", "hello"]));
    stdout_of(&at(&eu, &["subscription", "create", "hello", "readers", "--replicated"]));
    publish(&eu, "hello", "one\ntwo\nthree\n");
    for region in [&us, &ap] {
        comes(region, &["read", "hello"], "three");
    }

    let metrics = format!("127.0.0.1:{}", first + 20);
    measured(&metrics, r#"meridian_geo_link_healthy{region="us"}"#, |healthy| healthy == 1);
    measured(&metrics, r#"meridian_geo_shipped_bytes{region="ap"}"#, |bytes| bytes > 0);
    let log = r#"{region="us",namespace="default/default",topic="hello",partition="0",origin="eu"}"#;
    for lag in ["messages", "bytes", "ms"] {
        measured(&metrics, &format!("meridian_geo_lag_{lag}{log}"), |lag| lag == 0);
    }

    let describe = ["subscription", "describe", "hello", "readers"];
    comes(&us, &describe, "active in region eu");
    let taken = at(&us, &["subscription", "takeover", "hello", "readers", "--output", "json"]);
    let taken: Value = serde_json::from_str(&stdout_of(&taken)).expect("JSON");
    assert!(taken["epoch"].as_u64() > Some(1), "{taken}");
    comes(&eu, &describe, "active in region us");
    assert_eq!(playground.stop(), Some(0));
}

/// Without a token, a region is accepted only under the name in its certificate.
#[test]
fn regions_authenticate_by_certificate() {
    let (eu, us) = (SingleNode::new(), SingleNode::new());
    let authority = TestCa::new(eu.folder.path(), "both");
    let serve = |lone: &SingleNode, region: &str, named: &str| {
        let node = "node-1.lone.meridian";
        let shown = authority.sign(region, &["127.0.0.1", "localhost", node, named], false);
        let (geo, tls) = (lone.address(5), shown.section(&authority.ca));
        let server = lone.serve(&format!("geo = \"{geo}\"\n\n[geo]\nregion = \"{region}\"\n\n{tls}"));
        lone.ready();
        server
    };
    let _in_eu = serve(&eu, "eu", "eu");
    let in_us = serve(&us, "us", "ap");
    let ca = authority.ca.display().to_string();
    let call = |lone: &SingleNode, arguments: &[&str]| {
        run(&[&["--server", &lone.address(0), "--tls-ca", &ca], arguments].concat())
    };
    let says = |lone: &SingleNode, arguments: &[&str], said: &str| {
        let begun = Instant::now();
        while !String::from_utf8_lossy(&call(lone, arguments).stdout).contains(said) {
            assert!(begun.elapsed() < PATIENCE, "{said:?} is not said: {:?}", call(lone, arguments));
            std::thread::sleep(Duration::from_millis(100));
        }
    };
    for (here, there, name) in [(&eu, &us, "us"), (&us, &eu, "eu")] {
        says(here, &["geo", "link", "list"], "this region is");
        stdout_of(&call(here, &["geo", "link", "add", name, "--endpoint", &there.address(5)]));
    }
    stdout_of(&call(&eu, &["namespace", "regions", "default", "--regions", "eu,us"]));
    stdout_of(&call(&eu, &["topic", "create", "hello"]));
    // eu is accepted but us is not, because its certificate names another region.
    says(&us, &["topic", "list"], "hello");
    says(&us, &["geo", "status"], "NOT_BELIEVED");
    measured(&eu.address(2), r#"meridian_geo_dismissed{reason="NOT_BELIEVED"}"#, |count| count > 0);
    assert_eq!(in_us.stop(), Some(0));

    let _in_us = serve(&us, "us", "us");
    says(&us, &["geo", "link", "list"], "this region is");
    stdout_of(&call(&us, &["publish", "hello", "--message", "from us"]));
    says(&eu, &["read", "hello"], "from us");
    says(&us, &["geo", "status"], "yes");
}
