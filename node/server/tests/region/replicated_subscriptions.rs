//! Replicated subscriptions: acks in one region, including individual acks, apply in the other (GEO-4).

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_api::SharedCursors;
use meridian_geo_protocol::{AckSet, AckUpdate, Joined};
use meridian_machine::PartitionMachine;
use meridian_model::{Offset, OffsetRange};
use meridian_proto::v1::regions_service_client::RegionsServiceClient;
use meridian_proto::v1::{AwaitRegionsRequest, ErrorReason, Failure, SubscriptionStart, subscription_start};
use meridian_sdk::admin::{NewSubscription, NewTopic, SharedStanding, SubscriptionSettings};
use meridian_sdk::consumer::{Consumer, TakeOver};
use meridian_sdk::{Error, Message, Reason, Start};

use crate::cluster::Region;
use crate::homes::{appears, linked, name};
use crate::wait::until;

const TOPIC: &str = "t";
const NAME: &str = "s";
/// Nothing comes any more.
const QUIET: Duration = Duration::from_millis(1_500);

/// Two regions that replicate a topic to each other.
async fn two(partitions: u32) -> (Region, Region) {
    let (eu, us) = linked().await;
    let admin = eu.client().admin();
    admin.set_namespace_regions("", "", &[name("eu"), name("us")], None, None).await.expect("told");
    admin.create_topic(NewTopic::new(TOPIC, partitions)).await.expect("created");
    appears(&us, TOPIC, partitions as usize).await;
    (eu, us)
}

async fn share(region: &Region, start: Start) {
    let settings = SubscriptionSettings { replicated: true, ..SubscriptionSettings::default() };
    let new = NewSubscription { settings, start, ..NewSubscription::new(TOPIC, NAME) };
    region.client().admin().create_subscription(new).await.expect("created");
}

async fn publish(region: &Region, bodies: impl IntoIterator<Item = String>) {
    let producer = region.client().producer(TOPIC).build().await.expect("opens");
    for body in bodies {
        producer.send(Message::new(body)).await.expect("taken").await.expect("stored");
    }
}

async fn consumer(region: &Region, take_over: TakeOver) -> Result<Consumer, Error> {
    region.client().consumer([TOPIC]).subscription(NAME).take_over(take_over).open().await
}

/// Takes what comes until nothing more does; acks what `acks` says.
async fn take(consumer: &mut Consumer, acks: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let mut taken = BTreeSet::new();
    while let Ok(received) = tokio::time::timeout(QUIET, consumer.next()).await {
        let delivery = received.expect("goes on").expect("is no error");
        let body = String::from_utf8(delivery.body.to_vec()).expect("text");
        if acks(&body) {
            consumer.ack(&delivery).await.expect("acked");
        }
        assert!(taken.insert(body.clone()), "{body} comes twice to one consumer");
    }
    taken
}

async fn shared(region: &Region) -> Option<Vec<SharedStanding>> {
    let found = region.client().admin().get_subscription(TOPIC, NAME).await.ok()?;
    found.partitions.into_iter().map(|partition| partition.standing.ok()??.shared).collect()
}

/// Waits until both regions know the same, under an epoch of this region.
async fn agree(eu: &Region, us: &Region, active: &str) {
    until("both regions know the same", async || {
        let (here, there) = (shared(eu).await?, shared(us).await?);
        let same = |(here, there): (&SharedStanding, &SharedStanding)| {
            here.digest == there.digest && here.active_region == Some(name(active))
        };
        (here.len() == there.len() && here.iter().zip(&there).all(same)).then_some(())
    })
    .await;
}

fn bodies(of: &str, numbers: impl IntoIterator<Item = u32>) -> BTreeSet<String> {
    numbers.into_iter().map(|number| format!("{of}-{number:03}")).collect()
}

async fn everything_is_there(region: &Region, messages: u64) {
    until("every message is in the region", async || {
        let info = region.client().admin().get_subscription(TOPIC, NAME).await.ok()?;
        let ends = info
            .partitions
            .iter()
            .map(|partition| partition.standing.as_ref().ok()?.as_ref().map(|s| s.log_end.0));
        (ends.sum::<Option<u64>>()? == messages).then_some(())
    })
    .await;
}

