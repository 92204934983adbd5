//! The admin listener: who may connect to it, and its isolation from client load.

use std::io::Write;
use std::time::{Duration, Instant};

use serde_json::Value;
use tonic::Code;

use crate::cluster::TestCluster;
use crate::process::{PATIENCE, run, stdout_of};
use crate::serve::SingleNode;
use crate::test_ca::TestCa;
use crate::victim::{client, request};
use crate::wire::{END_HEADERS, HEADERS, call, connect, frame};

fn words(output: &std::process::Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[tokio::test]
async fn admin_listener_responds_when_clients_exhaust_the_request_limit() {
    let lone = SingleNode::new();
    let admin = lone.address(3);
    let _server = lone.serve(&format!("admin = \"{admin}\"\n\n[limits]\nrequests_max = 50"));
    lone.ready();
    stdout_of(&run(&["--server", &admin, "topic", "create", "t"]));
    let mut clients = connect(&lone.address(0));
    let head = call("/meridian.v1.PublishService/PublishStream");
    let begun = Instant::now();
    // Open streams one at a time: one that arrives during a publish may find the last permit taken.
    for number in 0u32.. {
        clients.write_all(&frame(HEADERS, END_HEADERS, number * 2 + 1, &head)).expect("sent");
        let published = client(&lone.address(0)).await.publish(request(5)).await;
        match published.as_ref().map_err(tonic::Status::code) {
            Err(Code::ResourceExhausted) => break,
            _ => assert!(begun.elapsed() < PATIENCE, "clients have room still: {published:?}"),
        }
    }
    stdout_of(&run(&["--server", &admin, "--timeout", "10s", "status"]));
    stdout_of(&run(&["--server", &admin, "--timeout", "10s", "topic", "create", "u"]));
    drop(clients);
}

#[test]
fn admin_listener_requires_client_certificates() {
    let lone = SingleNode::new();
    let admin = lone.address(3);
    let ours = TestCa::new(lone.folder.path(), "ours");
    let shown = ours.sign("operator", &["operator.example"], false);
    let section = ours.node(1, "lone").section(&ours.ca);
    let _server = lone.serve(&format!("admin = \"{admin}\"\n\n{section}client_certificates = \"required\""));
    lone.ready();
    let [ca, certificate, key] =
        [&ours.ca, &shown.certificate, &shown.key].map(|path| path.display().to_string());
    let ask = |with: &[&str]| {
        run(&[&["--server", &admin, "--timeout", "5s"], with, &["topic", "create", "t"]].concat())
    };
    let plaintext = ask(&[]);
    assert!(!plaintext.status.success() && words(&plaintext).contains("speaks TLS only"), "{plaintext:?}");
    let nameless = ask(&["--tls-ca", &ca]);
    let said = words(&nameless);
    assert!(!nameless.status.success() && said.contains("asks for a client certificate"), "{said}");
    stdout_of(&ask(&["--tls-ca", &ca, "--tls-certificate", &certificate, "--tls-key", &key]));
}

#[test]
fn drain_works_through_another_nodes_admin_listener() {
    let region = TestCluster::new();
    let start = |id: u16| region.start(id, "blue", &[1, 2, 3], &format!("admin = \"{}\"", region.admin(id)));
    let _nodes = [1, 2, 3].map(start);
    let tell = |at: u16, words: &[&str]| {
        run(&[&["--server", &region.admin(at), "--timeout", "30s", "--output", "json"], words].concat())
    };
    let begun = Instant::now();
    // Rejected until as many nodes have registered as the topic needs replicas.
    while !tell(1, &["topic", "create", "orders", "--partitions", "6"]).status.success() {
        assert!(begun.elapsed() < PATIENCE, "no topic");
        std::thread::sleep(Duration::from_millis(200));
    }
    let drained: Value = serde_json::from_str(&stdout_of(&tell(2, &["drain", "1"]))).expect("JSON");
    assert_eq!(drained["duty"], "draining", "{drained}");
    let status: Value = serde_json::from_str(&stdout_of(&tell(1, &["status", "--groups"]))).expect("JSON");
    let groups = status["groups"].as_array().expect("groups");
    assert!(groups.len() >= 7 && groups.iter().all(|group| group["leader"] != 1), "{groups:#?}");
}
