//! Tests that a producer that outpaces the cluster fills its buffer with large batches, not many small ones.

use std::time::Duration;

use meridian_sdk::Message;

use crate::fake_cluster::FakeCluster;

const PARTITIONS: u32 = 96;
/// Messages that the buffer holds for each partition.
const SHARE: u32 = 20;
const BUFFERED: u32 = PARTITIONS * SHARE;

fn message(number: u32) -> Message {
    Message::new(format!("{number:08}")).with_key(format!("{number:08}"))
}

#[tokio::test]
async fn batches_grow_beyond_their_share_of_a_full_buffer() {
    let cluster = FakeCluster::with_topic(PARTITIONS).await;
    let buffer_bytes = BUFFERED as usize * (message(0).size_bytes() + 128);
    let builder = cluster.client().await.producer("t").buffer_bytes_max(buffer_bytes);
    let producer = builder.build().await.expect("opened");
    let mut numbers = 0..;
    // Let every stream measure its best ack latency.
    for number in numbers.by_ref().take(150) {
        producer.send(message(number)).await.expect("taken in").await.expect("acked");
    }
    cluster.with(|state| state.round = Duration::from_millis(20));
    let mut send = async |messages: u32| {
        for number in numbers.by_ref().take(messages as usize) {
            producer.send(message(number)).await.expect("taken in");
        }
        cluster.with(|state| state.batches_received)
    };
    let (before, after) = (send(4 * BUFFERED).await, send(5 * BUFFERED).await);
    producer.flush().await.expect("delivered");

    let each = 5 * BUFFERED / (after - before) as u32;
    println!("{} batches of {each} messages; the buffer holds {SHARE} for each partition", after - before);
    // With the window alone, half of the partitions have a batch in flight and the next batches are half full. That
    // gives the share.
    assert!(each > SHARE * 4 / 3, "{each} messages in a batch");
    let stored = (0..PARTITIONS).map(|partition| cluster.messages(partition));
    let in_order = stored.filter(|messages| messages.is_sorted_by(|a, b| a.body < b.body));
    assert_eq!(in_order.map(|messages| messages.len()).sum::<usize>(), 150 + 9 * BUFFERED as usize);
}
