//! A single-node cluster on a real data directory.

use std::cell::RefCell;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_cluster::data_dir::DataDir;
use meridian_config::{
    AuthConfig, ClusterConfig, Config, ListenConfig, NodeConfig, SeedNodeConfig, StorageConfig,
};
use meridian_model::{Clock, NodeId, UnixMs};
use meridian_sdk::{Client, ClientConfig, SystemClock};
use meridian_server::{Node, NodeParts};
use meridian_storage::RocksEngine;
use meridian_storage::rocks::{Closed, RocksOptions};

const NODE: NodeId = NodeId(1);
const CLUSTER: &str = "golden";

/// Waits on drop until a database is closed.
struct AwaitClose(Closed);

impl Drop for AwaitClose {
    fn drop(&mut self) {
        self.0.wait(Duration::from_secs(60));
    }
}

thread_local! {
    /// The writer thread closes a database once the test's runtime is gone, and RocksDB aborts if the process exits
    /// meanwhile. A thread-local is dropped after the runtime and before RocksDB's static objects.
    static DATABASES: RefCell<Vec<AwaitClose>> = const { RefCell::new(Vec::new()) };
}

/// The node, and its folder, which is locked while it lives.
pub(crate) struct Single {
    pub(crate) node: Node,
    pub(crate) client: Client,
    /// Alive as long as anybody uses the folder.
    pub(crate) engine: Weak<RocksEngine>,
    _folder: DataDir,
}

struct WallClock;

impl Clock for WallClock {
    fn now(&self) -> UnixMs {
        SystemClock.now()
    }
}

fn config(data: &Path, host: &str) -> Config {
    let founder = SeedNodeConfig {
        id: NODE.0,
        client: format!("{host}:7171"),
        raft: format!("{host}:7172"),
        zone: "default".into(),
    };
    let listen = ListenConfig {
        client: founder.client.clone(),
        raft: founder.raft.clone(),
        ..ListenConfig::default()
    };
    Config {
        node: NodeConfig { id: NODE.0, zone: "default".into(), data: data.into(), ready_file: None },
        cluster: ClusterConfig { name: CLUSTER.into(), nodes: vec![founder], initial_feature_level: None },
        listen,
        tls: None,
        auth: None,
        geo: None,
        raft: Default::default(),
        membership: Default::default(),
        storage: StorageConfig::default(),
        limits: Default::default(),
        log: Default::default(),
    }
}

impl Single {
    /// Starts the node on `data`, listening on the loopback address `host`.
    pub(crate) async fn start(data: &Path, host: &str) -> Self {
        Self::start_with(data, host, |_| {}).await
    }

    /// The same, with an `[auth]` section.
    #[allow(dead_code, reason = "the example that writes golden directories includes this file")]
    pub(crate) async fn start_with_auth(data: &Path, host: &str, auth: AuthConfig) -> Self {
        Self::launch(data, Config { auth: Some(auth), ..config(data, host) }, |_| {}).await
    }

    /// The same, with parts that `change` replaces.
    pub(crate) async fn start_with(data: &Path, host: &str, change: impl FnOnce(&mut NodeParts)) -> Self {
        Self::launch(data, config(data, host), change).await
    }

    async fn launch(data: &Path, config: Config, change: impl FnOnce(&mut NodeParts)) -> Self {
        let folder = DataDir::open(data, NODE, CLUSTER, || 1).expect("the folder opens");
        let engine = RocksEngine::open(&folder.engine(), &RocksOptions::default()).expect("the engine opens");
        DATABASES.with_borrow_mut(|open| open.extend(engine.closed().map(AwaitClose)));
        let engine = Arc::new(engine);
        let alive = Arc::downgrade(&engine);
        // What this machine's disk has left is no part of the story.
        let mut parts =
            NodeParts { data_dir: None, ..NodeParts::on_disk(engine, &folder, Arc::new(WallClock)) };
        change(&mut parts);
        let node = Box::pin(Node::start(config, parts)).await.expect("the node starts");
        let client = Client::new(ClientConfig::new([node.addresses().client.clone()])).expect("a client");
        Self { node, client, engine: alive, _folder: folder }
    }
}
