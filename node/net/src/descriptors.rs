//! The file descriptor budget.
//!
//! Storage stops the node when it cannot open a file, so everything that holds descriptors gets a bound at startup, and
//! the bounds together stay within the limit of the process.

use meridian_config::{Config, LimitsConfig};
use meridian_model::limits::{LINKS_MAX, NODES_MAX};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The soft limit is raised to the hard one, but no further than this: the kernel refuses an unlimited one.
const SOFT_LIMIT_MAX: u64 = 1 << 20;
/// Opened by the process after the budget is made: name resolution, TLS files, the ready file.
const PER_PROCESS: usize = 8;
/// Held by a node at any load: its listeners and a connection at each that is being refused, locks, RocksDB's
/// directories, logs and manifest, and the files being written.
const PER_NODE: usize = 40;
/// Connections from one node to another: two peer streams, the shared channel, and one that is being replaced.
const PER_PEER: usize = 4;
/// RocksDB's `max_open_files`, where descriptors are plenty.
const TABLES_MAX: usize = 512;
/// Journal files kept open for readers, where descriptors are plenty.
const JOURNAL_FILES_MAX: usize = 128;
/// Files that reads and compactions in progress hold beyond those two caches.
const FILES_IN_USE_MAX: usize = 256;

/// Why no file descriptor budget could be made.
#[derive(Debug, thiserror::Error)]
pub enum BudgetError {
    /// The limit does not cover the least that the nodes of this process need.
    #[error(
        "the limit of open files is {limit}, but at least {needed} are needed, and {wanted} for the configured \
         limits; raise the hard limit (`ulimit -Hn`, or `LimitNOFILE` under systemd)"
    )]
    TooLow {
        /// The limit, after raising it.
        limit: usize,
        /// The lowest limit that is accepted.
        needed: usize,
        /// The lowest limit at which nothing is lowered.
        wanted: usize,
    },
}

/// The limits on one node's file descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// The configured limits, with connection bounds lowered where the descriptors do not suffice.
    pub limits: LimitsConfig,
    /// RocksDB's `max_open_files`.
    pub open_tables_max: usize,
    /// Journal files kept open for readers.
    pub open_journal_files_max: usize,
}

impl Budget {
    /// Raises the soft limit of open files and divides it evenly among `nodes` nodes of this process, each configured
    /// like `config`. Logs one warning if a bound had to be lowered.
    pub fn claim(config: &Config, nodes: usize) -> Result<Self, BudgetError> {
        let limit = raise_limit();
        // Whatever was inherited counts too. Without `/proc` the standard streams and the runtime are assumed.
        let open = std::fs::read_dir("/proc/self/fd").map_or(16, Iterator::count);
        let plan = Plan::new(config, nodes, limit, open)?;
        if limit < plan.wanted {
            tracing::warn!(
                limit,
                wanted = plan.wanted,
                lowered = plan.lowered.join(", "),
                "the limit of open files is too low for the configured limits; raise the hard limit (`ulimit -Hn`, or \
                 `LimitNOFILE` under systemd)"
            );
        }
        Ok(plan.budget)
    }
}

/// Raises the soft limit as far as is allowed, and returns it.
fn raise_limit() -> usize {
    let limit = getrlimit(Resource::Nofile);
    // `None` means unlimited.
    let mut soft = limit.current.unwrap_or(u64::MAX);
    let raised = limit.maximum.unwrap_or(u64::MAX).min(SOFT_LIMIT_MAX);
    if raised > soft && setrlimit(Resource::Nofile, Rlimit { current: Some(raised), ..limit }).is_ok() {
        soft = raised;
    }
    usize::try_from(soft).unwrap_or(usize::MAX)
}

/// One use of descriptors.
struct Share<'a> {
    name: &'static str,
    /// The requested number, and after the division the granted number.
    bound: &'a mut usize,
    /// The minimum with which the node works.
    least: usize,
    /// The default request. More is granted only once every share has its default.
    usual: usize,
}

/// A budget, with the bounds that were lowered to reach it.
struct Plan {
    budget: Budget,
    /// The lowest limit at which nothing is lowered.
    wanted: usize,
    /// A description of each lowered bound.
    lowered: Vec<String>,
}

impl Plan {
    /// Divides `limit` descriptors, of which `open` are in use.
    fn new(config: &Config, nodes: usize, limit: usize, open: usize) -> Result<Self, BudgetError> {
        let mut budget = Budget {
            limits: config.limits,
            open_tables_max: TABLES_MAX,
            open_journal_files_max: JOURNAL_FILES_MAX,
        };
        // Nothing enforces these three; they are left free. An audit opens a connection beside that of each link.
        let mut reserves = [FILES_IN_USE_MAX, PER_PEER * (NODES_MAX - 1), 2 * LINKS_MAX];
        let mut shares = shares(config, &mut budget, &mut reserves);
        let wishes = |wish: fn(&Share<'_>) -> usize| -> Vec<usize> {
            shares.iter().map(|share| wish(share).min(*share.bound).min(SOFT_LIMIT_MAX as usize)).collect()
        };
        let (least, all) = (wishes(|share| share.least), wishes(|_| usize::MAX));
        let usual = wishes(|share| share.usual.max(share.least));
        let total = |each: &[usize]| open + PER_PROCESS + nodes * (PER_NODE + each.iter().sum::<usize>());
        let (needed, wanted) = (total(&least), total(&all));
        if limit < needed {
            return Err(BudgetError::TooLow { limit, needed, wanted });
        }
        let available = (limit - open - PER_PROCESS) / nodes - PER_NODE;
        let granted = grow(&grow(&least, &usual, available), &all, available);
        let mut lowered = Vec::new();
        for (share, granted) in
            shares.iter_mut().zip(granted).filter(|(share, granted)| *granted < *share.bound)
        {
            lowered.push(format!("{} from {} to {granted}", share.name, share.bound));
            *share.bound = granted;
        }
        Ok(Self { budget, wanted, lowered })
    }
}

