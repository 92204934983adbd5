//! Requests never take effect in another cluster than the one the client first reached.

use std::collections::BTreeMap;

use meridian_model::ClusterId;
use meridian_proto::cluster_id;
use meridian_proto::v1::{ErrorReason, Failure};
use meridian_sdk::admin::NewTopic;
use meridian_sdk::consumer::Kind;
use meridian_sdk::{Client, ClientConfig, Connector, Item, Message, Start, TcpConnector};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use crate::cluster::{NODES, Region};
use crate::producer::channel;

const TOPIC: &str = "orders";

/// How a node answers an empty request that names another cluster.
async fn refusal_at(address: &str, path: &str) -> Status {
    let mut request = Request::new(());
    let other = ClusterId::from_u128(7).to_string();
    request.metadata_mut().insert(cluster_id::KEY, other.parse().expect("a header value"));
    let mut client = Grpc::new(channel(address));
    client.ready().await.expect("connected");
    let path = PathAndQuery::try_from(path).expect("a path");
    client.unary(request, path, ProstCodec::<(), ()>::default()).await.expect_err("refused")
}

/// What a client of another cluster is told.
pub(crate) async fn refusal(region: &Region) -> (ErrorReason, &'static str, Failure) {
    let status = refusal_at(&region.address(1), "/meridian.v1.MetadataService/LookupTopic").await;
    (ErrorReason::WrongCluster, "a request for another cluster", Failure::from_status(&status))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_rpc_refuses_a_request_for_another_cluster() {
    let region = Region::start().await;
    let own = region.client().admin().get_cluster(false).await.expect("answers").cluster.expect("formed");
    for path in crate::authentication::methods() {
        let status = refusal_at(&region.address(1), &path).await;
        assert_eq!(Failure::from_status(&status).reason(), ErrorReason::WrongCluster, "{path}");
        assert_eq!(status.metadata().get(cluster_id::KEY).expect("named"), own.to_string().as_str());
    }
    for path in ["/meridian.v1.PublishService/Publish", "/meridian.internal.v1.PeerService/Fence"] {
        let forwarded = Failure::from_status(&refusal_at(&region.raft_address(1), path).await);
        assert_eq!(forwarded.reason(), ErrorReason::Unavailable, "{path}");
        assert!(forwarded.message.contains(&own.to_string()), "{forwarded:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_keeps_to_its_given_address_when_advertised_ones_lead_elsewhere() {
    let (ours, theirs) = (Region::start().await, Region::start().await);
    ours.topic(TOPIC).await;
    theirs.topic(TOPIC).await;
    theirs.client().publish_once(TOPIC, None, vec![Message::new("theirs")]).await.expect("stored");
    let mut routes = BTreeMap::from(NODES.map(|node| (ours.address(node), theirs.address(node))));
    routes.insert("forwarded:1".into(), ours.address(1));
    let connector = move |address: String| TcpConnector.connect(routes[&address].clone());
    let client = Client::new(ClientConfig::new(["forwarded:1"]).with_connector(connector)).expect("a client");

    client.lookup(TOPIC).await.expect("found");
    let consumer = client.consumer([TOPIC]).subscription("s").kind(Kind::Exclusive).create(true);
    let mut consumer = consumer.open().await.expect("opens");
    let producer = client.producer(TOPIC).build().await.expect("opens");
    producer.send(Message::new("ours")).await.expect("taken").await.expect("stored");
    client.publish_once(TOPIC, Some(0), vec![Message::new("once")]).await.expect("stored");
    assert_eq!(consumer.next().await.expect("a message").expect("no error").body, "ours");
    let mut reader = client.reader(TOPIC).start(Start::Earliest).open().await.expect("opens");
    let Some(Ok(Item::Record(first))) = reader.next().await else { panic!("no record") };
    assert_eq!(first.body, "ours");
    let other_node = client.admin().get_cluster_at(&ours.address(2), false).await;
    assert_eq!(other_node.expect_err("it leads elsewhere").refusal(), Some(ErrorReason::WrongCluster));

    assert_eq!(ours.client().end_offset(TOPIC, 0, true).await.expect("answers").0, 2);
    assert_eq!(theirs.client().end_offset(TOPIC, 0, true).await.expect("answers").0, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn client_of_a_reinstalled_cluster_fails_with_wrong_cluster() {
    let mut region = Region::start().await;
    region.topic(TOPIC).await;
    let client = region.client();
    let producer = client.producer(TOPIC).build().await.expect("opens");
    producer.send(Message::new("first")).await.expect("taken").await.expect("stored");
    for node in NODES {
        region.kill(node).await;
        region.replace_disk(node);
    }
    for node in NODES {
        region.start_node(node).await;
    }
    region.formed().await;
    region.topic(TOPIC).await;

    let created = client.admin().create_topic(NewTopic::new("other", 1)).await;
    assert_eq!(created.expect_err("refused").refusal(), Some(ErrorReason::WrongCluster));
    let sent = producer.send(Message::new("second")).await.expect("taken").await;
    assert_eq!(sent.expect_err("refused").refusal(), Some(ErrorReason::WrongCluster));
    assert_eq!(region.client().end_offset(TOPIC, 0, true).await.expect("answers").0, 0);
}
