//! Forming a cluster: an empty disk never takes over a replica id, and an interrupted formation completes.

use meridian_model::{GroupId, ReplicaId};
use meridian_proto::internal::ProbeRequest;
use meridian_proto::internal::peer_service_client::PeerServiceClient;
use meridian_sdk::Message;

use crate::addresses::await_voters;
use crate::cluster::{NODES, Region, Settings};
use crate::power::FaultPoint;
use crate::producer::channel;
use crate::wait::until;

async fn control_replica(region: &Region, node: u64) -> ReplicaId {
    until("the node has a control replica", async || region.registry(node).get(GroupId::CONTROL))
        .await
        .replica()
}

/// Node 1 has stored its plan, and nodes 2 and 3 are about to: their writes are held.
async fn half_formed() -> Region {
    let mut region = Region::unpowered(Settings::default());
    region.start_node(1).await;
    for node in [2, 3] {
        region.start_node_that(node, FaultPoint::HoldFromStart).await;
    }
    assert_eq!(control_replica(&region, 1).await, ReplicaId(1));
    for node in [2, 3] {
        until("the seed stores its replica", async || region.power(node).is_waiting().then_some(())).await;
    }
    region
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_seed_joins_when_its_peers_restart_slowly() {
    let mut region = Region::start().await;
    region.topic("kept").await;
    region.client().publish_once("kept", None, vec![Message::new("acked")]).await.expect("stored");
    for node in NODES {
        region.kill(node).await;
    }
    region.replace_disk(1);
    for node in [2, 3] {
        region.start_node_that(node, FaultPoint::HoldFromStart).await;
        let request = ProbeRequest { from_node: 1, cluster_name: "region".into(), ..Default::default() };
        let answer = PeerServiceClient::new(channel(&region.raft_address(node))).probe(request).await;
        if let Ok(answer) = answer.map(tonic::Response::into_inner) {
            assert!(
                !answer.cluster_id.is_empty() || !answer.founders.is_empty(),
                "node {node} claims to be empty"
            );
        }
    }
    region.start_node(1).await;
    [2, 3].into_iter().for_each(|node| region.power(node).release());
    assert!(control_replica(&region, 1).await > ReplicaId(3));
    assert_eq!(region.client().end_offset("kept", 0, true).await.expect("the topic exists").0, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn formation_completes_after_a_power_loss_in_the_middle() {
    let mut region = half_formed().await;
    for node in NODES {
        region.lose_power(node).await;
    }
    for node in NODES {
        region.start_node(node).await;
    }
    region.formed().await;
    for node in NODES {
        assert_eq!(control_replica(&region, node).await, ReplicaId(node));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn seed_wiped_during_formation_gets_a_new_replica_id() {
    let mut region = half_formed().await;
    region.kill(1).await;
    region.replace_disk(1);
    region.start_node(1).await;
    [2, 3].into_iter().for_each(|node| region.power(node).release());
    assert!(control_replica(&region, 1).await > ReplicaId(3));
    region.formed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wiped_seeds_rejoin_through_members_that_are_not_seeds() {
    let mut region = Region::unpowered(Settings { seeds: Some(&[1, 2]), ..Settings::default() });
    for node in NODES {
        region.start_node(node).await;
    }
    for node in [4, 5] {
        region.add_node(node).await;
    }
    for node in [3, 4, 5] {
        await_voters(&region, node, &[1, 2, 3, 4, 5]).await;
    }
    for node in [1, 2] {
        region.kill(node).await;
        region.replace_disk(node);
    }
    for node in [1, 2] {
        region.start_node(node).await;
        assert!(control_replica(&region, node).await > ReplicaId(5));
    }
}
