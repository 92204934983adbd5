//! `meridian serve`: runs one node on the real disk, network and clock.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use meridian_cluster::data_dir::{DataDir, DataDirError};
use meridian_config::{Config, ConfigError, LogFormat};
use meridian_model::{Clock, NodeId, UnixMs};
use meridian_net::descriptors::{Budget, BudgetError};
use meridian_raft::rollback::RolledBack;
use meridian_raft::runtime::next_random;
use meridian_server::telemetry::logs;
use meridian_server::{Node, NodeError, NodeParts};
use meridian_storage::rocks::{Closed, RocksOptions};
use meridian_storage::{EngineError, RocksEngine};

use crate::allocator;

/// The machine's clock.
struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> UnixMs {
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        UnixMs(since.map_or(0, |since| since.as_millis() as u64))
    }
}

/// Why `serve` stopped, other than on a signal.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServeError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Descriptors(#[from] BudgetError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error("cannot open the storage engine in data directory {path}: {error}")]
    Engine { path: String, error: EngineError },
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("cannot install the signal handlers: {0}")]
    Signals(std::io::Error),
    #[error("cannot link the regions: {0}")]
    Linking(meridian_sdk::Error),
    #[error("cannot read or create the bootstrap token file {path}: {error}")]
    BootstrapToken { path: String, error: std::io::Error },
    #[error("cannot write the ready file {path}: {error}")]
    Ready { path: String, error: std::io::Error },
}

/// A locked data directory with its open database.
pub(crate) struct Opened {
    data_dir: DataDir,
    closed: Option<Closed>,
}

impl Opened {
    /// Waits for the database to close, then unlocks the directory. Call this after the runtime has shut down, because
    /// its tasks hold the database.
    fn close(self) {
        const CLOSE_MAX: Duration = Duration::from_secs(2);
        if self.closed.is_some_and(|closed| !closed.wait(CLOSE_MAX)) {
            let folder = self.data_dir.path().display();
            tracing::warn!(%folder, "closing the database timed out; the next start recovers as after a crash");
        }
    }
}

/// Cleanup that must run after the runtime has shut down.
#[derive(Default)]
pub(crate) struct Cleanup {
    /// The data directories to close.
    pub(crate) opened: Vec<Opened>,
    /// The error that stopped the node, if any, and the log format to report it in.
    failure: Option<(ServeError, LogFormat)>,
}

impl Cleanup {
    /// Stores a failure for [`Self::finish`] to report, and returns the exit code. Tasks keep logging until the runtime
    /// has shut down, and operators look for the cause of an exit in the last line.
    pub(crate) fn note(&mut self, ended: Result<(), ServeError>, format: LogFormat) -> ExitCode {
        self.failure = ended.err().map(|error| (error, format));
        if self.failure.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
    }

    /// Closes the data directories and reports the failure once: as plain text, or as a log record if logs are JSON.
    pub(crate) fn finish(self) {
        self.opened.into_iter().for_each(Opened::close);
        match self.failure {
            Some((error, LogFormat::Human)) => eprintln!("meridian: {error}"),
            Some((error, LogFormat::Json)) => tracing::error!(%error, "node is exiting after an error"),
            None => {}
        }
    }
}

/// Runs a node until it receives a stop signal or fails.
pub(crate) async fn run(path: &Path, cleanup: &mut Cleanup) -> ExitCode {
    let config = match Config::load(path) {
        Ok(config) => config,
        Err(error) => {
            eprintln!("meridian: {error}");
            return ExitCode::from(2);
        }
    };
    logs::install(&config.log);
    for warning in config.exposure_warnings() {
        tracing::warn!("{warning}");
    }
    let format = config.log.format;
    let ended = serve(config, &mut cleanup.opened).await;
    cleanup.note(ended, format)
}

