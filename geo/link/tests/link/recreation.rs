//! A topic is deleted and recreated in one region before the other one learns of it.

use std::time::Duration;

use meridian_geo_protocol::StallReason;
use meridian_model::feature::FeatureLevel;
use meridian_model::home::{Birth, TopicClaim, TopicIdentity};
use meridian_model::{GroupId, Offset};

use crate::levels::{negotiated, set_level};
use crate::scenarios::{covered, publish};
use crate::world::region::place;
use crate::world::{World, region, until};

/// Puts an empty partition of the topic's incarnation `number` in place of the one that a region has.
fn recreate(world: &mut World, name: &str, number: u64) {
    let identity = TopicIdentity { birth: Birth { region: region("a"), group: GroupId(number) }, id: None };
    let (everywhere, here) = (world.everywhere(), world.at(name));
    *here.shared.claim.lock() = Some(TopicClaim { identity, home: region("a"), epoch: 1 });
    let group = here.create(&place(0), &everywhere);
    here.direct(|regions| {
        regions.topics.insert(place(0).topic, group);
    });
}

async fn first_incarnation(level: FeatureLevel) -> World {
    let mut world = World::new(1, &["a", "b"], 1, None);
    for name in ["a", "b"] {
        set_level(&mut world, name, level);
        recreate(&mut world, name, 1);
    }
    negotiated(&world, level).await;
    world
}

#[tokio::test(start_paused = true)]
async fn incarnations_of_a_topic_exchange_no_messages() {
    for level in [FeatureLevel::BASE, FeatureLevel::LATEST] {
        let mut world = first_incarnation(level).await;
        recreate(&mut world, "a", 2);
        let (new, everywhere) = (publish(&mut world, 3).await, world.everywhere());
        let old = world.at("b").publish(&place(0), 2, 10, &everywhere).await;
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert_eq!(world.regions["a"].texts(&place(0)).await, new);
        assert_eq!(world.regions["b"].texts(&place(0)).await, old);
        let log = world.regions["a"].status(0, "b").logs[0].clone();
        assert_eq!((log.lag.messages, log.stalled), (3, Some(StallReason::DestinationTopicMissing)));
        let precise = log.detail.is_some_and(|detail| detail.contains("a different topic"));
        assert_eq!(precise, level == FeatureLevel::LATEST, "level 1 cannot read that refusal");

        recreate(&mut world, "b", 2);
        until("the new topic's messages arrive", || covered(&world) == 3).await;
        assert_eq!(world.regions["b"].texts(&place(0)).await, new);
    }
}

#[tokio::test(start_paused = true)]
async fn idle_sender_reports_its_lag_again_when_the_destination_deletes_the_topic() {
    let mut world = first_incarnation(FeatureLevel::LATEST).await;
    publish(&mut world, 3).await;
    let watermark = |world: &World| world.regions["a"].status(0, "b").logs.first().map(|log| log.watermark);
    until("the messages arrive", || watermark(&world) == Some(Offset(3))).await;
    recreate(&mut world, "b", 2);
    until("the sender knows that they are gone", || watermark(&world) == Some(Offset(0))).await;
    recreate(&mut world, "b", 1);
    until("they arrive again", || covered(&world) == 3).await;
}

/// The previous release replaces a topic without notifying the sender.
#[tokio::test(start_paused = true)]
async fn idle_sender_on_a_level_1_link_notices_a_replaced_topic_by_itself() {
    let mut world = first_incarnation(FeatureLevel::BASE).await;
    publish(&mut world, 3).await;
    until("the messages arrive", || covered(&world) == 3).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let everywhere = world.everywhere();
    world.at("b").create(&place(0), &everywhere);
    world.at("b").close_handles();
    assert_eq!(covered(&world), 0);
    until("they arrive in the new topic", || covered(&world) == 3).await;
}
