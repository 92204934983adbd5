//! Monitors disk usage and stops publishing at the watermark, which leaves space for trims and recovery.

use std::path::PathBuf;
use std::time::Duration;

use super::Reconciler;

const EVERY: Duration = Duration::from_millis(500);

/// Reports the space on the disk that holds the data directory.
pub trait DiskSpace: Send + Sync + 'static {
    /// Total and free bytes, or `None` if they are unknown.
    fn total_and_free(&self) -> Option<(u64, u64)>;
}

/// Reports the space of the file system that contains this path.
pub struct FileSystem(pub PathBuf);

impl DiskSpace for FileSystem {
    fn total_and_free(&self) -> Option<(u64, u64)> {
        let stat = rustix::fs::statvfs(self.0.as_path()).ok()?;
        Some((stat.f_blocks * stat.f_frsize, stat.f_bavail * stat.f_frsize))
    }
}

/// A disk that is never full, for simulations.
pub struct UnlimitedDisk;

impl DiskSpace for UnlimitedDisk {
    fn total_and_free(&self) -> Option<(u64, u64)> {
        None
    }
}

pub(super) async fn run(reconciler: Reconciler) {
    let mut was_full = false;
    loop {
        let full = reconciler.is_full();
        if full != was_full {
            match full {
                true => {
                    tracing::warn!("the disk reached its watermark; publishing stops until space is freed")
                }
                false => tracing::info!("the disk is below its watermark again"),
            }
            was_full = full;
        }
        reconciler.parts.clocks.set_disk_full(full);
        tokio::time::sleep(EVERY).await;
    }
}

impl Reconciler {
    fn is_full(&self) -> bool {
        let Some((total, free)) = self.disk.total_and_free() else { return false };
        let used_percent = (total - free.min(total)) * 100 / total.max(1);
        // The absolute floor is meant for large disks, so it is capped at a tenth of the disk.
        let floor = self.storage.free_bytes_min.min(total / 10);
        used_percent >= u64::from(self.storage.watermark_percent) || free < floor
    }
}
