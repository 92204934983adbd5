//! `meridian dev`: the embedded playground. One process, no configuration, data kept in a folder.

mod regions;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use meridian_config::{
    ClusterConfig, Config, FounderConfig, GeoConfig, LimitsConfig, ListenConfig, LogConfig, NodeConfig,
    RaftConfig, StorageConfig,
};
use meridian_daemon::NodeError;
use meridian_daemon::descriptors::Budget;
use meridian_daemon::telemetry::logs;

use crate::serve::{self, Afterwards, Opened, ServeError};

/// Options of the playground.
#[derive(Args)]
pub(crate) struct DevArgs {
    /// How many nodes: 1 or 3
    #[arg(long, default_value = "1", value_parser = one_or_three)]
    nodes: u64,
    /// How many regions, each of so many nodes and linked to each other: 1, 2 or 3
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=3))]
    regions: u16,
    /// Where the data is kept
    #[arg(long, value_name = "FOLDER", default_value = "meridian-data")]
    data: PathBuf,
    /// The first client port; nodes take the following ones, raft, metrics and geo listeners those above, further regions
    /// those 100 and 200 above
    #[arg(long, default_value_t = 7171)]
    port: u16,
    /// How much to log: error, warn, info, debug
    #[arg(long, default_value = "warn")]
    log: String,
}

/// What an address is for.
#[derive(Clone, Copy)]
enum Kind {
    Client = 0,
    Raft = 1,
    Metrics = 2,
    Geo = 3,
}

impl DevArgs {
    fn address(&self, region: u16, node: u64, kind: Kind) -> String {
        let port = self.port + region * 100 + kind as u16 * 10 + (node as u16 - 1);
        format!("127.0.0.1:{port}")
    }

    fn config(&self, region: u16, node: u64) -> Config {
        let founder = |id| FounderConfig {
            id,
            client: self.address(region, id, Kind::Client),
            raft: self.address(region, id, Kind::Raft),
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
                nodes: (1..=self.nodes).map(founder).collect(),
                initial_feature_level: None,
            },
            geo: linked.then(|| GeoConfig { region: regions::name(region) }),
            listen: ListenConfig {
                client: self.address(region, node, Kind::Client),
                raft: self.address(region, node, Kind::Raft),
                metrics: Some(self.address(region, node, Kind::Metrics)),
                geo: linked.then(|| self.address(region, node, Kind::Geo)),
                ..ListenConfig::default()
            },
            tls: None,
            raft: RaftConfig::default(),
            membership: Default::default(),
            storage: StorageConfig { memtable_bytes: 64 * 1024 * 1024, ..StorageConfig::default() },
            limits: LimitsConfig::default(),
            log: LogConfig { level: self.log.clone(), ..LogConfig::default() },
        }
    }
}

/// Runs the playground until it is told to stop.
pub(crate) async fn run(args: DevArgs, afterwards: &mut Afterwards) -> ExitCode {
    let log = args.config(0, 1).log;
    logs::install(&log);
    let ended = play(&args, &mut afterwards.opened).await;
    afterwards.note(ended, log.format)
}

async fn play(args: &DevArgs, opened: &mut Vec<Opened>) -> Result<(), ServeError> {
    let told_to_stop = serve::told_to_stop().map_err(ServeError::Signals)?;
    let budget = Budget::claim(&args.config(0, 1), usize::from(args.regions) * args.nodes as usize)?;
    let mut nodes = Vec::new();
    for region in 0..args.regions {
        for id in 1..=args.nodes {
            nodes.push(serve::start(args.config(region, id), budget, opened).await?);
        }
    }
    match args.regions {
        1 => args.invite(),
        _ => {
            args.link().await.map_err(ServeError::Linking)?;
            args.invite_to_regions();
        }
    }
    println!("Stop it with Ctrl-C; the data stays.");
    let failure = {
        let failures = nodes.iter_mut().map(|node| Box::pin(node.failed()));
        tokio::select! {
            () = told_to_stop => None,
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
    /// What to do with one region.
    fn invite(&self) {
        let first = self.address(0, 1, Kind::Client);
        println!("A cluster of {} runs here; its data is in {}.", count(self.nodes), self.data.display());
        println!();
        println!("  clients      {first}");
        println!("  metrics      http://{}/metrics", self.address(0, 1, Kind::Metrics));
        println!();
        println!("Try in another terminal:");
        let server = if self.port == 7171 { String::new() } else { format!(" --server {first}") };
        println!("  meridian{server} topic create hello");
        println!("  echo 'hello, world' | meridian{server} publish hello");
        println!("  meridian{server} read hello");
        println!();
    }
}

/// Two nodes survive no more than one does, so there is no such playground.
fn one_or_three(nodes: &str) -> Result<u64, String> {
    match nodes {
        "1" => Ok(1),
        "3" => Ok(3),
        _ => Err("1 for a lone node, or 3, of which any one may fail".into()),
    }
}

fn count(nodes: u64) -> String {
    match nodes {
        1 => "one node".into(),
        n => format!("{n} nodes"),
    }
}
