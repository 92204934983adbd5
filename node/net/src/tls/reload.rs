//! Reloads the TLS files while the node runs; new connections use the new certificates.

use std::sync::Arc;
use std::time::Duration;

use meridian_raft::Supervisor;
use rustls::pki_types::UnixTime;
use tokio::task::JoinHandle;

use super::Tls;
use super::files::Contents;

/// How often the files are read.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What one poll of the files did.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Polled {
    /// Nothing that is worth a log line.
    Quiet,
    /// New files are in use.
    Reloaded,
    /// The files cannot be used, and this reason has not been reported for them yet.
    Rejected(String),
    /// Rejected files were replaced by those in use.
    Restored,
}

/// Compares the files with those in use, poll by poll.
pub(super) struct Watcher {
    tls: Arc<Tls>,
    /// The files at the previous poll.
    previous: Contents,
    /// The files that were rejected last, and why.
    rejected: Option<(Contents, String)>,
}

impl Watcher {
    pub(super) fn new(tls: Arc<Tls>) -> Self {
        let previous = tls.current.read().contents.clone();
        Self { tls, previous, rejected: None }
    }

    /// Reads the files, which blocks. Rejected files are verified again at every poll: they may become valid with time.
    pub(super) fn poll(&mut self, now: UnixTime) -> Polled {
        let contents = Contents::read(&self.tls.config);
        if contents != self.previous {
            // They may still be being written, and the first half of a trust file is a valid trust file.
            self.previous = contents;
            return Polled::Quiet;
        }
        if contents == self.tls.current.read().contents {
            return self.rejected.take().map_or(Polled::Quiet, |_| Polled::Restored);
        }
        let Err(error) = self.tls.reload(contents.clone(), now) else {
            self.rejected = None;
            return Polled::Reloaded;
        };
        let rejected = Some((contents, error.to_string()));
        if rejected == self.rejected {
            return Polled::Quiet;
        }
        self.rejected = rejected;
        Polled::Rejected(error.to_string())
    }
}

impl Tls {
    /// Spawns the task that polls the files. It also picks up changes made since they were loaded.
    pub fn watch(self: &Arc<Self>, supervisor: &Supervisor) -> JoinHandle<()> {
        let mut watcher = Watcher::new(Arc::clone(self));
        supervisor.spawn("certificate reload", async move {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                let polling = tokio::task::spawn_blocking(move || (watcher.poll(UnixTime::now()), watcher));
                // The runtime is shutting down.
                let Ok((polled, returned)) = polling.await else { return };
                watcher = returned;
                match polled {
                    Polled::Quiet => {}
                    Polled::Reloaded => {
                        tracing::info!("loaded new certificates; they apply to new connections")
                    }
                    Polled::Rejected(error) => tracing::error!(
                        %error,
                        "THE NEW CERTIFICATES CANNOT BE USED; this node keeps using the old ones"
                    ),
                    Polled::Restored => tracing::info!("the TLS files match the certificates in use again"),
                }
            }
        })
    }
}
