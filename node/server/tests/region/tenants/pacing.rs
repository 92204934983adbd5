//! An account's calls that open a named producer are paced.

use std::time::{Duration, Instant};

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
    for _ in 0..300 {
        app.refused(ErrorReason::InvalidArgument, request.clone()).await;
    }
    // A burst of 100, and then 100 a second.
    assert!(began.elapsed() >= Duration::from_secs(2), "{:?}", began.elapsed());
}
