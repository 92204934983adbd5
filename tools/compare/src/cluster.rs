//! Three Meridian nodes on loopback with the default configuration, sharing one disk.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use serde::Serialize;
use serde_json::Value;
use toml::toml;

use crate::child::{self, Memory, Server, free_ports};

const NODES: usize = 3;
const READY_MAX: Duration = Duration::from_secs(60);

/// A running cluster. Dropping it kills the nodes.
pub(crate) struct Cluster {
    meridian: PathBuf,
    nodes: Vec<Server>,
    servers: String,
}

/// The result and CPU cost of one load.
#[derive(Debug, Serialize)]
pub(crate) struct Load {
    /// The `meridian bench` command line.
    pub(crate) command: String,
    /// The command's JSON report.
    pub(crate) report: Value,
    /// CPU nanoseconds per acked byte, for all three nodes together and for the client.
    pub(crate) nodes_cpu_ns_per_byte: f64,
    pub(crate) client_cpu_ns_per_byte: f64,
}

impl Load {
    /// The number at a JSON pointer in the report, or NaN if there is none.
    pub(crate) fn figure(&self, pointer: &str) -> f64 {
        self.report.pointer(pointer).and_then(Value::as_f64).unwrap_or(f64::NAN)
    }

    /// Whether every message was acked and, if the load verified its messages, read back.
    pub(crate) fn is_sound(&self) -> bool {
        is_sound(&self.report)
    }
}

/// Whether a report of `meridian bench` has no errors and, if the load verified its messages, no wrong data.
pub(crate) fn is_sound(report: &Value) -> bool {
    let no_errors = report["errors"].as_object().is_some_and(serde_json::Map::is_empty);
    let passed = &report["verified"]["passed"];
    no_errors && (passed.is_null() || passed == true)
}

impl Cluster {
    pub(crate) async fn start(meridian: &Path, directory: &Path) -> Result<Self> {
        Self::start_with_auth(meridian, directory, None).await
    }

    /// With the file of a bootstrap token, the nodes require authentication.
    pub(crate) async fn start_with_auth(
        meridian: &Path,
        directory: &Path,
        bootstrap_token_file: Option<&Path>,
    ) -> Result<Self> {
        let ports: [u16; NODES * 2] = free_ports()?;
        let at = |port: u16| format!("127.0.0.1:{port}");
        let address = |node: usize| (at(ports[node * 2]), at(ports[node * 2 + 1]));
        let seed_nodes: Vec<toml::Value> = (0..NODES).map(|node| seed_node(node, address(node))).collect();
        let mut nodes = Vec::new();
        for node in 0..NODES {
            let own = directory.join(format!("node-{}", node + 1));
            std::fs::create_dir_all(&own)?;
            let ready = own.join("ready");
            let mut config = toml! {
                [cluster]
                name = "bench"
                [log]
                level = "warn"
            };
            let (client, raft) = address(node);
            insert(&mut config, "node", "id", toml::Value::Integer(node as i64 + 1));
            insert(&mut config, "node", "zone", zone(node));
            insert(&mut config, "node", "data", path(&own.join("data")));
            insert(&mut config, "node", "ready_file", path(&ready));
            insert(&mut config, "cluster", "nodes", toml::Value::Array(seed_nodes.clone()));
            insert(&mut config, "listen", "client", client.into());
            insert(&mut config, "listen", "raft", raft.into());
            if let Some(token_file) = bootstrap_token_file {
                insert(&mut config, "auth", "bootstrap_token_file", path(token_file));
            }
            let file = own.join("meridian.toml");
            std::fs::write(&file, config.to_string())?;
            let file = file.to_str().context("the path is not UTF-8")?;
            let log = own.join("log");
            let server =
                Server::start(&format!("node {}", node + 1), meridian, &["serve", "--config", file], &log)?;
            nodes.push((server, ready));
        }
        for (server, ready) in &mut nodes {
            server.until(READY_MAX, || ready.exists()).await?;
        }
        let nodes = nodes.into_iter().map(|(server, _)| server).collect();
        let servers = (0..NODES).map(|node| address(node).0).collect::<Vec<_>>().join(",");
        Ok(Self { meridian: meridian.into(), nodes, servers })
    }

