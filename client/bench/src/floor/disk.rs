//! Measures the disk's sync latency and sequential write throughput.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::BenchError;
use crate::failure::local;
use crate::latency::{Latency, Percentiles};

/// Bytes of a small write.
const SMALL: usize = 4 * 1024;
/// Bytes of a large write.
const LARGE: usize = 1024 * 1024;
/// Sequential writes wrap around at this file size, to bound disk usage.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// The disk baseline.
#[derive(Debug, Serialize)]
pub(super) struct DiskFloor {
    /// Latency of a small append and its fdatasync, as in a log.
    pub(super) append_sync: Percentiles,
    /// Latency of a small overwrite and its fdatasync, which leaves the file length unchanged.
    pub(super) overwrite_sync: Percentiles,
    /// Throughput of large sequential writes, including the final sync.
    pub(super) write_mb_per_s: f64,
}

pub(super) fn measure(directory: &Path, each: Duration) -> Result<DiskFloor, BenchError> {
    let action = format!("measure the disk at {}", directory.display());
    let failed = local(&action);
    let append_sync =
        small_writes(&create(directory, "append")?, each / 2, |number| number).map_err(&failed)?;
    let over = create(directory, "overwrite")?;
    over.write_all_at(&vec![7; LARGE], 0).and_then(|()| over.sync_all()).map_err(&failed)?;
    let blocks = (LARGE / SMALL) as u64;
    let overwrite_sync = small_writes(&over, each / 2, |number| number % blocks).map_err(&failed)?;
    let write_mb_per_s = large_writes(&create(directory, "sequential")?, each).map_err(&failed)?;
    for name in ["append", "overwrite", "sequential"] {
        std::fs::remove_file(directory.join(name)).map_err(&failed)?;
    }
    Ok(DiskFloor { append_sync, overwrite_sync, write_mb_per_s })
}

fn create(directory: &Path, name: &str) -> Result<File, BenchError> {
    let path = directory.join(name);
    let file = OpenOptions::new().create(true).truncate(true).write(true).open(&path);
    file.map_err(local(&format!("create {}", path.display())))
}

fn small_writes(file: &File, each: Duration, place: impl Fn(u64) -> u64) -> std::io::Result<Percentiles> {
    let block = [5; SMALL];
    let (mut latency, begin) = (Latency::new(), Instant::now());
    for number in 0.. {
        let began = Instant::now();
        file.write_all_at(&block, place(number) * SMALL as u64)?;
        file.sync_data()?;
        latency.record(began.elapsed());
        if begin.elapsed() >= each {
            break;
        }
    }
    Ok(latency.percentiles())
}

fn large_writes(file: &File, each: Duration) -> std::io::Result<f64> {
    let block = vec![5; LARGE];
    let (begin, mut written) = (Instant::now(), 0u64);
    while begin.elapsed() < each {
        file.write_all_at(&block, written % FILE_BYTES_MAX)?;
        written += LARGE as u64;
        if written.is_multiple_of(FILE_BYTES_MAX) {
            file.sync_data()?;
        }
    }
    file.sync_data()?;
    Ok(written as f64 / begin.elapsed().as_secs_f64() / 1e6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_measured_and_files_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let floor = measure(directory.path(), Duration::from_millis(20)).unwrap();
        assert!(floor.append_sync.count > 0 && floor.overwrite_sync.count > 0, "{floor:?}");
        assert!(floor.write_mb_per_s > 0.0, "{floor:?}");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
