//! The configuration file of `meridian serve`, with its defaults and validation.
//!
//! Unknown keys are rejected. The doc comment of each key is its entry in the configuration reference, and so must be
//! understandable on its own.
#![forbid(unsafe_code)]

mod auth;
mod exposure;
mod geo;
mod limits;
mod membership;
mod tls;

use std::path::{Path, PathBuf};

use meridian_api::GroupConfig;
use meridian_model::feature::{FeatureLevel, LevelRange};
use serde::{Deserialize, Serialize};

pub use auth::{AuthConfig, JwtConfig};
pub use geo::GeoConfig;
pub use limits::{LimitsConfig, WINDOW_BYTES_MAX, WINDOW_BYTES_MIN};
pub use membership::MembershipConfig;
pub use tls::{ClientCertificates, TlsConfig};

/// The configuration of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The node's identity and data directory.
    pub node: NodeConfig,
    /// The cluster that the node forms or joins.
    pub cluster: ClusterConfig,
    /// The node's listeners and the addresses that it advertises.
    pub listen: ListenConfig,
    /// The certificates for TLS. Without this section, no connection is encrypted.
    #[serde(default)]
    pub tls: Option<TlsConfig>,
    /// Authentication and permissions. Without this section, every caller may do everything.
    #[serde(default)]
    pub auth: Option<AuthConfig>,
    /// The cluster's region name. Without this section, the cluster cannot be linked to other regions.
    #[serde(default)]
    pub geo: Option<GeoConfig>,
    /// Raft timeouts and the log cache.
    #[serde(default)]
    pub raft: RaftConfig,
    /// The automatic movement of replicas and leaders between nodes.
    #[serde(default)]
    pub membership: MembershipConfig,
    /// Storage caches and disk space limits.
    #[serde(default)]
    pub storage: StorageConfig,
    /// Limits on connections, requests and their memory.
    #[serde(default)]
    pub limits: LimitsConfig,
    /// The format and level of the node's log output.
    #[serde(default)]
    pub log: LogConfig,
}

/// The `[node]` section.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// Node id, from 1 and unique in the cluster. It is tied to the data directory and cannot be changed.
    pub id: u64,
    /// Failure zone of the node, such as a rack or an availability zone. A partition's replicas are spread over
    /// zones.
    #[serde(default = "default_zone")]
    pub zone: String,
    /// Path of the data directory, which is created if it is missing.
    pub data: PathBuf,
    /// Path of a file that the node writes once it is listening. The file contains JSON with the node's id, addresses
    /// and process id.
    #[serde(default)]
    pub ready_file: Option<PathBuf>,
}

/// The `[cluster]` section.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClusterConfig {
    /// Name of the cluster. Nodes with another cluster name are rejected. With TLS it must be usable in a host name
    /// and at most 63 bytes long.
    pub name: String,
    /// The seed nodes that form the cluster. The list must be identical on all of them.
    pub nodes: Vec<SeedNodeConfig>,
    /// Feature level at which a new cluster starts. If absent, it is the highest that all seed nodes support. It has
    /// no effect on an existing cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initial_feature_level: Option<FeatureLevel>,
}

/// One seed node in `cluster.nodes`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SeedNodeConfig {
    /// Id of the seed node, equal to its `node.id`.
    pub id: u64,
    /// Address (`host:port`) at which clients reach the seed node.
    pub client: String,
    /// Address (`host:port`) at which other nodes reach the seed node's Raft listener.
    pub raft: String,
    /// Failure zone of the seed node.
    #[serde(default = "default_zone")]
    pub zone: String,
}

