//! Tests that one-way messages never block, and are counted whether stored or lost.

use crate::fake_cluster::{FakeCluster, Fault};
use meridian_sdk::{Error, Message, OneWay, Reason};

/// The buffer usage of a one-byte message.
const BUFFERED_BYTES: usize = 1 + 128;

#[tokio::test]
async fn one_way_drops_when_buffer_is_full() {
    let cluster = FakeCluster::with_topic(1).await;
    let builder = cluster.client().await.producer("t").buffer_bytes_max(10 * BUFFERED_BYTES);
    let producer = builder.build().await.expect("opened");
    // Nothing is awaited, so nothing leaves the buffer meanwhile.
    for _ in 0..100 {
        producer.send_one_way(Message::new("m")).expect("a good message");
    }
    assert_eq!(producer.one_way(), OneWay { taken: 10, no_room: 90, failed: 0 });
    producer.flush().await.expect("delivered");
    assert_eq!(producer.one_way(), OneWay { taken: 10, no_room: 90, failed: 0 });
    assert_eq!(cluster.messages(0).len(), 10);
    producer.clone().send_one_way(Message::new("n")).expect("there is room again");
    assert_eq!(producer.one_way().taken, 11, "clones count together");
}

#[tokio::test]
async fn one_way_counts_only_its_own_failures() {
    let cluster = FakeCluster::with_topic(1).await;
    cluster.script(0, [Fault::Refuse(Reason::CorruptBatch)]);
    let producer = cluster.client().await.producer("t").build().await.expect("opened");
    for _ in 0..3 {
        producer.send_one_way(Message::new("lost")).expect("a good message");
    }
    let waited_for = producer.send(Message::new("lost too")).await.expect("taken in");
    let refused = producer.flush().await.expect_err("a flush tells of it");
    assert_eq!(refused.refusal(), Some(Reason::CorruptBatch));
    assert!(waited_for.await.is_err(), "it was in the same batch");
    assert_eq!(producer.one_way(), OneWay { taken: 3, no_room: 0, failed: 3 });
}

#[tokio::test]
async fn one_way_rejects_invalid_message_without_counting() {
    let cluster = FakeCluster::with_topic(1).await;
    let producer = cluster.client().await.producer("t").build().await.expect("opened");
    let wrong = producer.send_one_way(Message::new("m").with_key(vec![0; 5_000]));
    assert!(matches!(wrong, Err(Error::Invalid { .. })), "{wrong:?}");
    let closed = producer.clone();
    producer.close().await.expect("nothing was sent");
    let late = closed.send_one_way(Message::new("m"));
    assert!(matches!(late, Err(Error::Closed)), "{late:?}");
    assert_eq!(closed.one_way(), OneWay::default());
}
