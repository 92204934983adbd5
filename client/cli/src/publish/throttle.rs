//! Reports that a rate quota slows `meridian publish`, and lets the user give up.

use std::pin::pin;
use std::time::Duration;

use indicatif::ProgressBar;
use meridian_sdk::Producer;

use crate::{Console, Failure, Output};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs `publishing`, and warns once if the producer is throttled.
pub(super) async fn report<T>(
    publishing: impl Future<Output = T>,
    producer: &Producer,
    bar: &ProgressBar,
    output: Output,
    console: &mut Console,
) -> T {
    let mut publishing = pin!(publishing);
    loop {
        let done = tokio::time::timeout(POLL_INTERVAL, &mut publishing).await.ok();
        let throttled = producer.throttled();
        if let Some(throttled) = &throttled {
            let text = format!("publishing is throttled by {throttled}; it continues at that rate");
            bar.suspend(|| console.warn(output, &text));
        }
        match done {
            Some(done) => return done,
            None if throttled.is_some() => return publishing.await,
            None => {}
        }
    }
}

/// Completes when the user interrupts a throttled producer, whose buffer may take very long to drain.
pub(super) async fn abandoned(producer: &Producer) -> Failure {
    while tokio::signal::ctrl_c().await.is_ok() {
        if producer.throttled().is_some() {
            let hint = "the last messages were not published; read the end of the topic to see which were";
            return Failure::local("interrupted while throttled", hint);
        }
    }
    std::future::pending().await
}
