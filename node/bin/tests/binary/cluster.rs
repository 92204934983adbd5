//! A test cluster of several node processes, each with its own data directory and configuration file.

use std::time::{Duration, Instant};

use meridian_model::feature::FeatureLevel;
use serde_json::Value;

use crate::process::{PATIENCE, Server, free_ports, run};

/// A cluster whose nodes share one temporary directory.
pub(crate) struct TestCluster {
    pub(crate) folder: tempfile::TempDir,
    port: u16,
    initial_level: Option<FeatureLevel>,
}

impl TestCluster {
    pub(crate) fn new() -> Self {
        Self { folder: tempfile::tempdir().expect("a folder"), port: free_ports(), initial_level: None }
    }

    /// The cluster is formed at this feature level.
    pub(crate) fn at_level(self, level: FeatureLevel) -> Self {
        Self { initial_level: Some(level), ..self }
    }

    pub(crate) fn client(&self, id: u16) -> String {
        format!("127.0.0.1:{}", self.port + id)
    }

    pub(crate) fn raft(&self, id: u16) -> String {
        format!("127.0.0.1:{}", self.port + 10 + id)
    }

    /// The address for a node's admin listener, if its configuration enables one.
    pub(crate) fn admin(&self, id: u16) -> String {
        format!("127.0.0.1:{}", self.port + 20 + id)
    }

    /// Starts node `id` of `cluster` with the seed nodes `founders`, and `more` appended to its configuration.
    pub(crate) fn start(&self, id: u16, cluster: &str, founders: &[u16], more: &str) -> Server {
        let listed: String = founders
            .iter()
            .map(|id| {
                let (client, raft) = (self.client(*id), self.raft(*id));
                format!(
                    "[[cluster.nodes]]\nid = {id}\nclient = \"{client}\"\nraft = \"{raft}\"\nzone = \"{id}\"\n"
                )
            })
            .collect();
        let level =
            self.initial_level.map(|level| format!("initial_feature_level = {level}\n")).unwrap_or_default();
        let text = format!(
            "[node]\nid = {id}\nzone = \"{id}\"\ndata = {:?}\n[cluster]\nname = \"{cluster}\"\n{level}{listed}\n[listen]\n\
             client = \"{}\"\nraft = \"{}\"\n{more}\n",
            self.data(id),
            self.client(id),
            self.raft(id)
        );
        let path = self.folder.path().join(format!("{id}.toml"));
        std::fs::write(&path, text).expect("written");
        Server::start(&["serve", "--config", &path.display().to_string()])
    }

    /// A node's data directory.
    pub(crate) fn data(&self, id: u16) -> std::path::PathBuf {
        self.folder.path().join(id.to_string())
    }

    /// Waits until node `at` reports exactly the members `ids`. `with` holds extra CLI arguments.
    pub(crate) fn await_members(&self, at: u16, ids: &[u64], with: &[&str]) {
        let begun = Instant::now();
        loop {
            let seen = self.ask(at, with);
            if seen.as_deref() == Ok(ids) {
                return;
            }
            assert!(begun.elapsed() < PATIENCE, "{seen:?}, not {ids:?}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// The members that node `at` reports.
    pub(crate) fn members(&self, at: u16, with: &[&str]) -> Vec<u64> {
        self.ask(at, with).expect("an answer")
    }

    /// The members that node `at` reports, or the error output of `status`.
    fn ask(&self, at: u16, with: &[&str]) -> Result<Vec<u64>, String> {
        let address = self.client(at);
        let asked = ["--server", &address, "--timeout", "3s", "--output", "json", "status"];
        let output = run(&[&asked[..], with].concat());
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        let status: Value = serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())?;
        let nodes = status["nodes"].as_array().ok_or("no nodes")?;
        Ok(nodes.iter().filter_map(|node| node["node"].as_u64()).collect())
    }
}
