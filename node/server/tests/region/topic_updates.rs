//! Concurrent updates of different settings of a topic do not undo each other.

use meridian_proto::admin as pb;
use meridian_proto::admin::admin_service_client::AdminServiceClient;

use crate::cluster::Region;
use crate::producer::{bounded, channel};

const TOPIC: &str = "settings";
const DAY_MS: u64 = 24 * 3_600_000;

#[tokio::test(flavor = "multi_thread")]
async fn delivery_update_keeps_a_concurrent_retention_update() {
    let region = Region::start().await;
    region.topic(TOPIC).await;
    let leader = region.control_leader().await;
    let [mut first, mut second] =
        [leader, leader % 3 + 1].map(|node| AdminServiceClient::new(channel(&region.address(node))));
    for round in 1..=20 {
        let retention = Some(pb::Retention { age_ms: Some(DAY_MS + round), bytes: None });
        let delivery = Some(pb::TopicDelivery { ttl_ms: Some(DAY_MS + round), delay_ms_max: None });
        let update = pb::UpdateTopicRequest { topic: TOPIC.into(), ..Default::default() };
        let of_retention = pb::UpdateTopicRequest { retention, ..update.clone() };
        let of_delivery = pb::UpdateTopicRequest { delivery, request_id: format!("round-{round}"), ..update };
        let (retained, delivered) = tokio::join!(
            bounded(first.update_topic(of_retention)),
            bounded(second.update_topic(of_delivery.clone())),
        );
        retained.expect("the retention is updated");
        let index = delivered.expect("the delivery policy is updated").control_index;
        let retried = bounded(second.update_topic(of_delivery)).await.expect("a retry succeeds");
        assert_eq!(retried.control_index, index, "round {round}");
        let found = bounded(first.get_topic(pb::GetTopicRequest { topic: TOPIC.into() })).await;
        let topic = found.expect("the topic exists").topic.expect("a topic");
        assert_eq!((topic.retention, topic.delivery), (retention, delivery), "round {round}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn creation_with_a_delivery_policy_keeps_a_retention_update_between_its_steps() {
    let region = Region::start().await;
    let mut admin = AdminServiceClient::new(channel(&region.address(region.control_leader().await)));
    // Without a delivery policy, the request takes only the first step.
    let create =
        pb::CreateTopicRequest { topic: TOPIC.into(), request_id: "once".into(), ..Default::default() };
    bounded(admin.create_topic(create.clone())).await.expect("the topic is created");
    let retention = Some(pb::Retention { age_ms: Some(DAY_MS), bytes: None });
    let update = pb::UpdateTopicRequest { topic: TOPIC.into(), retention, ..Default::default() };
    bounded(admin.update_topic(update)).await.expect("the retention is updated");

    let delivery = Some(pb::TopicDelivery { ttl_ms: Some(DAY_MS), delay_ms_max: None });
    let created = bounded(admin.create_topic(pb::CreateTopicRequest { delivery, ..create })).await;
    let topic = created.expect("the second step is taken").topic.expect("a topic");
    assert_eq!((topic.retention, topic.delivery), (retention, delivery));
}
