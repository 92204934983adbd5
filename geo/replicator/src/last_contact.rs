//! Persists the last known state of other regions' logs.
//!
//! A node that restarts after a region was lost can then still report what is missing here (GEO-7). The file is not
//! synced: an older version only reports a longer time since the last contact.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use meridian_geo_link::{InboundLog, LinkReceiver, PartitionName};
use meridian_geo_protocol::link::Lag;
use meridian_model::{Clock, LogId, Offset, Region, TopicName, UnixMs};
use serde::{Deserialize, Serialize};

/// The file's name in the data directory.
const FILE: &str = "regions-heard";
/// The version this build writes, and the only one it reads.
const VERSION: u32 = 1;
/// How often the file is written.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct StoredState {
    version: u32,
    /// When the file was written.
    at: UnixMs,
    logs: Vec<StoredLog>,
}

/// The stored form of an [`InboundLog`].
#[derive(Serialize, Deserialize)]
struct StoredLog {
    topic: TopicName,
    partition: u32,
    log: LogId,
    origin: Region,
    watermark: Offset,
    /// Messages, bytes and milliseconds.
    lag: Option<(u64, u64, u64)>,
    silent_ms: Option<u64>,
}

/// Loads the state saved before the node started. Returns nothing if there is no file that this build can read.
pub(super) fn load(directory: &Path, now: UnixMs) -> Vec<InboundLog> {
    let stored = std::fs::read(directory.join(FILE)).ok();
    let stored = stored.and_then(|bytes| postcard::from_bytes::<StoredState>(&bytes).ok());
    let Some(StoredState { at, logs, .. }) = stored.filter(|stored| stored.version == VERSION) else {
        return Vec::new();
    };
    let since_ms = now.0.saturating_sub(at.0);
    let log = |stored: StoredLog| InboundLog {
        place: PartitionName { topic: stored.topic, partition: stored.partition },
        log: stored.log,
        origin: stored.origin,
        watermark: stored.watermark,
        lag: stored.lag.map(|(messages, bytes, ms)| Lag { messages, bytes, ms }),
        silent_ms: stored.silent_ms.map(|ms| ms.saturating_add(since_ms)),
    };
    logs.into_iter().map(log).collect()
}

fn save(directory: &Path, now: UnixMs, logs: Vec<InboundLog>) -> io::Result<()> {
    let log = |heard: InboundLog| StoredLog {
        topic: heard.place.topic,
        partition: heard.place.partition,
        log: heard.log,
        origin: heard.origin,
        watermark: heard.watermark,
        lag: heard.lag.map(|lag| (lag.messages, lag.bytes, lag.ms)),
        silent_ms: heard.silent_ms,
    };
    let stored = StoredState { version: VERSION, at: now, logs: logs.into_iter().map(log).collect() };
    let bytes = postcard::to_stdvec(&stored).map_err(io::Error::other)?;
    // Write a temporary file and rename it, so that no reader sees a partial file.
    let temporary = directory.join(format!("{FILE}.new"));
    std::fs::write(&temporary, bytes)?;
    std::fs::rename(&temporary, directory.join(FILE))
}

/// Saves the state periodically and never returns. Saves nothing if there is no data directory.
pub(super) async fn save_periodically(
    receiver: Arc<LinkReceiver>,
    directory: Option<PathBuf>,
    clock: Arc<dyn Clock>,
) {
    let Some(directory) = directory else { return std::future::pending().await };
    loop {
        tokio::time::sleep(SAVE_INTERVAL).await;
        let (logs, now, directory) = (receiver.heard(), clock.now(), directory.clone());
        if logs.is_empty() {
            continue;
        }
        let saved = tokio::task::spawn_blocking(move || save(&directory, now, logs)).await;
        if let Ok(Err(error)) = saved {
            tracing::debug!(file = FILE, %error, "could not save the last known state of other regions");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_contact_survives_a_restart_and_counts_the_downtime() {
        let directory = tempfile::tempdir().expect("a directory");
        assert_eq!(load(directory.path(), UnixMs(1)), [], "nothing is saved yet");
        let heard = InboundLog {
            place: PartitionName { topic: TopicName::new("t", "n", "t").expect("a name"), partition: 3 },
            log: LogId::from_u128(7),
            origin: Region::parse("us").expect("a name"),
            watermark: Offset(40),
            lag: Some(Lag { messages: 7, bytes: 900, ms: 50 }),
            silent_ms: Some(2_000),
        };
        save(directory.path(), UnixMs(10_000), vec![heard.clone()]).expect("written");
        let later = InboundLog { silent_ms: Some(62_000), ..heard };
        assert_eq!(load(directory.path(), UnixMs(70_000)), [later]);
        std::fs::write(directory.path().join(FILE), [9; 40]).expect("written");
        assert_eq!(load(directory.path(), UnixMs(70_000)), [], "an unreadable file is ignored");
    }
}
