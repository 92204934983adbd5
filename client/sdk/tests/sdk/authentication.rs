//! Tests that every call carries the token, that refusals are final, and that a rotated token is picked up.

use std::path::PathBuf;

use meridian_sdk::consumer::{Consumer, Kind};
use meridian_sdk::regional::{Failover, RegionalClient};
use meridian_sdk::{
    AuthToken, Client, Error, Item, Message, Producer, Reader, Reason, Receipt, Region, Start,
};

use crate::fake_cluster::{FakeCluster, Fault};

const SECRET: &str = "mrd_first";

async fn cluster() -> FakeCluster {
    let cluster = FakeCluster::with_topic(1).await;
    cluster.tenancy(|tenancy| tenancy.token = Some(SECRET.into()));
    cluster
}

async fn connect(cluster: &FakeCluster, token: AuthToken) -> Client {
    Client::connect_with_token(cluster.config(), token).await.expect("connects")
}

async fn publish(producer: &Producer, body: &'static str) -> Result<Receipt, Error> {
    producer.send(Message::new(body)).await?.await
}

async fn consumer(client: &Client) -> Result<Consumer, Error> {
    let builder = client.consumer(["t"]).subscription("s").kind(Kind::Shared);
    builder.create(true).start(Start::Earliest).open().await
}

/// An open stream of each kind.
struct Streams {
    producer: Producer,
    reader: Reader,
    consumer: Consumer,
}

impl Streams {
    async fn open(client: &Client) -> Self {
        let producer = client.producer("t").build().await.expect("a producer");
        let reader = client.reader("t").start(Start::Earliest).follow(true).open().await.expect("a reader");
        let mut streams = Self { producer, reader, consumer: consumer(client).await.expect("a consumer") };
        streams.pass("first").await;
        streams
    }

    /// Publishes a message, and receives it from the reader and the consumer.
    async fn pass(&mut self, body: &'static str) {
        publish(&self.producer, body).await.expect("published");
        let item = self.reader.next().await.expect("goes on").expect("read");
        assert!(matches!(&item, Item::Record(record) if record.body == body), "{item:?}");
        let delivery = self.consumer.next().await.expect("goes on").expect("consumed");
        assert_eq!(delivery.body, body);
        self.consumer.ack(&delivery).await.expect("acked");
    }
}

/// A token file that is removed on drop.
struct TokenFile(PathBuf);

impl TokenFile {
    fn new(test: &str) -> Self {
        let file = Self(std::env::temp_dir().join(format!("meridian-sdk-{test}-{}", std::process::id())));
        file.write(SECRET);
        file
    }

    fn write(&self, secret: &str) {
        std::fs::write(&self.0, format!("{secret}\n")).expect("written");
    }
}

impl Drop for TokenFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

#[tokio::test]
async fn token_goes_with_every_call_and_not_into_debug_output() {
    let cluster = cluster().await;
    // The leader's address is learned, so it is verified with a call of its own.
    let config = meridian_sdk::ClientConfig::new([cluster.addresses[2].clone()]);
    let client = Client::connect_with_token(config, AuthToken::new(SECRET)).await.expect("connects");
    let streams = Streams::open(&client).await;
    client.admin().get_cluster_at(&cluster.addresses[1], false).await.expect("one node answers");
    assert_eq!(cluster.tenancy(|tenancy| tenancy.refused_calls), 0);
    assert!(!format!("{client:?} {:?}", streams.producer).contains(SECRET));
}

