//! `meridian bench` against an existing topic and against a server that stalls.

use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::process::{PATIENCE, run, stdout_of};
use crate::serve::SingleNode;

const STALL: Duration = Duration::from_secs(1);

fn signal(pid: u32, name: &str) {
    assert!(Command::new("kill").args([name, &pid.to_string()]).status().expect("kill runs").success());
}

/// Whether a message of the run is stored.
fn has_begun(address: &str) -> bool {
    let output = run(&["--server", address, "--output", "json", "status", "--groups"]);
    let status: Value = serde_json::from_str(&stdout_of(&output)).expect("JSON");
    status["groups"]
        .as_array()
        .is_some_and(|groups| groups.iter().any(|group| group["topic"] != "" && group["log_end"] != 0))
}

/// Builds the arguments for running `line` against a server with JSON output.
fn words<'a>(address: &'a str, line: &'a str) -> Vec<&'a str> {
    ["--server", address, "--output", "json"].into_iter().chain(line.split(' ')).collect()
}

#[test]
fn bench_on_an_existing_topic_reports_its_partitions_and_keeps_it() {
    let lone = SingleNode::new();
    let _server = lone.serve("");
    lone.ready();
    let address = lone.address(0);
    stdout_of(&run(&words(&address, "topic create mine --partitions 3")));
    let line = "bench publish --topic mine --existing --warm-up 0s --duration 1s";
    let report: Value = serde_json::from_str(&stdout_of(&run(&words(&address, line)))).expect("JSON");
    assert_eq!(report["partitions"], 3, "{report:#}");
    stdout_of(&run(&words(&address, "topic describe mine")));
}

/// With one message in flight, only one is sent during the stall, but all that were scheduled during it are late.
#[test]
fn bench_counts_a_stall_in_every_delayed_message() {
    let lone = SingleNode::new();
    let server = lone.serve("");
    lone.ready();
    let address = lone.address(0);
    let line = "bench publish --size 128 --producers 1 --in-flight 1 --rate 50 --warm-up 0s --duration 5s";
    let words = words(&address, line);
    let report = std::thread::scope(|scope| {
        let measuring = scope.spawn(|| stdout_of(&run(&words)));
        let begun = Instant::now();
        while !has_begun(&address) {
            assert!(begun.elapsed() < PATIENCE, "nothing is published");
        }
        signal(server.pid(), "-STOP");
        std::thread::sleep(STALL);
        signal(server.pid(), "-CONT");
        measuring.join().expect("no panic")
    });
    let report: Value = serde_json::from_str(&report).expect("JSON");
    let p90 = Duration::from_secs_f64(report["latency"]["p90_us"].as_f64().expect("a figure") / 1e6);
    println!("a stall of {STALL:?} in 5 s: a tenth of the messages took {p90:?} or more");
    assert!(p90 > STALL / 5, "{report:#}");
}
