//! `meridian serve`: configuration, startup errors and their messages.

use std::path::Path;

use serde_json::Value;

use crate::process::{PATIENCE, Server, free_ports, run};

/// A single-node cluster with its configuration in a temporary directory.
pub(crate) struct SingleNode {
    pub(crate) folder: tempfile::TempDir,
    pub(crate) port: u16,
}

impl SingleNode {
    pub(crate) fn new() -> Self {
        Self { folder: tempfile::tempdir().expect("a folder"), port: free_ports() }
    }

    pub(crate) fn address(&self, above: u16) -> String {
        format!("127.0.0.1:{}", self.port + above)
    }

    /// Writes a configuration for node `id` of `cluster`, with `more` appended, and returns its path.
    pub(crate) fn config(&self, id: u64, cluster: &str, more: &str) -> String {
        let data = self.folder.path().join("data");
        let ready = self.folder.path().join("ready.json");
        let (client, raft, metrics) = (self.address(0), self.address(1), self.address(2));
        let text = format!(
            "[node]\nid = {id}\nzone = \"a\"\ndata = {data:?}\nready_file = {ready:?}\n\n\
             [cluster]\nname = \"{cluster}\"\n\n[[cluster.nodes]]\nid = {id}\nclient = \"{client}\"\n\
             raft = \"{raft}\"\nzone = \"a\"\n\n[listen]\nclient = \"{client}\"\nraft = \"{raft}\"\n\
             metrics = \"{metrics}\"\n\n{more}\n"
        );
        let path = self.folder.path().join(format!("{cluster}-{id}.toml"));
        std::fs::write(&path, text).expect("written");
        path.display().to_string()
    }

    pub(crate) fn serve(&self, more: &str) -> Server {
        Server::start(&["serve", "--config", &self.config(1, "lone", more)])
    }

    /// Waits for the ready file.
    pub(crate) fn ready(&self) -> Value {
        let begun = std::time::Instant::now();
        loop {
            if let Ok(bytes) = std::fs::read(self.folder.path().join("ready.json")) {
                return serde_json::from_slice(&bytes).expect("never half written");
            }
            assert!(begun.elapsed() < PATIENCE, "no ready file");
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }
}

fn refused(config: &str) -> (Option<i32>, String) {
    let output = run(&["serve", "--config", config]);
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn invalid_configuration_is_rejected_naming_the_key() {
    let lone = SingleNode::new();
    for (more, named) in [
        ("[storage]\nmemtabel_bytes = 5", "memtabel_bytes"),
        ("[weather]\nsunny = true", "weather"),
        ("[raft]\nheartbeat_ms = \"often\"", "heartbeat_ms"),
        ("[storage]\nwatermark_percent = 101", "watermark_percent"),
        ("[raft]\nelection_ms_min = 900\nelection_ms_max = 100", "election_ms"),
    ] {
        let (code, said) = refused(&lone.config(1, "wrong", more));
        assert_eq!(code, Some(2), "{more}: {said}");
        assert!(said.contains(named), "{more}: {said}");
    }
    let (code, said) = refused("/nowhere/at/all.toml");
    assert_eq!(code, Some(2));
    assert!(said.contains("/nowhere/at/all.toml"), "{said}");
    assert!(!lone.folder.path().join("data").exists(), "nothing half done");
}

#[test]
fn port_in_use_is_named_in_the_error() {
    let lone = SingleNode::new();
    let _occupied = std::net::TcpListener::bind(lone.address(0)).expect("free before");
    let (code, said) = refused(&lone.config(1, "lone", ""));
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("listen.client") && said.contains(&lone.address(0)), "{said}");
}

#[test]
fn data_directory_that_is_locked_foreign_or_newer_is_rejected() {
    let lone = SingleNode::new();
    let server = lone.serve("");
    lone.ready();
    let (code, said) = refused(&lone.config(1, "lone", ""));
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("in use") || said.contains("locked"), "{said}");
    assert_eq!(server.stop(), Some(0));
    for (id, cluster, named) in [(2, "lone", "node.id"), (1, "other", "cluster.name")] {
        let (code, said) = refused(&lone.config(id, cluster, ""));
        assert_eq!(code, Some(1), "{said}");
        assert!(said.contains("belongs to") && said.contains(named), "{said}");
        assert_eq!(said.lines().count(), 1, "said once: {said}");
    }
    newer_format(&lone.folder.path().join("data/meridian.json"));
    let (code, said) = refused(&lone.config(1, "lone", ""));
    assert_eq!(code, Some(1));
    assert!(said.contains("format") && said.contains("999"), "{said}");
}

