//! Measures synced writes of the storage engine, at the maximum or a fixed rate.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde::Serialize;

use crate::BenchError;
use crate::latency::{Latency, Percentiles};
use crate::random::SplitMix64;

/// Size of the random pool that writes are sliced from.
const POOL_BYTES: usize = 16 * 1024 * 1024;

/// An engine under measurement. Dropping it closes it.
pub trait Store {
    /// Writes one log entry and syncs it to disk. The error is a message for the user.
    fn write_synced(&self, number: u64, body: Bytes) -> Result<(), String>;
}

/// Opens an engine in a directory. The error is a message for the user.
pub type OpenStore = fn(&Path) -> Result<Box<dyn Store>, String>;

/// The engine baseline for one write size.
#[derive(Debug, Serialize)]
pub(super) struct StoreFloor {
    pub(super) batch_bytes: usize,
    /// The target rate of a paced run, whose latency is measured from each write's scheduled time.
    pub(super) asked_mb_per_s: Option<f64>,
    pub(super) mb_per_s: f64,
    pub(super) latency: Percentiles,
}

/// Measures back-to-back writes.
pub(super) fn fastest(
    open: OpenStore,
    directory: &Path,
    batch: usize,
    takes: Duration,
) -> Result<StoreFloor, BenchError> {
    measure(open, directory, batch, takes, None)
}

/// Measures writes at a fixed `rate` in bytes per second.
pub(super) fn paced(
    open: OpenStore,
    directory: &Path,
    batch: usize,
    rate: usize,
    takes: Duration,
) -> Result<StoreFloor, BenchError> {
    measure(open, directory, batch, takes, Some(rate))
}

fn measure(
    open: OpenStore,
    directory: &Path,
    batch: usize,
    takes: Duration,
    rate: Option<usize>,
) -> Result<StoreFloor, BenchError> {
    let failed =
        |error: String| BenchError::Local(format!("storage engine at {}: {error}", directory.display()));
    let store = open(directory).map_err(failed)?;
    let pool = pool();
    let (mut latency, begin, mut written) = (Latency::new(), Instant::now(), 0u64);
    for number in 0.. {
        let now = Instant::now();
        let due = match rate {
            None => now,
            Some(rate) => begin + Duration::from_secs_f64(number as f64 * batch as f64 / rate as f64),
        };
        if due.max(now) >= begin + takes {
            break;
        }
        if due > now {
            std::thread::sleep(due - now);
        }
        store.write_synced(number, slice(&pool, number, batch)).map_err(failed)?;
        latency.record(due.elapsed());
        written += batch as u64;
    }
    let mb_per_s = written as f64 / begin.elapsed().as_secs_f64() / 1e6;
    drop(store);
    let action = format!("delete {}", directory.display());
    std::fs::remove_dir_all(directory).map_err(crate::failure::local(&action))?;
    let asked_mb_per_s = rate.map(|rate| rate as f64 / 1e6);
    Ok(StoreFloor { batch_bytes: batch, asked_mb_per_s, mb_per_s, latency: latency.percentiles() })
}

fn pool() -> Bytes {
    let mut words = SplitMix64::of(1);
    let words = std::iter::repeat_with(|| words.next_word().to_le_bytes());
    words.take(POOL_BYTES / 8).flatten().collect::<Vec<u8>>().into()
}

/// Returns the body of write `number`: a different slice of the pool each time, until the pool wraps around.
fn slice(pool: &Bytes, number: u64, bytes: usize) -> Bytes {
    if bytes > pool.len() / 2 {
        return pool.iter().copied().cycle().take(bytes).collect();
    }
    let from = (number as usize).wrapping_mul(bytes + 4_099) % (pool.len() - bytes);
    pool.slice(from..from + bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Slow;

    impl Store for Slow {
        fn write_synced(&self, number: u64, body: Bytes) -> Result<(), String> {
            assert_eq!(body.len(), 1000);
            let stall = if number == 5 { 50 } else { 0 };
            std::thread::sleep(Duration::from_millis(stall));
            Ok(())
        }
    }

    fn open(directory: &Path) -> Result<Box<dyn Store>, String> {
        std::fs::create_dir_all(directory).map_err(|error| error.to_string())?;
        Ok(Box::new(Slow))
    }

    #[test]
    fn stall_adds_latency_to_every_delayed_write() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("store");
        let found = paced(open, &directory, 1000, 1_000_000, Duration::from_millis(200)).unwrap();
        assert!(found.latency.count >= 190, "{found:?}");
        // The stall delays 50 of the 200 writes by decreasing amounts, not just the write that stalled.
        assert!(found.latency.p90_us > 15_000.0, "{found:?}");
        assert!(!directory.exists());
    }

    #[test]
    fn slice_has_the_requested_size() {
        let pool = pool();
        for bytes in [1, 4096, POOL_BYTES, POOL_BYTES + 1] {
            assert_eq!(slice(&pool, 77, bytes).len(), bytes);
        }
    }
}
