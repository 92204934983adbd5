//! A cluster comes back after its nodes have changed addresses.

use meridian_model::GroupId;
use meridian_sdk::Message;

use crate::cluster::{NODES, Region, Settings};
use crate::wait::until;

const TOPIC: &str = "moved";

/// Waits until `node` sees exactly these nodes vote in the control group.
pub(crate) async fn await_voters(region: &Region, node: u64, nodes: &[u64]) {
    until("the nodes vote in the control group", async || {
        let group = region.registry(node).get(GroupId::CONTROL)?;
        let mut voters: Vec<u64> = group.members().0.values().map(|node| node.0).collect();
        voters.sort_unstable();
        (voters == nodes && !group.is_joint()).then_some(())
    })
    .await;
}

/// A stopped cluster of three voters with one message, formed by these seeds.
async fn stopped(seeds: &'static [u64]) -> Region {
    let mut region = Region::start_with(Settings { seeds: Some(seeds), ..Settings::default() }).await;
    for node in NODES {
        await_voters(&region, node, &NODES).await;
    }
    region.topic(TOPIC).await;
    region.client().publish_once(TOPIC, None, vec![Message::new("before")]).await.expect("stored");
    for node in NODES {
        region.leave(node).await;
    }
    region
}

/// Every node has registered its present addresses, and the topic takes and keeps messages.
async fn assert_recovered(region: &Region) {
    let client = region.client();
    for node in NODES {
        until("the node knows the present addresses", async || {
            let info = client.admin().get_cluster_at(&region.address(node), false).await.ok()?;
            let current = info.nodes.iter().filter(|other| {
                other.raft_address == region.raft_address(other.node.0)
                    && other.client_address == region.address(other.node.0)
            });
            (current.count() == NODES.len()).then_some(())
        })
        .await;
    }
    let producer = client.producer(TOPIC).build().await.expect("opens");
    producer.send(Message::new("after")).await.expect("taken").await.expect("stored");
    assert_eq!(client.end_offset(TOPIC, 0, true).await.expect("answers").0, 2);
}

async fn restart_on(mut region: Region, hosts: [u64; 3]) {
    NODES.into_iter().zip(hosts).for_each(|(node, host)| region.move_node(node, host));
    for node in NODES {
        region.start_node(node).await;
    }
    assert_recovered(&region).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_recovers_after_all_nodes_move() {
    restart_on(stopped(&NODES).await, [21, 22, 23]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_recovers_after_nodes_swap_addresses() {
    restart_on(stopped(&NODES).await, [2, 3, 1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_recovers_after_all_nodes_move_and_only_one_is_a_seed() {
    restart_on(stopped(&[1]).await, [21, 22, 23]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_recovers_when_a_majority_moves_and_cluster_nodes_is_stale() {
    let mut region = stopped(&NODES).await;
    let stale = region.config(1).cluster;
    region.move_node(2, 22);
    region.move_node(3, 23);
    for node in NODES {
        let config = meridian_config::Config { cluster: stale.clone(), ..region.config(node) };
        region.start_configured(config, crate::power::FaultPoint::Never).await;
    }
    assert_recovered(&region).await;
}
