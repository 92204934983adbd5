//! Tests of the regional client: region selection, failover, and messages with an unknown outcome.

use std::time::Duration;

use crate::fake_cluster::{FakeCluster, Fault};
use meridian_sdk::regional::{Failover, InDoubt, MESSAGE_ID, POSSIBLE_DUPLICATE, RegionalClient};
use meridian_sdk::{Error, Message, Region};

fn region(name: &str) -> Region {
    Region::parse(name).expect("a region")
}

async fn two(failover: Failover) -> (FakeCluster, FakeCluster, RegionalClient) {
    let (eu, us) = (FakeCluster::with_topic(1).await, FakeCluster::with_topic(1).await);
    let quick = |cluster: &FakeCluster| {
        let config = cluster.config().with_attempt_timeout(Duration::from_millis(200));
        config.with_operation_timeout(Duration::from_millis(500))
    };
    let regions = [(region("eu"), quick(&eu)), (region("us"), quick(&us))];
    let client = RegionalClient::connect(regions, failover).await.expect("both work");
    (eu, us, client)
}

fn take_down(cluster: &FakeCluster) {
    (1..=3).for_each(|node| cluster.take_down(node));
}

#[tokio::test]
async fn regional_client_uses_first_available_region() {
    let (eu, us, client) = two(Failover::Manual).await;
    assert_eq!(client.now().0, region("eu"));
    take_down(&eu);
    let regions = [(region("eu"), eu.config()), (region("us"), us.config())];
    let other = RegionalClient::connect(regions, Failover::Manual).await.expect("one works");
    assert_eq!(other.now().0, region("us"));
    assert_eq!(client.move_to_nearest("t").await, region("us"), "the other one does not answer");
    let unknown = client.move_to(&region("ap")).expect_err("not named");
    assert!(unknown.to_string().contains("ap"), "{unknown}");
    take_down(&us);
    let regions = [(region("eu"), eu.config()), (region("us"), us.config())];
    let nobody = RegionalClient::connect(regions, Failover::Manual).await.expect_err("none works");
    assert!(matches!(nobody, Error::Connect { .. }), "{nobody}");
}

#[tokio::test]
async fn nearest_region_must_have_the_topic() {
    let (eu, us, client) = two(Failover::Manual).await;
    let far = |cluster: &FakeCluster, ms| cluster.with(|state| state.distance = Duration::from_millis(ms));
    far(&eu, 60);
    assert_eq!(client.move_to_nearest("t").await, region("us"));
    far(&eu, 0);
    far(&us, 60);
    assert_eq!(client.move_to_nearest("t").await, region("eu"));
    us.create("only-there", 1);
    assert_eq!(client.move_to_nearest("only-there").await, region("us"), "the nearer one may not have it");
}

/// Whether a lost region stored a message is unknown, so it is resent elsewhere only on request.
#[tokio::test]
async fn regional_producer_fails_over_automatically() {
    let (eu, us, client) = two(Failover::Automatic { after: Duration::from_millis(400) }).await;
    let producer = client.producer("t").in_doubt(InDoubt::SendAgain);
    let first = producer.publish(Message::new("a")).await.expect("stored");
    assert_eq!(first.region, region("eu"));
    take_down(&eu);
    let second = producer.publish(Message::new("b")).await.expect("stored elsewhere");
    assert_eq!(second.region, region("us"));
    assert_eq!((eu.messages(0).len(), us.messages(0).len()), (1, 1));
}

/// Waits until a region has the given number of messages.
async fn until_stored(cluster: &FakeCluster, messages: usize) {
    while cluster.messages(0).len() < messages {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[tokio::test]
async fn indeterminate_message_is_reported_or_resent_with_marker() {
    let (eu, us, client) = two(Failover::Manual).await;
    let quick = Duration::from_millis(700);
    let reports = client.producer("t").set_up(move |builder| builder.delivery_timeout(quick));
    let repeats = client.producer("t").in_doubt(InDoubt::SendAgain);
    for producer in [&reports, &repeats] {
        producer.publish(Message::new("first")).await.expect("stored");
    }
    let lost = |cluster: &FakeCluster| {
        cluster.script(0, std::iter::repeat_n(Fault::BreakAfterStore, 64).collect::<Vec<_>>());
    };
    lost(&eu);
    let in_doubt = async {
        let outcome = reports.publish(Message::new("doubt")).await;
        assert!(matches!(outcome, Err(Error::Indeterminate { .. })), "{outcome:?}");
    };
    let moves = async {
        until_stored(&eu, 3).await;
        client.move_to(&region("us")).expect("known");
    };
    tokio::join!(in_doubt, moves);
    assert!(us.messages(0).is_empty(), "never sent to another region unless told to");

    client.move_to(&region("eu")).expect("known");
    lost(&eu);
    let sent = async { repeats.publish(Message::new("again")).await.expect("stored elsewhere") };
    let moves = async {
        until_stored(&eu, 4).await;
        client.move_to(&region("us")).expect("known");
    };
    let (stored, ()) = tokio::join!(sent, moves);
    assert_eq!(stored.region, region("us"));
    let copy = us.messages(0).pop().expect("stored");
    let property = |message: &Message, name: &str| {
        let found = message.properties.iter().find(|(known, _)| known == name);
        found.map(|(_, value)| String::from_utf8_lossy(value).into_owned())
    };
    assert_eq!(property(&copy, POSSIBLE_DUPLICATE).as_deref(), Some("eu"));
    let first = eu.messages(0).into_iter().find(|message| message.body == copy.body).expect("stored too");
    assert_eq!(property(&first, MESSAGE_ID), property(&copy, MESSAGE_ID), "one name for both copies");
}
