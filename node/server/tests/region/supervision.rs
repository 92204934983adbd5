//! A node whose background task panics stops with the reason.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meridian_model::{Clock, UnixMs};
use meridian_sdk::SystemClock;
use meridian_sdk::admin::NewTopic;
use meridian_server::NodeError;

use crate::cluster::private_host;
use crate::single::Single;

/// Several background tasks read the clock on every round.
#[derive(Default)]
struct BreakableClock(AtomicBool);

impl Clock for BreakableClock {
    fn now(&self) -> UnixMs {
        assert!(!self.0.load(Ordering::SeqCst), "the clock is broken");
        SystemClock.now()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn panic_in_a_background_task_stops_the_node_with_the_reason() {
    let (directory, clock) = (tempfile::tempdir().expect("a directory"), Arc::new(BreakableClock::default()));
    let mut single =
        Single::start_with(directory.path(), &private_host(), |parts| parts.clock = clock.clone()).await;
    single.client.admin().create_topic(NewTopic::new("t", 1)).await.expect("created");

    clock.0.store(true, Ordering::SeqCst);
    let failure = tokio::time::timeout(Duration::from_secs(60), single.node.failed()).await.expect("stops");
    assert!(matches!(failure, NodeError::Task(_)), "{failure}");
    assert!(failure.to_string().ends_with("task panicked: the clock is broken"), "{failure}");
}