/// Apache Pulsar #10054 and #24380: only a mark-delete position travels there, so holes come again.
#[tokio::test(flavor = "multi_thread")]
async fn individual_acks_survive_a_takeover_and_a_failback() {
    let (eu, us) = two(2).await;
    share(&eu, Start::Earliest).await;
    publish(&eu, bodies("eu", 0..40)).await;
    publish(&us, bodies("us", 0..20)).await;
    everything_is_there(&eu, 60).await;
    let is_hole = |body: &str| body.ends_with('3') || body.ends_with('7');
    let mut here = consumer(&eu, TakeOver::Never).await.expect("opens where it is active");
    let all = take(&mut here, |body| !is_hole(body)).await;
    assert_eq!(all.len(), 60, "{all:?}");
    agree(&eu, &us, "eu").await;

    // Nobody is served in two regions.
    let refused = consumer(&us, TakeOver::Never).await.map(drop).expect_err("another region is active");
    assert_eq!(refused.refusal(), Some(Reason::ActiveElsewhere), "{refused}");
    assert!(refused.to_string().contains("eu"), "it names the region: {refused}");

    // Who moves has exactly what nobody acked.
    everything_is_there(&us, 60).await;
    let mut there = consumer(&us, TakeOver::WhenOpened).await.expect("takes over");
    let holes: BTreeSet<String> = all.iter().filter(|body| is_hole(body)).cloned().collect();
    let moved = take(&mut there, |body| body.starts_with("us")).await;
    assert_eq!(moved, holes);
    // The one that was left learns which region has it now.
    let ended = tokio::time::timeout(Duration::from_secs(30), here.next()).await.expect("it ends");
    let ended = ended.expect("not by itself").map(drop).expect_err("with its reason");
    assert_eq!(ended.refusal(), Some(Reason::ActiveElsewhere), "{ended}");

    // And back: nothing that was acked in either region comes again.
    agree(&eu, &us, "us").await;
    drop(there);
    let mut back = consumer(&eu, TakeOver::WhenOpened).await.expect("takes over");
    let left: BTreeSet<String> = holes.into_iter().filter(|body| body.starts_with("eu")).collect();
    assert_eq!(take(&mut back, |_| true).await, left);
    agree(&eu, &us, "eu").await;
}

/// PIP-33 moves a position only where messages flow: ours moves in a topic where nothing happens any more.
#[tokio::test(flavor = "multi_thread")]
async fn idle_topic_state_seeks_and_deletions_reach_the_other_region() {
    let (eu, us) = two(1).await;
    publish(&eu, bodies("eu", 0..10)).await;
    share(&eu, Start::Earliest).await;
    agree(&eu, &us, "eu").await;
    everything_is_there(&us, 10).await;
    let mut here = consumer(&eu, TakeOver::Never).await.expect("opens");
    assert_eq!(take(&mut here, |_| true).await.len(), 10);
    agree(&eu, &us, "eu").await;
    // Retention goes on there too: the floor follows.
    until("the floor follows where nobody consumes", async || {
        let found = us.client().admin().get_subscription(TOPIC, NAME).await.ok()?;
        let standing = found.partitions[0].standing.as_ref().ok()?.as_ref()?;
        (standing.floor.0 == 10).then_some(())
    })
    .await;

    let sought = us.client().admin().seek_subscription(TOPIC, NAME, None, Start::Earliest).await;
    let refused = sought.map(drop).expect_err("only the active region seeks");
    assert_eq!(refused.refusal(), Some(Reason::ActiveElsewhere), "{refused}");
    let admin = eu.client().admin();
    admin.seek_subscription(TOPIC, NAME, Some(0), Start::Offset(Offset(4))).await.expect("moved");
    agree(&eu, &us, "eu").await;
    drop(here);
    let mut there = consumer(&us, TakeOver::WhenOpened).await.expect("takes over");
    assert_eq!(take(&mut there, |_| true).await, bodies("eu", 4..10));
    drop(there);

    us.client().admin().delete_subscription(TOPIC, NAME, None).await.expect("deleted");
    until("it is gone in both regions, and stays so", async || {
        let gone = async |region: &Region| {
            let listed = region.client().admin().list_subscriptions(TOPIC).await;
            listed.is_ok_and(|listed| listed.is_empty())
        };
        (gone(&eu).await && gone(&us).await).then_some(())
    })
    .await;
}