#[tokio::test]
async fn refused_call_is_not_retried() {
    let cluster = cluster().await;
    cluster.tenancy(|tenancy| tenancy.denied = true);
    for (secret, reason, hint) in [
        ("mrd_wrong", Reason::Unauthenticated, "MERIDIAN_TOKEN"),
        (SECRET, Reason::PermissionDenied, "meridian grant PRINCIPAL produce default/default/t"),
    ] {
        let client = connect(&cluster, AuthToken::new(secret)).await;
        cluster.tenancy(|tenancy| tenancy.refused_calls = 0);
        let listed = client.admin().list_tenants().await.err();
        assert_eq!(cluster.tenancy(|tenancy| tenancy.refused_calls), 1);
        let errors = [
            listed,
            client.producer("t").build().await.err(),
            client.reader("t").open().await.err(),
            consumer(&client).await.err(),
        ];
        for error in errors.map(|error| error.expect("refused")) {
            assert_eq!((error.refusal(), error.retryable()), (Some(reason), false), "{error}");
            assert!(error.hint().contains(hint), "{}", error.hint());
            assert!(!format!("{error:?}").contains(secret));
        }
    }
}

#[tokio::test]
async fn revocation_ends_streams_and_leaves_batches_in_flight_indeterminate() {
    let cluster = cluster().await;
    let client = connect(&cluster, AuthToken::new(SECRET)).await;
    let Streams { producer, mut reader, mut consumer } = Streams::open(&client).await;
    let (mut changes, before) = (cluster.changes.subscribe(), cluster.with(|state| state.batches_received));
    cluster.script(0, [Fault::Silence]);
    let in_flight = producer.send(Message::new("unanswered")).await.expect("buffered");
    changes
        .wait_for(|_| cluster.with(|state| state.batches_received) > before)
        .await
        .map(drop)
        .expect("sent");
    cluster.tenancy(|tenancy| tenancy.denied = true);

    let denied = Some(Reason::PermissionDenied);
    match in_flight.await {
        Err(Error::Indeterminate { last: Some(last), .. }) => assert_eq!(last.refusal(), denied),
        other => panic!("{other:?}"),
    }
    assert_eq!(publish(&producer, "refused").await.expect_err("denied").refusal(), denied);
    assert_eq!(reader.next().await.expect("an error").expect_err("denied").refusal(), denied);
    assert_eq!(consumer.next().await.expect("an error").expect_err("denied").refusal(), denied);

    cluster.tenancy(|tenancy| tenancy.denied = false);
    assert_eq!(publish(&producer, "again").await.expect("granted again").offset.0, 1);
}

#[tokio::test]
async fn rotated_token_file_keeps_calls_and_streams_working() {
    let (cluster, file) = (cluster().await, TokenFile::new("rotated"));
    let client = connect(&cluster, AuthToken::from_file(&file.0)).await;
    let mut streams = Streams::open(&client).await;
    file.write("mrd_second");
    cluster.tenancy(|tenancy| tenancy.token = Some("mrd_second".into()));
    client.admin().list_tenants().await.expect("retried with the new token");
    streams.pass("second").await;
    assert_eq!(cluster.messages(0).len(), 2);
}

#[tokio::test]
async fn rotated_token_gets_one_retry() {
    let (cluster, file) = (cluster().await, TokenFile::new("retry"));
    let client = connect(&cluster, AuthToken::from_file(&file.0)).await;
    cluster.tenancy(|tenancy| tenancy.token = Some("mrd_second".into()));
    file.write("mrd_wrong");
    let error = client.admin().list_tenants().await.expect_err("neither token is valid");
    assert_eq!((error.refusal(), error.retryable()), (Some(Reason::Unauthenticated), false));
    assert!(cluster.tenancy(|tenancy| tenancy.refused_calls) <= 2);
}

#[tokio::test]
async fn regional_client_reports_a_rejected_token() {
    let cluster = cluster().await;
    let connect = |secret: &str| {
        let regions = [(Region::parse("eu").expect("a region"), cluster.config())];
        RegionalClient::connect_with_token(regions, Failover::Manual, AuthToken::new(secret))
    };
    connect(SECRET).await.expect("accepted");
    assert_eq!(connect("mrd_wrong").await.expect_err("rejected").refusal(), Some(Reason::Unauthenticated));
}