async fn serve(config: Config, opened: &mut Vec<Opened>) -> Result<(), ServeError> {
    let data = config.node.data.clone();
    let ready_file = config.node.ready_file.clone();
    // Install the handlers before anything announces that the node is running.
    let stop_signal = stop_signal().map_err(ServeError::Signals)?;
    let budget = Budget::claim(&config, 1)?;
    let mut node = start(config, budget, opened).await?;
    if let Some(path) = ready_file {
        let ready = serde_json::json!({
            "node": node.id().0,
            "client": node.addresses().client,
            "raft": node.addresses().raft,
            "admin": node.admin_address(),
            "metrics": node.metrics_address(),
            "geo": node.geo_address(),
            "pid": std::process::id(),
        });
        // Write a temporary file and rename it, so that a watcher never reads a partial file.
        let temporary = path.with_extension("new");
        let written =
            std::fs::write(&temporary, ready.to_string()).and_then(|()| std::fs::rename(&temporary, &path));
        written.map_err(|error| ServeError::Ready { path: path.display().to_string(), error })?;
    }
    let failure = tokio::select! {
        () = stop_signal => None,
        error = node.failed() => Some(error),
    };
    let Some(failure) = failure else {
        tracing::info!("stopping");
        node.leave().await;
        return Ok(());
    };
    if let NodeError::Engine(EngineError::Corruption(why) | EngineError::DamagedValue(why)) = &failure {
        tracing::error!(why, "the stored data is corrupt and will be quarantined at the next start");
        if let Err(error) = DataDir::condemn(&data, why) {
            tracing::error!(%error, directory = %data.display(), "cannot mark the data for quarantine");
        }
    }
    if let NodeError::RolledBack(found) = &failure {
        restart_after_rollback(&data, found);
    }
    Err(failure.into())
}

/// Marks a rolled-back data directory for quarantine and replaces this process with a new run of the same command,
/// which quarantines the data and joins the cluster empty. Returns only if that fails.
pub(crate) fn restart_after_rollback(data: &Path, found: &RolledBack) {
    tracing::error!(%found, "this node restarts, quarantines its data and joins again with new replicas");
    let program = DataDir::condemn(data, &found.to_string()).and_then(|()| std::env::current_exe());
    let error = match program {
        Ok(program) => Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    };
    tracing::error!(%error, "this node cannot restart itself: start it again");
}

/// Opens the data directory, quarantines corrupt data and starts the node. The directory stays locked in `opened`.
pub(crate) async fn start(
    mut config: Config,
    budget: Budget,
    opened: &mut Vec<Opened>,
) -> Result<Node, ServeError> {
    config.limits = budget.limits;
    let id = NodeId(config.node.id);
    let name = config.cluster.name.clone();
    let mut data_dir = DataDir::open(&config.node.data, id, &name, random_u128)?;
    data_dir.renew_if_engine_is_gone(id, &name, random_u128)?;
    let options = RocksOptions {
        cache_bytes: config.storage.cache_bytes,
        memtable_bytes: config.storage.memtable_bytes,
        page_cache_bytes: config.storage.page_cache_bytes,
        open_tables_max: budget.open_tables_max,
        open_journal_files_max: budget.open_journal_files_max,
        unsafe_no_sync: config.storage.unsafe_no_sync,
    };
    if options.unsafe_no_sync {
        tracing::warn!("storage.unsafe_no_sync is set: acknowledged messages WILL be lost when power fails");
    }
    let engine = match data_dir.condemned() {
        Some(why) => Err(EngineError::Corruption(why)),
        None => RocksEngine::open(&data_dir.engine(), &options),
    };
    let cannot_open = |error| ServeError::Engine { path: config.node.data.display().to_string(), error };
    let engine = match engine {
        Err(EngineError::Corruption(why)) => {
            let quarantine = data_dir.quarantine(id, &name, random_u128)?;
            tracing::error!(
                why,
                quarantine = %quarantine.display(),
                "the stored data is corrupt and was quarantined; this node rejoins with an empty directory"
            );
            RocksEngine::open(&data_dir.engine(), &options).map_err(cannot_open)?
        }
        other => other.map_err(cannot_open)?,
    };
    let closed = engine.closed();
    let parts = NodeParts {
        release_memory: allocator::release,
        ..NodeParts::on_disk(Arc::new(engine), &data_dir, Arc::new(SystemClock))
    };
    let incarnation = data_dir.incarnation();
    // Record it first: `Node::start` may fail after other tasks already hold the engine.
    opened.push(Opened { data_dir, closed });
    let node = Node::start(config, parts).await?;
    tracing::info!(
        node = %node.id(),
        client = node.addresses().client,
        raft = node.addresses().raft,
        %incarnation,
        "listening"
    );
    Ok(node)
}

pub(crate) fn random_u128() -> u128 {
    u128::from(next_random()) << 64 | u128::from(next_random())
}

/// Returns a future that completes on SIGINT or SIGTERM. After this call those signals no longer kill the process.
pub(crate) fn stop_signal() -> std::io::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}
