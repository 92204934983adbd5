//! Tests that the partitions of a failed node move to their new leaders concurrently.

use std::time::Duration;

use meridian_sdk::{Message, Producer};

use crate::exactly_once::key_of;
use crate::fake_cluster::{FakeCluster, Fault, State};

const PARTITIONS: u32 = 96;

/// The partitions that a node leads at first.
fn led_by(node: u32) -> impl Iterator<Item = u32> {
    (node - 1..PARTITIONS).step_by(3)
}

async fn send_to(producer: &Producer, partitions: impl IntoIterator<Item = u32>) {
    for partition in partitions {
        producer.send(Message::new("m").with_key(key_of(partition, PARTITIONS))).await.expect("taken in");
    }
}

async fn until(cluster: &FakeCluster, it_is_so: impl Fn(&State) -> bool) {
    let waiting = async {
        while !cluster.with(|state| it_is_so(state)) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), waiting).await.expect("it comes about");
}

#[tokio::test]
async fn window_is_lifted_for_suspect_node() {
    let cluster = FakeCluster::with_topic(PARTITIONS).await;
    let producer = cluster.client().await.producer("t").build().await.expect("opened");
    // Fast acks followed by slow ones shrink the window below the number of partitions.
    for (round_ms, partitions) in [(0, 1); 20].into_iter().chain([(20, usize::MAX); 2]) {
        cluster.with(|state| state.round = Duration::from_millis(round_ms));
        send_to(&producer, led_by(1).take(partitions)).await;
        producer.flush().await.expect("delivered");
    }
    cluster.with(|state| state.round = Duration::ZERO);
    led_by(1).for_each(|partition| cluster.script(partition, [Fault::Silence]));
    let (received, lookups) = cluster.with(|state| (state.batches_received, state.lookups));
    send_to(&producer, led_by(1)).await;

    until(&cluster, |state| state.lookups >= lookups + 3).await;
    let out = cluster.with(|state| state.batches_received) - received;
    assert_eq!(out, led_by(1).count() as u64, "only what is out can be given up");
    led_by(1).for_each(|partition| cluster.move_leader(partition, 2));
    producer.flush().await.expect("delivered by the new leader");
}

#[tokio::test]
async fn queued_messages_follow_resent_batches_to_new_leader() {
    let cluster = FakeCluster::with_topic(PARTITIONS).await;
    let config = cluster.config().with_attempt_timeout(Duration::from_secs(60));
    let client = meridian_sdk::Client::connect(config).await.expect("up");
    let producer = client.producer("t").build().await.expect("opened");
    // Neither the old leader nor the new one answers the first batch.
    cluster.script(0, [Fault::Silence, Fault::Silence]);
    send_to(&producer, [0]).await;
    until(&cluster, |state| state.batches_received == 1).await;
    send_to(&producer, [0]).await;

    cluster.move_leader(0, 2);
    until(&cluster, |state| state.batches_received == 3).await;
}

#[tokio::test]
async fn broken_stream_uses_known_leader_without_lookup() {
    let cluster = FakeCluster::with_topic(PARTITIONS).await;
    let client = cluster.client().await;
    let producer = client.producer("t").build().await.expect("opened");
    send_to(&producer, led_by(1)).await;
    producer.flush().await.expect("delivered");
    led_by(1).for_each(|partition| cluster.move_leader(partition, 2));
    cluster.take_down(1);
    client.producer("t").build().await.expect("opened, and the topic looked up for all");

    let lookups = cluster.with(|state| state.lookups);
    for partition in led_by(1) {
        send_to(&producer, [partition]).await;
        producer.flush().await.expect("delivered by the new leader");
    }
    assert_eq!(cluster.with(|state| state.lookups), lookups);
}

#[tokio::test]
async fn failed_fallback_route_fails_all_waiters_together() {
    let cluster = FakeCluster::with_topic(PARTITIONS).await;
    cluster.take_down(3);
    cluster.with(|state| state.mute = Some(1));
    let config = cluster.config().with_attempt_timeout(Duration::from_millis(500));
    let client = meridian_sdk::Client::connect(config).await.expect("up");
    let producer = client.producer("t").build().await.expect("opened");
    send_to(&producer, led_by(3)).await;

    until(&cluster, |state| state.opens_in_vain > 0).await;
    led_by(3).for_each(|partition| cluster.move_leader(partition, 2));
    producer.flush().await.expect("delivered by the new leader");
    assert_eq!(cluster.with(|state| state.opens_in_vain), 1);
}
