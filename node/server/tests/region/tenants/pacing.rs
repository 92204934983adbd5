//! An account's calls that open a named producer are paced.

use std::time::{Duration, Instant};

use futures::StreamExt;
use meridian_proto::admin::Action;
use meridian_proto::v1::{ErrorReason, OpenProducerRequest};

use super::secured::Secured;

#[tokio::test(flavor = "multi_thread")]
async fn named_producers_beyond_the_burst_wait_for_the_rate() {
    let cluster = Secured::start().await;
    cluster.root.tenant("acme", &["orders"]).await;
    let app = cluster.root.user("acme/app", &[(Action::Produce, "acme")]).await;
    // The handler refuses this name without a write, so that the time is spent on pacing.
    let request =
        OpenProducerRequest { topic: "acme/prod/orders".into(), name: "a/b".into(), ..Default::default() };
    let began = Instant::now();
    // Concurrent, so that round trips do not add up to the expected time on a loaded machine.
    let calls = (0..500).map(|_| app.refused(ErrorReason::InvalidArgument, request.clone()));
    futures::stream::iter(calls).buffer_unordered(32).collect::<Vec<_>>().await;
    // A burst of 100, and then 100 a second.
    assert!(began.elapsed() >= Duration::from_secs(4), "{:?}", began.elapsed());
}