/// The uses of descriptors that a node with this configuration has.
fn shares<'a>(config: &Config, budget: &'a mut Budget, reserves: &'a mut [usize; 3]) -> Vec<Share<'a>> {
    let Budget { limits, open_tables_max, open_journal_files_max } = budget;
    let [files_in_use, to_nodes, to_regions] = reserves;
    let (listen, default) = (&config.listen, LimitsConfig::default());
    let peers = config.cluster.nodes.iter().filter(|node| node.id != config.node.id).count().max(2);
    let mut shares = Vec::new();
    let mut add = |name, bound: &'a mut usize, least, default: Option<usize>| {
        shares.push(Share { name, least, usual: default.unwrap_or(*bound), bound });
    };
    let (clients, raft) = (&mut limits.client_connections_max, &mut limits.raft_connections_max);
    add("limits.client_connections_max", clients, 8, Some(default.client_connections_max));
    add("limits.raft_connections_max", raft, PER_PEER * peers, Some(default.raft_connections_max));
    if listen.admin.is_some() {
        let admin = &mut limits.admin_connections_max;
        add("limits.admin_connections_max", admin, 2, Some(default.admin_connections_max));
    }
    if listen.metrics.is_some() {
        let metrics = &mut limits.metrics_connections_max;
        add("limits.metrics_connections_max", metrics, 2, Some(default.metrics_connections_max));
    }
    if listen.geo.is_some() {
        let regions = &mut limits.geo_connections_max;
        add("limits.geo_connections_max", regions, 6, Some(default.geo_connections_max));
        let (unauthenticated, usual) =
            (&mut limits.geo_unauthenticated_connections_max, default.geo_unauthenticated_connections_max);
        add("limits.geo_unauthenticated_connections_max", unauthenticated, 2, Some(usual));
    }
    // RocksDB takes no less than 20.
    add("open RocksDB files", open_tables_max, 20, None);
    add("open journal files", open_journal_files_max, 4, None);
    add("reserve for reads and compactions", files_in_use, 8, None);
    add("reserve for connections to nodes", to_nodes, PER_PEER * peers, None);
    if config.geo.is_some() {
        add("reserve for connections to regions", to_regions, 3, None);
    }
    shares
}

/// Raises each of `from` towards its target in `to`, all by the same fraction, as far as `available` goes in total.
fn grow(from: &[usize], to: &[usize], available: usize) -> Vec<usize> {
    let (have, want): (usize, usize) = (from.iter().sum(), to.iter().sum());
    if want <= available {
        return to.to_vec();
    }
    from.iter().zip(to).map(|(from, to)| from + (to - from) * (available - have) / (want - have)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPEN: usize = 10;

    /// A node with every listener, in a cluster of three.
    fn config() -> Config {
        let seed = |id| format!("{{ id = {id}, client = \"127.0.0.1:{id}\", raft = \"127.0.0.1:1{id}\" }}");
        let listeners =
            ["client", "raft", "admin", "metrics", "geo"].map(|key| format!("{key} = \"127.0.0.1:0\"\n"));
        let text = format!(
            "[node]\nid = 1\ndata = \"data\"\n[cluster]\nname = \"test\"\nnodes = [{}]\n\
             [geo]\nregion = \"eu\"\n[listen]\n{}",
            [1, 2, 3].map(seed).join(", "),
            listeners.concat()
        );
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), text).expect("written");
        Config::load(file.path()).expect("valid")
    }

    fn enforced(Budget { limits, open_tables_max, open_journal_files_max }: Budget) -> [usize; 8] {
        [
            limits.client_connections_max,
            limits.raft_connections_max,
            limits.admin_connections_max,
            limits.metrics_connections_max,
            limits.geo_connections_max,
            limits.geo_unauthenticated_connections_max,
            open_tables_max,
            open_journal_files_max,
        ]
    }

    #[test]
    fn bounds_stay_within_every_accepted_limit() {
        let config = config();
        for nodes in [1, 3, 9] {
            let Err(BudgetError::TooLow { needed, wanted, .. }) = Plan::new(&config, nodes, 0, OPEN) else {
                panic!("a limit of 0 is accepted");
            };
            assert!(Plan::new(&config, nodes, needed - 1, OPEN).is_err());
            for limit in (needed..wanted).step_by(7) {
                let plan = Plan::new(&config, nodes, limit, OPEN).expect("enough");
                let bounds = enforced(plan.budget);
                let to_peers = 2 * PER_PEER;
                assert!(
                    OPEN + nodes * (PER_NODE + to_peers + bounds.iter().sum::<usize>()) < limit,
                    "{bounds:?}"
                );
                assert!(!bounds.contains(&0) && !plan.lowered.is_empty(), "{limit}: {bounds:?}");
            }
            let ample = Plan::new(&config, nodes, wanted, OPEN).expect("enough");
            assert_eq!((ample.budget.limits, ample.lowered), (config.limits, Vec::new()));
        }
    }

    #[test]
    fn raised_client_bound_takes_nothing_from_storage_or_peers() {
        let mut config = config();
        config.limits.client_connections_max = 8_000;
        let plan = Plan::new(&config, 1, 4_096, OPEN).expect("enough");
        let clients = plan.budget.limits.client_connections_max;
        assert_eq!(plan.lowered, [format!("limits.client_connections_max from 8000 to {clients}")]);
        assert!(clients > 2_000, "{clients}");
    }
}