    /// Waits for the background writes of an earlier load to finish.
    pub(crate) async fn await_idle(&self) {
        child::await_idle(|| self.nodes.iter().filter_map(Server::pid).collect()).await;
    }

    /// The nodes' client addresses.
    pub(crate) fn servers(&self) -> Vec<&str> {
        self.servers.split(',').collect()
    }

    /// The current memory use of each node.
    pub(crate) fn memory_by_node(&self) -> Result<Vec<Memory>> {
        self.nodes.iter().filter_map(Server::pid).map(child::memory_of).collect()
    }

    /// The current memory use of the node with the most anonymous memory.
    pub(crate) fn memory(&self) -> Result<Memory> {
        Ok(self.memory_by_node()?.into_iter().max_by_key(|memory| memory.anonymous_kib).unwrap_or_default())
    }

    /// Runs `meridian bench publish` against the nodes.
    pub(crate) async fn load(&self, args: &[&str]) -> Result<Load> {
        self.bench("publish", args).await
    }

    /// Runs a load of `meridian bench` against the nodes.
    pub(crate) async fn bench(&self, what: &str, args: &[&str]) -> Result<Load> {
        let fixed = ["bench", what, "--output", "json", "--server", &self.servers];
        let cpu = || self.nodes.iter().map(Server::cpu_s).sum::<f64>();
        let (nodes_before, client_before) = (cpu(), child::ended_children_cpu_s());
        let report = child::json(&self.meridian, &[&fixed, args].concat()).await?;
        let (nodes, client) = (cpu() - nodes_before, child::ended_children_cpu_s() - client_before);
        let number = |name: &str| report[name].as_f64().unwrap_or(f64::NAN);
        let bytes = match what {
            "publish" => number("acked") * number("mb_per_s") * 1e6 / number("messages_per_s"),
            _ => number("acked") * number("size"),
        };
        Ok(Load {
            command: format!("meridian bench {what} {}", args.join(" ")),
            nodes_cpu_ns_per_byte: nodes * 1e9 / bytes,
            client_cpu_ns_per_byte: client * 1e9 / bytes,
            report,
        })
    }

    pub(crate) async fn stop(self) -> Result<()> {
        for node in self.nodes {
            node.stop().await?;
        }
        Ok(())
    }
}

fn seed_node(node: usize, (client, raft): (String, String)) -> toml::Value {
    let mut seed_node = toml::Table::new();
    seed_node.insert("id".into(), toml::Value::Integer(node as i64 + 1));
    seed_node.insert("client".into(), client.into());
    seed_node.insert("raft".into(), raft.into());
    seed_node.insert("zone".into(), zone(node));
    toml::Value::Table(seed_node)
}

fn zone(node: usize) -> toml::Value {
    toml::Value::String(["a", "b", "c"][node % 3].into())
}

fn path(path: &Path) -> toml::Value {
    toml::Value::String(path.display().to_string())
}

fn insert(config: &mut toml::Table, section: &str, key: &str, value: toml::Value) {
    let section = config.entry(section).or_insert_with(|| toml::Value::Table(toml::Table::new()));
    if let Some(section) = section.as_table_mut() {
        section.insert(key.into(), value);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn load_fails_on_errors_or_wrong_data_but_not_on_speed() {
        assert!(is_sound(&json!({ "errors": {}, "verified": null, "messages_per_s": 1 })));
        assert!(is_sound(&json!({ "errors": {}, "verified": { "passed": true } })));
        assert!(!is_sound(&json!({ "errors": {}, "verified": { "passed": false } })));
        assert!(!is_sound(&json!({ "errors": { "TIMEOUT": 1 } })));
        assert!(!is_sound(&json!({})));
    }
}
