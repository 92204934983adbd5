//! `meridian dev` and the client commands of the quick start.

use std::os::unix::fs::PermissionsExt;

use serde_json::Value;

use crate::process::{Server, free_ports, playground_ports, run, run_with, stdout_of};

fn dev(nodes: &str, port: &str, folder: &str) -> Server {
    let server = Server::start(&["dev", "--nodes", nodes, "--port", port, "--data", folder]);
    server.says("Stop it with Ctrl-C");
    server
}

/// Runs the quick-start steps, and checks that the data survives a restart.
fn first_steps(nodes: &str) {
    let folder = tempfile::tempdir().expect("a folder");
    let data = folder.path().join("playground").display().to_string();
    let port = free_ports().to_string();
    let server = format!("127.0.0.1:{port}");
    let at = |arguments: &[&str]| -> Vec<String> {
        ["--server", &server].iter().chain(arguments).map(|argument| argument.to_string()).collect()
    };
    let call = |arguments: &[&str]| {
        let all = at(arguments);
        run(&all.iter().map(String::as_str).collect::<Vec<_>>())
    };

    let playground = dev(nodes, &port, &data);
    // Right after the start some nodes have not registered yet; the topic must still get all its replicas.
    stdout_of(&call(&["topic", "create", "hello", "--partitions", "3"]));
    let topic = stdout_of(&call(&["topic", "describe", "hello", "--output", "json"]));
    let topic: Value = serde_json::from_str(&topic).expect("JSON");
    assert_eq!(topic["replication"].to_string(), nodes, "{topic}");
    let lines: Vec<String> = (0..500).map(|number| format!("line {number}")).collect();
    let arguments = at(&["publish", "hello"]);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    stdout_of(&run_with(&arguments, (lines.join("\n") + "\n").as_bytes()));
    let mut read: Vec<String> = stdout_of(&call(&["read", "hello"])).lines().map(str::to_owned).collect();
    read.sort_by_key(|line| line["line ".len()..].parse::<u32>().expect("a number"));
    assert_eq!(read, lines);
    let status: Value =
        serde_json::from_str(&stdout_of(&call(&["status", "--output", "json"]))).expect("JSON");
    assert_eq!(status["nodes"].as_array().map(Vec::len).unwrap_or_default().to_string(), nodes, "{status}");
    assert!(stdout_of(&call(&["status"])).contains("reachable"));
    assert_eq!(playground.stop(), Some(0), "an orderly end");

    let playground = dev(nodes, &port, &data);
    assert_eq!(stdout_of(&call(&["read", "hello"])).lines().count(), 500, "the data stays");
    assert_eq!(playground.stop(), Some(0));
}

#[test]
fn dev_with_one_node_keeps_messages_across_restarts() {
    first_steps("1");
}

#[test]
fn dev_with_three_nodes_keeps_messages_across_restarts() {
    first_steps("3");
}

#[test]
fn dev_with_auth_admits_only_the_printed_token_in_every_region() {
    let directory = tempfile::tempdir().expect("a directory");
    let (data, port) = (directory.path().join("data"), playground_ports());
    let (data_text, port_text) = (data.display().to_string(), port.to_string());
    let start = || {
        let server =
            Server::start(&["dev", "--auth", "--regions", "2", "--port", &port_text, "--data", &data_text]);
        let line = server.says("export MERIDIAN_TOKEN=");
        server.says("Stop it with Ctrl-C");
        (server, line.split_once('=').expect("a token").1.to_string())
    };
    let (server, token) = start();
    let file = data.join("bootstrap.token");
    assert_eq!(std::fs::read_to_string(&file).expect("the token file").trim(), token);
    assert_eq!(std::fs::metadata(&file).expect("the token file").permissions().mode() & 0o777, 0o600);
    let wrong = meridian_model::access::token_from([0; 32]);
    for address in [port, port + 100].map(|port| format!("127.0.0.1:{port}")) {
        let list =
            |options: &[&str]| run(&[&["--server", address.as_str(), "topic", "list"], options].concat());
        stdout_of(&list(&["--auth-token", &token]));
        for refused in [list(&[]), list(&["--auth-token", &wrong])] {
            let stderr = String::from_utf8_lossy(&refused.stderr);
            assert!(!refused.status.success() && stderr.contains("token"), "{refused:?}");
            assert!(!stderr.contains(&wrong), "{stderr}");
        }
    }
    assert_eq!(server.stop(), Some(0));

    let (server, again) = start();
    assert_eq!(again, token, "the token is kept");
    assert_eq!(server.stop(), Some(0));
}

#[test]
fn dev_rejects_two_nodes_with_a_reason() {
    let refused = run(&["dev", "--nodes", "2"]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("to tolerate one node failure"), "{refused:?}");
}

#[test]
fn dev_rejects_a_port_whose_offsets_exceed_65535() {
    let parent = tempfile::tempdir().expect("a directory");
    let data = parent.path().join("data");
    let path = data.display().to_string();
    for (port, nodes, regions, max) in
        [("65535", "1", "1", 65_515), ("65514", "3", "1", 65_513), ("65304", "3", "3", 65_303)]
    {
        let refused = run(&["dev", "--port", port, "--nodes", nodes, "--regions", regions, "--data", &path]);
        let stderr = String::from_utf8_lossy(&refused.stderr);
        assert_eq!(refused.status.code(), Some(2), "{stderr}");
        assert!(stderr.contains(&format!("--port {port} is too high")), "{stderr}");
        assert!(stderr.contains(&format!("use at most {max}")), "{stderr}");
        assert!(!data.exists(), "the data directory was created");
    }
}

#[test]
fn completions_are_generated_for_every_shell() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = stdout_of(&run(&["completions", shell]));
        assert!(script.contains("publish") && script.contains("--output"), "{shell}");
    }
    let output = run_with(&["completions", "bash"], b"");
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("meridian.bash");
    std::fs::write(&file, &output.stdout).expect("written");
    let checked = std::process::Command::new("bash").arg("-n").arg(&file).status().expect("bash runs");
    assert!(checked.success(), "bash understands its script");
}