fn newer_format(identity: &Path) {
    let text = std::fs::read_to_string(identity).expect("the identity");
    let mut value: Value = serde_json::from_str(&text).expect("JSON");
    let format = value.get_mut("format").unwrap_or_else(|| panic!("a format in {text}"));
    *format = 999.into();
    std::fs::write(identity, value.to_string()).expect("written");
}

#[test]
fn node_reports_its_geo_address_and_rejects_a_changed_region() {
    let lone = SingleNode::new();
    let told = |region: &str| format!("geo = \"127.0.0.1:0\"\n\n[geo]\nregion = \"{region}\"");
    let server = lone.serve(&told("eu"));
    let geo = lone.ready()["geo"].as_str().map(str::to_owned).unwrap_or_default();
    let port = geo.strip_prefix("127.0.0.1:").and_then(|port| port.parse::<u16>().ok());
    assert!(port.is_some_and(|port| port > 0), "{geo}");
    let tell = |words: &[&str]| run(&[&["--server", &lone.address(0), "--timeout", "10s"], words].concat());
    let begun = std::time::Instant::now();
    loop {
        let listed = tell(&["geo", "link", "list"]);
        if String::from_utf8_lossy(&listed.stdout).contains("this region is eu") {
            break;
        }
        assert!(begun.elapsed() < PATIENCE, "{listed:?}");
    }
    assert_eq!(server.stop(), Some(0));
    let (code, said) = refused(&lone.config(1, "lone", &told("us")));
    assert_eq!(code, Some(1), "{said}");
    let last = said.lines().last().unwrap_or_default();
    assert!(
        last.contains("node is \"us\"") && last.contains("region \"eu\"") && last.contains("[geo]"),
        "{said}"
    );
    assert!(said.contains("listening node=node-1"), "no colours where no terminal reads: {said:?}");
}

#[test]
fn only_node_cannot_be_drained_or_decommissioned() {
    let lone = SingleNode::new();
    let _server = lone.serve("");
    lone.ready();
    let address = lone.address(0);
    let tell = |words: &[&str]| run(&[&["--server", &address, "--timeout", "10s"], words].concat());
    let created = tell(&["topic", "create", "t", "--replication", "1"]);
    assert!(created.status.success(), "{created:?}");
    for (command, named) in [("drain", "no other node could lead"), ("decommission", "0 are too few")] {
        let refused = tell(&[command, "1"]);
        let said = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert_eq!(refused.status.code(), Some(1), "{said}");
        assert!(said.contains(named) && said.contains("add nodes"), "{said}");
    }
    let status = tell(&["status"]);
    assert!(String::from_utf8_lossy(&status.stdout).contains("serving"), "{status:?}");
}

#[test]
fn logs_are_json_when_configured() {
    let lone = SingleNode::new();
    let server = lone.serve("[log]\nformat = \"json\"");
    let line: Value = serde_json::from_str(&server.says("listening")).expect("a line of JSON");
    assert_eq!(line["level"], "INFO", "{line}");
    assert_eq!(server.stop(), Some(0));
}

#[test]
fn name_in_cluster_nodes_is_advertised_instead_of_the_bound_ip() {
    let lone = SingleNode::new();
    let path = lone.config(1, "lone", "");
    let text = std::fs::read_to_string(&path).expect("read");
    std::fs::write(&path, text.replacen("127.0.0.1", "localhost", 2)).expect("written");
    let _server = Server::start(&["serve", "--config", &path]);
    let ready = lone.ready();
    assert_eq!(ready["client"], format!("localhost:{}", lone.port));
    assert_eq!(ready["raft"], format!("localhost:{}", lone.port + 1));
}

#[test]
fn node_whose_engine_directory_is_gone_starts_as_a_new_incarnation() {
    let lone = SingleNode::new();
    let incarnation = || {
        let server = lone.serve("");
        server.says("registered");
        assert_eq!(server.stop(), Some(0));
        let identity = std::fs::read(lone.folder.path().join("data/meridian.json")).expect("read");
        serde_json::from_slice::<Value>(&identity).expect("JSON")["incarnation"].clone()
    };
    let first = incarnation();
    assert_eq!(incarnation(), first);
    std::fs::remove_dir_all(lone.folder.path().join("data/engine")).expect("removed");
    assert_ne!(incarnation(), first);
}