/// The `[listen]` section.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListenConfig {
    /// Address (`host:port`) of the listener for clients. Port 0 picks a free port.
    pub client: String,
    /// Address (`host:port`) of the listener for other nodes of the cluster. Port 0 picks a free port.
    pub raft: String,
    /// Address (`host:port`) of a separate listener for the admin API, which is then served only there. If absent,
    /// the client listener serves it.
    #[serde(default)]
    pub admin: Option<String>,
    /// Address (`host:port`) of the HTTP listener for `/metrics` and `/healthz`, which never uses TLS. If absent,
    /// they are not served.
    #[serde(default)]
    pub metrics: Option<String>,
    /// Address (`host:port`) of the listener for other regions. Port 0 picks a free port. Requires `geo.region`. If
    /// absent, the node accepts no connections from other regions.
    #[serde(default)]
    pub geo: Option<String>,
    /// Address (`host:port`) that clients are told to connect to. If absent, it is derived from `listen.client` and
    /// the node's entry in `cluster.nodes`.
    #[serde(default)]
    pub advertise_client: Option<String>,
    /// Address (`host:port`) that other nodes are told to connect to. If absent, it is derived from `listen.raft` and
    /// the node's entry in `cluster.nodes`.
    #[serde(default)]
    pub advertise_raft: Option<String>,
    /// Geo address (`host:port`) that is written to `node.ready_file`. It has no other effect, because other regions
    /// connect to the endpoints of their links. Requires `listen.geo`.
    #[serde(default)]
    pub advertise_geo: Option<String>,
    /// Allows listeners without TLS on addresses other than loopback. Use it only on a trusted network.
    #[serde(default)]
    pub plaintext_beyond_loopback: bool,
}

/// The `[raft]` section.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RaftConfig {
    /// Interval between the heartbeats of an active group's leader, in milliseconds.
    pub heartbeat_ms: u64,
    /// Minimum election timeout in milliseconds, counted from the end of the leader lease. Must be more than twice
    /// `raft.heartbeat_ms`.
    pub election_ms_min: u64,
    /// Maximum election timeout and length of the leader lease, in milliseconds. Must be above
    /// `raft.election_ms_min`. A node that is silent for half of it is suspected of having failed.
    pub election_ms_max: u64,
    /// Size of the cache of recent log entries for all groups together, in bytes. A quarter is reserved for unapplied
    /// entries.
    pub tail_bytes: usize,
}

/// The `[storage]` section.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StorageConfig {
    /// Memory for RocksDB's block cache, in bytes.
    pub cache_bytes: usize,
    /// Memory for all RocksDB memtables together, in bytes. A journal file is two thirds of this, from 1 to 128 MiB,
    /// and crash recovery replays about one file.
    pub memtable_bytes: usize,
    /// Amount of recently written journal data that is left in the operating system's page cache, in bytes. Readers
    /// that lag further read from disk, and keep another quarter of this amount cached.
    pub page_cache_bytes: usize,
    /// Disk usage above which publishes fail with `DISK_FULL`, in percent from 1 to 100.
    pub watermark_percent: u8,
    /// Free disk space below which publishes fail with `DISK_FULL`, in bytes. On small disks it is lowered to a tenth
    /// of the disk.
    pub free_bytes_min: u64,
    /// Partition size up to which retention keeps messages that linked regions have not received yet, in bytes.
    pub unshipped_bytes_max: u64,
    /// Disables syncing to disk, so that a power loss can lose acknowledged messages. For tests only.
    pub unsafe_no_sync: bool,
}

/// The `[log]` section.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogConfig {
    /// Format of log lines: `human` or `json`.
    pub format: LogFormat,
    /// Log level: `error`, `warn`, `info`, `debug`, `trace`, or a filter such as `info,meridian_raft=debug`.
    pub level: String,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Plain text, coloured on a terminal unless `NO_COLOR` is set.
    #[default]
    Human,
    /// One JSON object per line.
    Json,
}

fn default_zone() -> String {
    "default".into()
}

impl Default for RaftConfig {
    fn default() -> Self {
        let timing = GroupConfig::default();
        Self {
            heartbeat_ms: timing.heartbeat_ms,
            election_ms_min: timing.election_ms_min,
            election_ms_max: timing.election_ms_max,
            tail_bytes: 128 * 1024 * 1024,
        }
    }
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self {
            cache_bytes: 64 * 1024 * 1024,
            memtable_bytes: 192 * 1024 * 1024,
            page_cache_bytes: 256 * 1024 * 1024,
            watermark_percent: 95,
            free_bytes_min: 256 * 1024 * 1024,
            unshipped_bytes_max: 16 * 1024 * 1024 * 1024,
            unsafe_no_sync: false,
        }
    }
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { format: LogFormat::Human, level: "info".into() }
    }
}

/// The reason why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read {path}: {error}")]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The cause.
        error: std::io::Error,
    },
    /// The file is not valid TOML, has an unknown or missing key, or has a value of the wrong type.
    #[error("{path}: {error}")]
    Parse {
        /// The path of the file.
        path: PathBuf,
        /// The location and cause.
        error: Box<toml::de::Error>,
    },
    /// A key has an invalid value.
    #[error("{field}: {why}")]
    Value {
        /// The key, with its section.
        field: &'static str,
        /// What is wrong with the value.
        why: String,
    },
}