/// GEO-4: a region whose disks went back to an old image gives offsets away anew that others know as acked.
#[tokio::test(flavor = "multi_thread")]
async fn acks_of_messages_that_were_never_sent_settle_nothing() {
    let (eu, us) = two(1).await;
    share(&eu, Start::Earliest).await;
    publish(&eu, bodies("eu", 0..5)).await;
    agree(&eu, &us, "eu").await;
    everything_is_there(&us, 5).await;
    acked_by(&us, &eu, 3, 1_000).await;
    until("they are refused, and counted", async || {
        let status = eu.client().admin().geo_status().await.ok()?;
        status.nodes.values().any(|node| node.refused.contains_key("ACKS_NEVER_SENT")).then_some(())
    })
    .await;
    publish(&eu, bodies("eu", 5..40)).await;
    let mut here = consumer(&eu, TakeOver::Never).await.expect("opens where it is active");
    assert_eq!(take(&mut here, |_| true).await, bodies("eu", 0..40));
}

/// Has a region know acks of the other one's log that nobody made.
async fn acked_by(region: &Region, other: &Region, from: u64, to: u64) {
    let topic = async |region: &Region| region.client().admin().get_topic(TOPIC).await.expect("it is there");
    let (here, there) = (topic(region).await, topic(other).await);
    let (registry, group) = (region.registry(region.leader(&here).await), here.partitions[0].group);
    let known = registry.get(group).and_then(|group| {
        let first = |machine: &PartitionMachine| {
            let (id, state) = machine.shared_subscriptions().next()?;
            Some((id, state.epoch()?.clone()))
        };
        group.view().partition(first).flatten()
    });
    let (id, epoch) = known.expect("it is shared");
    let mut acked = AckSet::default();
    acked.insert(there.partitions[0].log, OffsetRange::new(Offset(from), Offset(to)));
    let told = AckUpdate { epoch, deleted: false, whole: false, acked };
    assert!(matches!(registry.join(group, id, told).await, Ok(Joined::United(1..))));
}

/// What is said of a subscription whose consumers are in another region, and of a region that was given up.
pub(crate) async fn refusals() -> Vec<(ErrorReason, &'static str, Failure)> {
    let (eu, us) = two(1).await;
    share(&eu, Start::Earliest).await;
    agree(&eu, &us, "eu").await;
    let seek = meridian_proto::admin::SeekSubscriptionRequest {
        topic: TOPIC.into(),
        subscription: NAME.into(),
        to: Some(SubscriptionStart { at: Some(subscription_start::At::Earliest(true)) }),
        ..Default::default()
    };
    let channel = crate::producer::channel(&us.address(1));
    let mut admin =
        meridian_proto::admin::subscription_service_client::SubscriptionServiceClient::new(channel);
    let status = admin.seek_subscription(seek).await.expect_err("refused");
    let failure = Failure::told_by(&status).expect("by Meridian");
    assert_eq!(failure.metadata.get("region").map(String::as_str), Some("eu"), "{failure:?}");
    let elsewhere = (ErrorReason::ActiveElsewhere, "a seek where another region has the consumers", failure);

    publish(&eu, ["m".to_owned()]).await;
    eu.client().admin().fail_over(&name("us")).await.expect("given up");
    let wait = AwaitRegionsRequest { topic: TOPIC.into(), regions_min: 1, ..Default::default() };
    let mut regions = RegionsServiceClient::new(crate::producer::channel(&eu.address(1)));
    let status = regions.await_regions(wait).await.expect_err("nobody is left to wait for");
    let failure = Failure::told_by(&status).expect("by Meridian");
    vec![elsewhere, (ErrorReason::RegionLost, "an ack of more regions than are waited for", failure)]
}
