//! `drain` and the progress of replica moves, against an in-memory cluster.

use serde_json::{Value, json};

use crate::fake_cluster::FakeCluster;
use crate::runner::run;

#[tokio::test]
async fn drain_waits_for_the_last_leadership() {
    let cluster = FakeCluster::start(3).await;
    cluster.with(|state| state.led = 3);
    let drained = run(&cluster, &["drain", "2", "--output", "json"]).await;
    assert_eq!((drained.code, &drained.json()["duty"]), (0, &json!("draining")), "{}", drained.err);
    assert_eq!(cluster.with(|state| state.led), 0, "it waited for the last one");
}

#[tokio::test]
async fn drain_timeout_is_reported_as_retryable() {
    let cluster = FakeCluster::start(3).await;
    cluster.with(|state| state.led = 1_000_000);
    let slow = run(&cluster, &["drain", "2", "--timeout", "1s", "--output", "json"]).await;
    let text: Value = serde_json::from_str(&slow.err).expect("JSON on standard error");
    let error = &text["error"];
    assert_eq!((slow.code, &error["reason"], &error["retryable"]), (3, &json!("TOO_SLOW"), &json!(true)));
    assert!(
        error["message"].as_str().is_some_and(|why| why.contains("still leads") && why.contains("after 1 s")),
        "{error}"
    );
    assert!(error["hint"].as_str().is_some_and(|hint| hint.contains("--undo")), "{error}");
}

#[tokio::test]
async fn status_shows_learner_progress() {
    let cluster = FakeCluster::with_topic(1).await;
    let status = run(&cluster, &["status", "--groups"]).await;
    assert!(status.out.contains("LEARNERS") && status.out.contains("3 (75 %)"), "{}", status.out);
    let status = run(&cluster, &["status", "--groups", "--output", "json"]).await.json();
    assert_eq!(status["groups"][0]["learner_lags"], json!([25]));
}