impl Config {
    /// Reads, parses and validates a configuration file.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let text = std::fs::read_to_string(path)
            .map_err(|error| ConfigError::Read { path: path.to_path_buf(), error })?;
        let config: Config = toml::from_str(&text)
            .map_err(|error| ConfigError::Parse { path: path.to_path_buf(), error: Box::new(error) })?;
        config.check()?;
        Ok(config)
    }

    /// Validates the values and their combinations, and returns the first error.
    pub fn check(&self) -> Result<(), ConfigError> {
        let wrong = |field, why: String| Err(ConfigError::Value { field, why });
        if self.node.id == 0 {
            return wrong("node.id", "must be at least 1".into());
        }
        if self.cluster.nodes.is_empty() {
            return wrong("cluster.nodes", "must list at least one seed node".into());
        }
        let mut ids: Vec<u64> = self.cluster.nodes.iter().map(|node| node.id).collect();
        ids.sort_unstable();
        if ids.windows(2).any(|pair| pair[0] == pair[1]) || ids[0] == 0 {
            return wrong("cluster.nodes", "node ids must be unique and at least 1".into());
        }
        if let Err(error) = meridian_model::name::check("cluster.name", &self.cluster.name) {
            return wrong("cluster.name", error.to_string().trim_start_matches("cluster.name: ").into());
        }
        if self.cluster.initial_feature_level.is_some_and(|level| !LevelRange::SUPPORTED.contains(level)) {
            return wrong("cluster.initial_feature_level", format!("must be {}", LevelRange::SUPPORTED));
        }
        let raft = self.raft;
        // A follower's timer starts an election after the lease plus this timeout, which must outlast two heartbeats.
        if raft.heartbeat_ms == 0 || raft.election_ms_min <= 2 * raft.heartbeat_ms {
            return wrong(
                "raft.election_ms_min",
                "must be above twice raft.heartbeat_ms, which must not be 0".into(),
            );
        }
        if raft.election_ms_max <= raft.election_ms_min {
            return wrong("raft.election_ms_max", "must be above raft.election_ms_min".into());
        }
        if !(1..=100).contains(&self.storage.watermark_percent) {
            return wrong("storage.watermark_percent", "must be from 1 to 100".into());
        }
        self.limits.check()?;
        geo::check(self)?;
        if let Some(section) = &self.tls {
            tls::check(&self.cluster.name)?;
            section.check_trust_roots(&self.listen)?;
        }
        if let Some(auth) = &self.auth {
            auth.check()?;
        }
        exposure::check(self)
    }

    /// Describes each valid setting that leaves the node open to other machines, for the log at startup.
    pub fn exposure_warnings(&self) -> Vec<String> {
        exposure::warnings(self)
    }

    /// The timeouts for the node's Raft groups.
    pub fn timing(&self) -> GroupConfig {
        GroupConfig {
            heartbeat_ms: self.raft.heartbeat_ms,
            election_ms_min: self.raft.election_ms_min,
            election_ms_max: self.raft.election_ms_max,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"
        [node]
        id = 1
        data = "/tmp/x"
        [cluster]
        name = "test"
        nodes = [{ id = 1, client = "127.0.0.1:1", raft = "127.0.0.1:2" }]
        [listen]
        client = "127.0.0.1:0"
        raft = "127.0.0.1:0"
    "#;

    #[test]
    fn omitted_keys_get_defaults() {
        let config: Config = toml::from_str(GOOD).expect("parses");
        config.check().expect("valid");
        assert_eq!(config.storage.watermark_percent, 95);
        assert!(!config.storage.unsafe_no_sync);
    }

    #[test]
    fn unknown_keys_are_rejected() {
        let error = toml::from_str::<Config>(&GOOD.replace("id = 1\n", "id = 1\n colour = 2\n"))
            .expect_err("refused");
        assert!(error.to_string().contains("colour"), "{error}");
    }

    #[test]
    fn invalid_value_error_names_its_key() {
        let mut config: Config = toml::from_str(GOOD).expect("parses");
        config.raft.election_ms_min = 10;
        assert!(config.check().expect_err("refused").to_string().starts_with("raft.election_ms_min"));
    }

    const TLS: &str = "\n[tls]\ncertificate = \"c\"\nkey = \"k\"\nca = \"a\"\n";

    fn check_error(text: &str) -> String {
        let config: Config = toml::from_str(text).expect("parses");
        config.check().err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn plaintext_beyond_loopback_is_rejected_unless_allowed() {
        let beyond = GOOD.replace("raft = \"127.0.0.1:0\"", "raft = \"0.0.0.0:0\"");
        let refused = check_error(&beyond);
        assert!(refused.starts_with("listen.raft"), "{refused}");
        assert!(refused.contains("plaintext_beyond_loopback = true"), "{refused}");
        assert!(refused.contains("meridian certificates"), "{refused}");
        assert_eq!(check_error(&format!("{beyond}\nplaintext_beyond_loopback = true\n")), "");
        assert_eq!(check_error(&format!("{beyond}{TLS}")), "");
    }

    #[test]
    fn metrics_beyond_loopback_are_rejected_even_with_tls() {
        let refused = check_error(&format!("{GOOD}\nmetrics = \"0.0.0.0:0\"\n{TLS}"));
        assert!(refused.starts_with("listen.metrics"), "{refused}");
    }

    fn warnings(text: &str) -> Vec<String> {
        toml::from_str::<Config>(text).expect("parses").exposure_warnings()
    }

    #[test]
    fn exposed_listeners_are_warned_of_without_auth_or_tls() {
        let beyond = GOOD.replace("127.0.0.1:0", "0.0.0.0:0");
        for safe in [GOOD.to_string(), format!("{GOOD}\n[auth]"), format!("{beyond}{TLS}[auth]")] {
            assert!(warnings(&safe).is_empty(), "{safe}");
        }
        let open = warnings(&format!("{beyond}{TLS}"));
        assert!(matches!(&open[..], [only] if only.contains("(listen.client, listen.raft)")), "{open:?}");
        let plain = warnings(&format!("{beyond}\n[auth]"));
        assert_eq!(plain.len(), 2, "{plain:?}");
        assert!(
            plain[0].contains("UNENCRYPTED: listen.client") && plain[1].contains("BYPASSED"),
            "{plain:?}"
        );
    }

    #[test]
    fn trust_root_without_effect_is_rejected() {
        let (admin, optional) = ("admin = \"127.0.0.1:0\"", "client_certificates = \"optional\"");
        assert_eq!(check_error(&format!("{GOOD}{admin}{TLS}{optional}\nadmin_ca = \"a\"")), "");
        let refused = check_error(&format!("{GOOD}{TLS}{optional}\nadmin_ca = \"a\""));
        assert!(refused.starts_with("tls.admin_ca: requires `listen.admin`"), "{refused}");
        let refused = check_error(&format!("{GOOD}{TLS}client_ca = \"a\""));
        assert!(refused.starts_with("tls.client_ca: requires `tls.client_certificates`"), "{refused}");
    }

    const GEO: &str = "\n[geo]\nregion = \"eu\"\n";

    #[test]
    fn geo_listener_requires_a_region_name() {
        let listening = format!("{GOOD}\ngeo = \"127.0.0.1:0\"\n");
        assert!(check_error(&listening).starts_with("listen.geo"), "{}", check_error(&listening));
        assert_eq!(check_error(&format!("{listening}{GEO}")), "");
        assert_eq!(check_error(&format!("{GOOD}{GEO}")), "", "a node in a region needs no geo listener");
        let nowhere = check_error(&format!("{GOOD}\nadvertise_geo = \"m1.example:7175\"\n{GEO}"));
        assert!(nowhere.starts_with("listen.advertise_geo"), "{nowhere}");
    }

    #[test]
    fn geo_listener_beyond_loopback_requires_tls() {
        let beyond = format!("{GOOD}\ngeo = \"0.0.0.0:0\"\n{GEO}");
        assert!(check_error(&beyond).starts_with("listen.geo"), "{}", check_error(&beyond));
        assert_eq!(check_error(&format!("{beyond}{TLS}")), "");
    }

    #[test]
    fn invalid_region_name_is_rejected() {
        let error =
            toml::from_str::<Config>(&format!("{GOOD}\n[geo]\nregion = \"e u\"\n")).expect_err("refused");
        assert!(error.to_string().contains("region"), "{error}");
    }

    #[test]
    fn cluster_name_must_be_a_valid_host_name_with_tls() {
        let refused = check_error(&format!("{}{TLS}", GOOD.replace("\"test\"", "\"test-\"")));
        assert!(refused.starts_with("cluster.name"), "{refused}");
    }
}
