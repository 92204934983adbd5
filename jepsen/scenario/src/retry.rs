//! Repeating a request or a check until it succeeds, as an operator does while a fault lasts.

use std::time::Duration;

use anyhow::Result;
use tokio::time::{Instant, sleep, timeout_at};

/// Longer than any fault and the recovery from it.
const RETRY_MAX: Duration = Duration::from_secs(60);
const RETRY_EVERY: Duration = Duration::from_millis(100);

/// Repeats `attempt` until it succeeds. After [`RETRY_MAX`] the error names `goal` and the last failure.
pub(crate) async fn retry<T>(goal: &str, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + RETRY_MAX;
    let mut last = anyhow::anyhow!("the first attempt did not end");
    while Instant::now() < deadline {
        match timeout_at(deadline, Box::pin(attempt())).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => last = error,
            Err(_) => break,
        }
        sleep(RETRY_EVERY).await;
    }
    Err(last.context(format!("waited {} s for {goal}", RETRY_MAX.as_secs())))
}
