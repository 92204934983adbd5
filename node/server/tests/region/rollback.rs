//! A node whose disk was put back to an older image: it is detected, harms nobody, and joins again.

use std::sync::Arc;
use std::time::Duration;

use meridian_config::StorageConfig;
use meridian_model::{GroupId, ReplicaId};
use meridian_sdk::admin::TopicInfo;
use meridian_storage::keys::meta;
use meridian_storage::{Engine, Family, WriteSet};

use crate::cluster::{ELECTION_MS_MAX, NODES, Region, Settings};
use crate::delay_proxy::DelayingDial;
use crate::ledger::{Ledger, agreed, replica_holds};
use crate::producer::Sender;
use crate::wait::until;

const BODY_BYTES: usize = 64;

/// A region with one partition, and what was acked in it.
struct Scenario {
    region: Region,
    topic: TopicInfo,
    sender: Sender,
    ledger: Ledger,
}

fn peer_disks_key() -> Vec<u8> {
    meta::encode(GroupId::CONTROL, meta::MetaKey::PeerDisks)
}

impl Scenario {
    async fn led_by(leader: u64, settings: Settings) -> Self {
        let region = Region::start_with(settings).await;
        let topic = region.topic("rollback").await;
        region.make_leader(leader, &topic).await;
        let sender = Sender::open(&region.address(1), &topic.name.resource(), "").await.expect("opens");
        let mut scenario = Self { region, topic, sender, ledger: Ledger::default() };
        scenario.publish().await;
        agreed(&scenario.region, &scenario.topic).await;
        scenario
    }

    async fn publish(&mut self) {
        let addresses: Vec<_> =
            self.region.running().into_iter().map(|node| self.region.address(node)).collect();
        let (first, batch) = (self.sender.next, self.sender.batch(2, BODY_BYTES));
        let ack = self.sender.publish_surely(&addresses, batch).await;
        self.ledger.note(&self.sender, first, &ack, BODY_BYTES);
    }

    /// Publishes until `witness` has stored marks of its peers that are later than the state before this call.
    async fn publish_witnessed_by(&mut self, witness: u64) {
        let disk = Arc::clone(self.region.disk(witness));
        let stored = || disk.get(Family::Meta, &peer_disks_key()).expect("reads");
        for _ in 0..3 {
            let before = stored();
            self.publish().await;
            until("the witness stores its peers' marks", async || (stored() != before).then_some(())).await;
        }
    }

    async fn lose_all_power(&mut self) {
        for node in self.region.running() {
            self.region.lose_power(node).await;
        }
    }

    fn replicas_on(&self, node: u64) -> Vec<(GroupId, ReplicaId)> {
        self.region.registry(node).all().iter().map(|group| (group.id(), group.replica())).collect()
    }

    /// Waits for the node's report, does what a runner must do then, and waits until its old replicas have left.
    async fn rejoin(&mut self, node: u64, old: &[(GroupId, ReplicaId)]) {
        let report = self.region.failure(node).await;
        assert!(report.contains("rolled back"), "{report}");
        self.region.kill(node).await;
        self.region.replace_disk(node);
        self.region.start_node(node).await;
        for (group, replica) in old {
            let left = || self.region.registry(node).get(*group).filter(|group| group.has_left(*replica));
            until("a new replica has taken the place of the old one", async || left()).await;
        }
    }

