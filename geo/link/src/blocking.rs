//! Runs CPU-heavy work, such as compressing or hashing a frame, off the async worker threads.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` on the blocking pool. Returns `None` if the runtime is shutting down or `work` panicked there.
///
/// A single-threaded runtime runs it inline. Time is simulated there, and a result from another thread would arrive at
/// a moment that the seed does not determine.
pub(crate) async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => Some(work()),
        _ => tokio::task::spawn_blocking(work).await.ok(),
    }
}
