//! A partition's record of other regions' logs survives leader changes and is included in snapshots.

use meridian_api::conformance::{OriginsSubject, Subject, audits, origins};
use meridian_api::{Origin, Origins, ReadOrigin};
use meridian_machine::command::OriginCommand;
use meridian_model::{Clock, GroupId, Offset, Region as RegionName, Stamp};
use meridian_sdk::Retention;
use meridian_sdk::admin::TopicInfo;

use crate::cluster::{NODES, Region};
use crate::ledger::agreed;
use crate::producer::Sender;
use crate::trimming::{propose, purged_beyond, small_segments};
use crate::wait::until;

fn here() -> RegionName {
    RegionName::parse("here").expect("a name")
}

/// Tells the only partition of a topic that its namespace is for every region.
pub(crate) async fn replicate(region: &Region, topic: &TopicInfo) {
    propose(region, topic, async |leader| {
        let stamp = region.group(leader, topic)?.stamp();
        let (here, replicated) = (here(), Some(Stamp::default()));
        Some(OriginCommand::SetRegions { stamp, control_index: 1, here, replicated }.into())
    })
    .await;
}

/// Runs the contract of the port on the leader, which leaves logs of every kind behind: followed, rerouted, closed,
/// halted.
pub(crate) async fn contract(region: &Region, topic: &TopicInfo, leader: u64) -> usize {
    let registry = region.registry(leader);
    let log = Subject {
        append: &*registry,
        read: &*registry,
        group: topic.partitions[0].group,
        absent: GroupId(999),
        opened_at: region.clock.now(),
    };
    let subject = OriginsSubject { log, origins: &*registry, here: here() };
    origins(&subject).await + audits(&subject, &*registry).await
}

/// What a replica knows of other regions, and what it would ship, from the first offset of each log on.
async fn known(region: &Region, topic: &TopicInfo, node: u64) -> (Vec<Origin>, Vec<String>) {
    let (registry, group) = (region.registry(node), topic.partitions[0].group);
    let known = registry.origins(group).expect("a copy");
    let own = region.group(node, topic).expect("a copy").identity().history;
    let mut shipped = Vec::new();
    for log in known.iter().map(|origin| origin.log).chain([own]) {
        let read = ReadOrigin { session: 1, from: Offset(0), bytes: usize::MAX, expired_before: None };
        let reading = registry.read_origin(group, log, read).await;
        shipped.push(format!("{:?}", reading.expect("reads")));
    }
    (known, shipped)
}

async fn same_everywhere(region: &Region, topic: &TopicInfo) -> (Vec<Origin>, Vec<String>) {
    agreed(region, topic).await;
    let tables = until("all have applied the same", async || {
        let mut found = Vec::new();
        for node in NODES {
            found.push(region.group(node, topic)?.state_digest().await.ok()??);
        }
        found.iter().all(|digest| digest.index == found[0].index).then_some(found)
    })
    .await;
    assert!(tables.iter().all(|digest| *digest == tables[0]), "{tables:?}");
    let of_first = known(region, topic, NODES[0]).await;
    for node in NODES {
        assert_eq!(known(region, topic, node).await, of_first, "node {node}");
    }
    of_first
}

/// GEO-1, GEO-3: coverage, stamps and rows are part of what a quorum has.
#[tokio::test(flavor = "multi_thread")]
async fn origin_state_survives_a_leader_change() {
    let mut region = Region::start().await;
    let topic = region.topic("survives").await;
    region.make_leader(1, &topic).await;
    replicate(&region, &topic).await;
    contract(&region, &topic, 1).await;
    let before = same_everywhere(&region, &topic).await;
    assert!(before.0.len() >= 8 && before.0.iter().any(|origin| origin.coverage.halted.is_some()));
    region.lose_power(1).await;
    let group = topic.partitions[0].group;
    let leader = region.leader(&topic).await;
    let log = before.0[0].log;
    let confirmed = until("the new leader confirms a watermark", async || {
        region.registry(leader).watermark(group, log).await.ok()
    })
    .await;
    assert_eq!(confirmed, before.0[0]);
    region.start_node(1).await;
    region.formed().await;
    assert_eq!(same_everywhere(&region, &topic).await, before);
    region.make_leader(1, &topic).await;
    println!("{} logs survived, and {} checks more", before.0.len(), contract(&region, &topic, 1).await);
}

/// GEO-1, GEO-3: a replica that is made of a snapshot knows the same, of what was trimmed as well.
#[tokio::test(flavor = "multi_thread")]
async fn origin_state_is_restored_from_a_snapshot() {
    let mut region = Region::start().await;
    let topic = region.topic_keeping("anew", Retention { age_ms: None, bytes: Some(1) }).await;
    region.make_leader(1, &topic).await;
    replicate(&region, &topic).await;
    contract(&region, &topic, 1).await;
    agreed(&region, &topic).await;
    let last_index = region.status(3, &topic).await.expect("the node answers").last_index;
    region.kill(3).await;
    small_segments(&region, &topic).await;
    let mut sender = Sender::open(&region.address(1), &topic.name.resource(), "").await.expect("opens");
    let addresses: Vec<String> = [1, 2].map(|node| region.address(node)).into();
    for _ in 0..30 {
        let batch = sender.batch(4, 1024);
        sender.publish_surely(&addresses, batch).await;
    }
    purged_beyond(&region, &topic, last_index).await;
    region.make_leader(1, &topic).await;
    contract(&region, &topic, 1).await;
    region.start_node(3).await;
    let (origins, _) = same_everywhere(&region, &topic).await;
    assert_eq!(region.power(3).installs(topic.partitions[0].group), 1, "a snapshot was installed");
    assert!(origins.iter().any(|origin| origin.start > Offset(0)), "some of it was trimmed");
    region.make_leader(3, &topic).await;
    println!("{} logs, and {} checks more", origins.len(), contract(&region, &topic, 3).await);
}