    async fn assert_nothing_lost(&mut self) {
        self.publish().await;
        agreed(&self.region, &self.topic).await;
        for node in NODES {
            let (log, records) = replica_holds(&self.region, &self.topic, node).await;
            assert_eq!(self.ledger.check(&log, &records), self.ledger.len(), "node {node}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rolled_back_follower_of_a_quiesced_group_rejoins_and_its_image_is_refused_again() {
    let mut scenario = Scenario::led_by(1, Settings::default()).await;
    let (image, replicas) = (scenario.region.image(3), scenario.replicas_on(3));
    scenario.publish().await;
    let leader = scenario.region.group(1, &scenario.topic).expect("a replica");
    until("the group is quiesced", async || leader.is_quiesced().then_some(())).await;
    scenario.region.kill(3).await;
    scenario.region.put_back(3, &image);
    scenario.region.start_node(3).await;
    scenario.publish().await;
    scenario.rejoin(3, &replicas).await;
    scenario.assert_nothing_lost().await;
    assert_eq!(leader.fatal(), None);

    scenario.region.kill(3).await;
    scenario.region.put_back(3, &image);
    scenario.region.start_node(3).await;
    let report = scenario.region.failure(3).await;
    assert!(report.contains("a later incarnation"), "{report}");
}

/// Node 3 misses what nodes 1 and 2 acknowledge. With node 2 rolled back, the two are a majority without it.
#[tokio::test(flavor = "multi_thread")]
async fn rolled_back_leader_is_detected_by_a_restarted_peer() {
    let mut scenario = Scenario::led_by(2, Settings::default()).await;
    scenario.region.kill(3).await;
    let (image, replicas) = (scenario.region.image(2), scenario.replicas_on(2));
    scenario.publish_witnessed_by(1).await;
    scenario.lose_all_power().await;
    scenario.region.put_back(2, &image);
    for node in [1, 3, 2] {
        scenario.region.start_node(node).await;
    }
    scenario.rejoin(2, &replicas).await;
    scenario.assert_nothing_lost().await;
}

/// The same where node 1 has no record of node 2's disk, and answers but cannot campaign for a while.
#[tokio::test(flavor = "multi_thread")]
async fn undetected_rollback_elects_no_leader_behind_a_reachable_voter() {
    let mut scenario = Scenario::led_by(1, Settings::default()).await;
    scenario.region.kill(3).await;
    let image = scenario.region.image(2);
    scenario.publish().await;
    scenario.lose_all_power().await;
    scenario.region.put_back(2, &image);
    let mut forget = WriteSet::default();
    forget.delete(Family::Meta, peer_disks_key());
    scenario.region.disk(1).write(&[forget], true).expect("writes");
    let dial = DelayingDial::new(&scenario.region).await;
    scenario.region.dial_with(1, Arc::clone(&dial) as _);
    let hold = |held| [2, 3].map(|node| dial.to(node).hold_requests.send_replace(held));
    hold(true);
    for node in NODES {
        scenario.region.start_node(node).await;
    }
    let elections = Duration::from_millis(4 * ELECTION_MS_MAX);
    let elected = tokio::time::timeout(elections, scenario.region.leader(&scenario.topic)).await;
    assert_eq!(elected.ok(), None, "only node 1 has every acknowledged entry");
    hold(false);
    scenario.assert_nothing_lost().await;
}

/// Without syncs nodes tell each other nothing about their disks, like nodes of an older version.
#[tokio::test(flavor = "multi_thread")]
async fn leader_refills_a_follower_whose_log_went_backwards_unnoticed() {
    let storage = StorageConfig { unsafe_no_sync: true, ..StorageConfig::default() };
    let mut scenario = Scenario::led_by(1, Settings { storage, ..Settings::default() }).await;
    let image = scenario.region.image(3);
    for _ in 0..5 {
        scenario.publish().await;
    }
    agreed(&scenario.region, &scenario.topic).await;
    let leader = scenario.region.group(1, &scenario.topic).expect("a replica");
    scenario.region.kill(3).await;
    scenario.region.put_back(3, &image);
    scenario.region.start_node(3).await;
    scenario.assert_nothing_lost().await;
    assert_eq!(leader.fatal(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn cold_backup_of_all_nodes_is_no_rollback() {
    let mut scenario = Scenario::led_by(1, Settings::default()).await;
    let replicas = NODES.map(|node| scenario.replicas_on(node));
    scenario.lose_all_power().await;
    let images = NODES.map(|node| scenario.region.image(node));
    let (sender, ledger) = (scenario.sender.clone(), std::mem::take(&mut scenario.ledger));
    for node in NODES {
        scenario.region.start_node(node).await;
    }
    scenario.publish_witnessed_by(1).await;
    scenario.lose_all_power().await;
    (scenario.sender, scenario.ledger) = (sender, ledger);
    for (node, image) in NODES.into_iter().zip(&images) {
        scenario.region.put_back(node, image);
    }
    for node in NODES {
        scenario.region.start_node(node).await;
    }
    scenario.assert_nothing_lost().await;
    assert_eq!(NODES.map(|node| scenario.replicas_on(node)), replicas);
}
