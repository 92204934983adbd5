//! Geo acks count only regions that have the message, regardless of when they joined.

use meridian_sdk::admin::NewTopic;
use meridian_sdk::{Message, Reach, Reason, Receipt, Region as Name};

use crate::cluster::Region;
use crate::homes::{appears, linked, name};
use crate::wait::PATIENCE;

const TOPIC: &str = "t";

async fn publish(region: &Region, body: &str, regions: Vec<Name>) -> Receipt {
    let producer = region.client().producer(TOPIC).regions(regions).build().await.expect("opens");
    producer.send(Message::new(body.to_owned())).await.expect("taken").await.expect("stored")
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_region_confirms_retained_messages_unless_its_link_skipped_them() {
    let (eu, us) = linked().await;
    let (client, admin) = (eu.client(), eu.client().admin());
    admin.create_topic(NewTopic::new(TOPIC, 1)).await.expect("created");
    let before = publish(&eu, "before", Vec::new()).await;
    admin.set_namespace_regions("", "", &[name("eu"), name("us")], None, None).await.expect("told");
    appears(&us, TOPIC, 1).await;
    let own = publish(&eu, "stays here", vec![name("eu")]).await;
    let after = publish(&eu, "after", Vec::new()).await;
    for message in [&after, &before] {
        let reached = client.await_regions(TOPIC, message, Reach::All, PATIENCE).await.expect("told");
        assert!(reached.enough && reached.regions == ["us"], "{reached:?}");
    }
    assert_eq!(us.client().end_offset(TOPIC, 0, true).await.expect("it is there").0, 2);

    let reached = client.await_regions(TOPIC, &own, Reach::All, PATIENCE).await.expect("told");
    assert!(reached.enough && reached.regions.is_empty(), "it is for nobody else: {reached:?}");
    let one = client.await_regions(TOPIC, &own, Reach::Any(1), PATIENCE).await;
    let refusal = one.as_ref().err().and_then(meridian_sdk::Error::refusal);
    assert_eq!(refusal, Some(Reason::InvalidArgument), "{one:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn causal_token_of_the_highest_partition_number_is_not_found() {
    use meridian_proto::v1::GetCausalTokenRequest;
    use meridian_proto::v1::regions_service_client::RegionsServiceClient;

    let region = crate::cluster::Region::start().await;
    region.topic("small").await;
    let mut regions = RegionsServiceClient::new(crate::producer::channel(&region.address(1)));
    let request = GetCausalTokenRequest { topic: "small".into(), partition: Some(u32::MAX) };
    let refused = regions.get_causal_token(request).await.expect_err("the topic has no such partition");
    assert_eq!(refused.code(), tonic::Code::NotFound, "{refused:?}");
}
