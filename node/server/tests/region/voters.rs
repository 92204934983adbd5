//! The control group's voters change as nodes die and leave, and always keep a majority.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_config::MembershipConfig;
use meridian_model::{GroupId, NodeId};
use meridian_raft::Group;
use meridian_sdk::Error;

use crate::cluster::{Region, Settings};
use crate::wait::until;

async fn region_of(nodes: u64, dead_after_ms: u64) -> Region {
    let membership = MembershipConfig { dead_after_ms, ..MembershipConfig::default() };
    let settings = Settings { membership: Some(membership), ..Settings::default() };
    let mut region = Region::start_with(settings).await;
    for node in 4..=nodes {
        region.add_node(node).await;
    }
    region
}

/// Waits until the control group is led, these vote in it, and all others that run learn. Until everybody knows that
/// the change has ended, those who voted before it may have to agree too.
async fn voted_on_by(region: &Region, nodes: &[u64]) {
    until("the control group votes as it should", async || {
        let groups = region.running().into_iter().map(|node| region.registry(node).get(GroupId::CONTROL));
        let groups: Vec<_> = groups.collect::<Option<_>>()?;
        let voters =
            |group: &Group| group.members().0.into_values().map(|node| node.0).collect::<BTreeSet<_>>();
        let knows = |group: &Arc<Group>| !group.is_joint() && voters(group).iter().eq(nodes);
        let (_, learners) = groups.iter().find(|group| group.is_leader())?.members();
        let learns = |node: &u64| nodes.contains(node) || learners.values().any(|learner| learner.0 == *node);
        (groups.iter().all(knows) && region.running().iter().all(learns)).then_some(())
    })
    .await;
}

/// Waits until the region has forgotten a node.
async fn forgotten(region: &Region, node: u64) {
    until("the node is forgotten", async || {
        let cluster = region.client().admin().get_cluster(false).await.ok()?;
        cluster.nodes.iter().all(|info| info.node != NodeId(node)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_voter_is_replaced_by_a_non_voter() {
    let mut region = region_of(4, 3_000).await;
    voted_on_by(&region, &[1, 2, 3]).await;
    region.kill(2).await;
    voted_on_by(&region, &[1, 3, 4]).await;
    region.start_node(2).await;
    // It learns, and whoever votes goes on.
    voted_on_by(&region, &[1, 3, 4]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn control_group_keeps_its_quorum_when_a_voter_leaves() {
    let mut region = region_of(5, 0).await;
    voted_on_by(&region, &[1, 2, 3, 4, 5]).await;
    region.kill(1).await;
    region.kill(2).await;
    region.client().admin().decommission_node(NodeId(5), false).await.expect("three of five are there");
    forgotten(&region, 5).await;
    region.client().admin().create_tenant("after").await.expect("the region decides");
}

#[tokio::test(flavor = "multi_thread")]
async fn decommission_is_refused_if_it_would_lose_the_quorum() {
    let mut region = region_of(3, 0).await;
    voted_on_by(&region, &[1, 2, 3]).await;
    region.kill(1).await;
    let admin = region.client().admin();
    let refused: Error = until("the leader has noticed who is silent", async || {
        let refused = admin.decommission_node(NodeId(2), false).await.err();
        if refused.is_none() {
            admin.decommission_node(NodeId(2), true).await.expect("the region decides");
        }
        refused
    })
    .await;
    assert_eq!(refused.reason(), "CONFLICT");
    assert!(refused.to_string().contains("are silent (1)"), "{refused}");
    admin.decommission_node(NodeId(1), false).await.expect("whoever is silent may go");
    forgotten(&region, 1).await;
    admin.decommission_node(NodeId(2), false).await.expect("and then another one");
    forgotten(&region, 2).await;
    admin.create_tenant("after").await.expect("the region decides");
}

/// A change of voters has two halves, and the second is proposed by whoever proposed the first.
#[tokio::test(flavor = "multi_thread")]
async fn leader_completes_an_interrupted_voter_change() {
    let region = Region::start().await;
    let topic = region.topic("halved").await;
    let leader = region.leader(&topic).await;
    let group = region.group(leader, &topic).expect("it leads");
    let (voters, _) = group.members();
    let (apart, node) = voters.iter().find(|(_, node)| node.0 != leader).expect("two others");
    let without = voters.keys().copied().filter(|replica| replica != apart).collect();
    group.change_voters(without).await.expect("two vote");
    group.add_learner(*apart, *node).await.expect("it learns");
    let half = async {
        while !group.is_joint() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        _ = group.change_voters(voters.keys().copied().collect()) => {}
        () = half => {}
    }
    until("all three vote, and no other set beside them", async || {
        (!group.is_joint() && group.members().0 == voters).then_some(())
    })
    .await;
}
