//! Tracks which applied entries have their state rows on disk, so that readers of those rows can wait for them.

use std::time::Duration;

use meridian_api::ReadError;
use tokio::sync::watch;

/// How often the writer is asked to flush, because rows being applied may reach it after a request.
const ASK_EVERY: Duration = Duration::from_millis(10);
/// After this many requests the writer counts as hung.
const ASKED_MAX: u32 = 1_000;

/// The index of the last entry of which every row can be read from the disk.
#[derive(Default)]
pub(crate) struct Written(watch::Sender<u64>);

impl Written {
    /// Records that the rows of all entries through `index` are on disk.
    pub(crate) fn through(&self, index: u64) {
        self.0.send_if_modified(|written| index > std::mem::replace(written, index.max(*written)));
    }

    /// Waits until the rows through `index` are on disk, calling `ask` to make the writer flush. Cancel safe.
    pub(crate) async fn wait(&self, index: u64, ask: impl Fn()) -> Result<(), ReadError> {
        let mut written = self.0.subscribe();
        for _ in 0..ASKED_MAX {
            if *written.borrow_and_update() >= index {
                return Ok(());
            }
            ask();
            let there = written.wait_for(|written| *written >= index);
            // The next iteration checks the result.
            let _ = tokio::time::timeout(ASK_EVERY, there).await;
        }
        Err(ReadError::Unavailable("the disk has not caught up with the applied entries".into()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn wait_ends_on_write_or_timeout() {
        let written = Written::default();
        written.through(5);
        written.through(4);
        assert_eq!(written.wait(5, || unreachable!("it is there")).await, Ok(()), "it does not go back");
        assert!(matches!(written.wait(6, || {}).await, Err(ReadError::Unavailable(_))), "the writer hangs");
        let (waited, ()) = tokio::join!(written.wait(7, || {}), async { written.through(9) });
        assert_eq!(waited, Ok(()));
        let asked = AtomicU64::new(0);
        let late = || {
            // The rows reach the writer only after the first request.
            if asked.fetch_add(1, Ordering::Relaxed) > 0 {
                written.through(11);
            }
        };
        assert_eq!(written.wait(11, late).await, Ok(()));
    }
}
