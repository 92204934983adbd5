//! `meridian dev`: a local development cluster in one process, without configuration.

mod auth;
mod regions;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use meridian_config::{
    ClusterConfig, Config, GeoConfig, LimitsConfig, ListenConfig, LogConfig, NodeConfig, RaftConfig,
    SeedNodeConfig, StorageConfig,
};
use meridian_net::descriptors::Budget;
use meridian_server::NodeError;
use meridian_server::telemetry::logs;

use crate::output::outln;
use crate::serve::{self, Cleanup, Opened, ServeError};

/// Options of `dev`.
#[derive(Args)]
pub(crate) struct DevArgs {
    /// Number of nodes per region: 1 or 3
    #[arg(long, default_value = "1", value_parser = one_or_three)]
    nodes: u64,
    /// Number of regions, all linked to each other: 1, 2 or 3
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=3))]
    regions: u16,
    /// Data directory
    #[arg(long, value_name = "DIR", default_value = "meridian-data")]
    data: PathBuf,
    /// Client port of the first node. Further nodes add 1 and 2; the Raft, metrics and geo listeners add 10, 20 and 30;
    /// further regions add 100 and 200
    #[arg(long, default_value_t = 7171)]
    port: u16,
    /// Require authentication, and print the token of a cluster administrator
    #[arg(long)]
    auth: bool,
    /// Log level: error, warn, info or debug
    #[arg(long, default_value = "warn")]
    log: String,
}

/// A node's listener. The value times 10 is its port offset.
#[derive(Clone, Copy)]
enum ListenerKind {
    Client = 0,
    Raft = 1,
    Metrics = 2,
    Geo = 3,
}

/// The distance from `--port` to the port of a listener. Regions count from 0 and nodes from 1.
fn port_offset(region: u16, node: u64, kind: ListenerKind) -> u16 {
    region * 100 + kind as u16 * 10 + (node as u16 - 1)
}

impl DevArgs {
    /// The highest `--port`, inclusive, at which every listener of this cluster has a valid port.
    fn port_max(&self) -> u16 {
        let last = if self.regions > 1 { ListenerKind::Geo } else { ListenerKind::Metrics };
        u16::MAX - port_offset(self.regions - 1, self.nodes, last)
    }

    /// A listener's address. `--port` must be at most [`Self::port_max`].
    fn address(&self, region: u16, node: u64, kind: ListenerKind) -> String {
        let port = self.port + port_offset(region, node, kind);
        format!("127.0.0.1:{port}")
    }

    fn config(&self, region: u16, node: u64) -> Config {
        let seed_node = |id| SeedNodeConfig {
            id,
            client: self.address(region, id, ListenerKind::Client),
            raft: self.address(region, id, ListenerKind::Raft),
            zone: format!("zone-{id}"),
        };
        let linked = self.regions > 1;
        let (name, data) = match linked {
            true => (regions::name(region).to_string(), self.data.join(regions::name(region).name())),
            false => ("dev".into(), self.data.clone()),
        };
        Config {
            node: NodeConfig {
                id: node,
                zone: format!("zone-{node}"),
                data: data.join(format!("node-{node}")),
                ready_file: None,
            },
            cluster: ClusterConfig {
                name,
                nodes: (1..=self.nodes).map(seed_node).collect(),
                initial_feature_level: None,
            },
            geo: linked.then(|| GeoConfig::new(regions::name(region))),
            listen: ListenConfig {
                client: self.address(region, node, ListenerKind::Client),
                raft: self.address(region, node, ListenerKind::Raft),
                metrics: Some(self.address(region, node, ListenerKind::Metrics)),
                geo: linked.then(|| self.address(region, node, ListenerKind::Geo)),
                ..ListenConfig::default()
            },
            tls: None,
            auth: self.auth_config(),
            raft: RaftConfig::default(),
            membership: Default::default(),
            storage: StorageConfig { memtable_bytes: 64 * 1024 * 1024, ..StorageConfig::default() },
            limits: LimitsConfig::default(),
            log: LogConfig { level: self.log.clone(), ..LogConfig::default() },
        }
    }
}

/// Runs the development cluster until it receives a stop signal or a node fails.
pub(crate) async fn run(args: DevArgs, cleanup: &mut Cleanup) -> ExitCode {
    let (port, port_max) = (args.port, args.port_max());
    if port > port_max {
        let offset = u16::MAX - port_max;
        eprintln!(
            "meridian: --port {port} is too high: this cluster also listens on ports up to {offset} above it; \
             use at most {port_max}"
        );
        return ExitCode::from(2);
    }
    let log = args.config(0, 1).log;
    logs::install(&log);
    let ended = run_cluster(&args, &mut cleanup.opened).await;
    cleanup.note(ended, log.format)
}

async fn run_cluster(args: &DevArgs, opened: &mut Vec<Opened>) -> Result<(), ServeError> {
    let stop_signal = serve::stop_signal().map_err(ServeError::Signals)?;
    let budget = Budget::claim(&args.config(0, 1), usize::from(args.regions) * args.nodes as usize)?;
    let path = args.token_file().display().to_string();
    let token = args.bootstrap_token().map_err(|error| ServeError::BootstrapToken { path, error })?;
    let token = token.as_deref();
    let mut nodes = Vec::new();
    for region in 0..args.regions {
        for id in 1..=args.nodes {
            nodes.push(serve::start(args.config(region, id), budget, opened).await?);
        }
    }
    match args.regions {
        1 => args.print_banner(token),
        _ => {
            args.link(token).await.map_err(ServeError::Linking)?;
            args.print_regions_banner(token);
        }
    }
    outln!("Stop it with Ctrl-C; the data is kept.");
    let failure = {
        let failures = nodes.iter_mut().map(|node| Box::pin(node.failed()));
        tokio::select! {
            () = stop_signal => None,
            (error, nth, _) = futures::future::select_all(failures) => Some((error, nth)),
        }
    };
    if let Some((NodeError::RolledBack(found), nth)) = &failure {
        let config = args.config((*nth as u64 / args.nodes) as u16, nodes[*nth].id().0);
        serve::restart_after_rollback(&config.node.data, found);
    }
    for node in nodes {
        node.stop().await;
    }
    failure.map_or(Ok(()), |(error, _)| Err(error.into()))
}

impl DevArgs {
    /// Prints the addresses and example commands for a single region.
    fn print_banner(&self, token: Option<&str>) {
        let first = self.address(0, 1, ListenerKind::Client);
        outln!("A cluster of {} is running; its data is in {}.", count(self.nodes), self.data.display());
        outln!();
        outln!("  clients      {first}");
        outln!("  metrics      http://{}/metrics", self.address(0, 1, ListenerKind::Metrics));
        outln!();
        self.print_introduction("Try in another terminal:", token);
        let server = if self.port == 7171 { String::new() } else { format!(" --server {first}") };
        outln!("  meridian{server} topic create hello");
        outln!("  echo 'hello, world' | meridian{server} publish hello");
        outln!("  meridian{server} read hello");
        outln!();
    }
}

/// Parses `--nodes`. Two nodes are rejected because they tolerate no more failures than one.
fn one_or_three(nodes: &str) -> Result<u64, String> {
    match nodes {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("use 1 for a single node, or 3 to tolerate one node failure".into()),
    }
}

fn count(nodes: u64) -> String {
    match nodes {
        1 => "one node".into(),
        n => format!("{n} nodes"),
    }
}
