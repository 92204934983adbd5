//! Reads the state of a region's Raft groups: who leads, and whether every group is at full strength.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use meridian_proto::admin::admin_service_client::AdminServiceClient;
use meridian_proto::admin::{GetClusterRequest, GetClusterResponse, GroupStatus};
use meridian_workload::Region;

use crate::retry::retry;

const STATUS_MAX: Duration = Duration::from_secs(2);

/// The cluster as one node sees it.
pub(crate) async fn status(region: &impl Region, node: u64) -> Result<GetClusterResponse> {
    let mut admin = AdminServiceClient::new(region.channel(node).map_err(|error| anyhow!("{error}"))?);
    let asked = tokio::time::timeout(
        STATUS_MAX,
        admin.get_cluster(GetClusterRequest { groups: true, ..GetClusterRequest::default() }),
    )
    .await;
    let answer = asked.map_err(anyhow::Error::from).and_then(|answer| Ok(answer?.into_inner()));
    answer.inspect_err(|_| region.forget(node)).with_context(|| format!("status of {}", region.name(node)))
}

/// The replicas of every group, by group and node.
async fn replicas(region: &impl Region) -> Result<BTreeMap<u64, BTreeMap<u64, GroupStatus>>> {
    let mut groups: BTreeMap<u64, BTreeMap<u64, GroupStatus>> = BTreeMap::new();
    for node in region.nodes() {
        for replica in status(region, node).await?.groups {
            groups.entry(replica.group).or_default().insert(node, replica);
        }
    }
    ensure!(!groups.is_empty(), "no node runs a replica");
    Ok(groups)
}

/// The node that leads the first partition of a topic in the highest term.
pub(crate) async fn leader(region: &impl Region, topic: &str) -> Result<u64> {
    let suffix = format!("/{topic}");
    let all = replicas(region).await?.into_values().flatten();
    let leaders = all.filter(|(node, replica)| {
        replica.topic.ends_with(&suffix) && replica.partition == 0 && replica.leader_node == Some(*node)
    });
    let leader = leaders.max_by_key(|(_, replica)| replica.term);
    leader.map(|(node, _)| node).with_context(|| format!("{topic} has no leader"))
}

/// Waits until every group has a leader and one voter on each node, and each replica has applied everything that was
/// applied anywhere before the call.
///
/// # Errors
/// If that takes more than a minute. The error names a group that has not healed.
pub async fn await_healed(region: &impl Region) -> Result<()> {
    // The second pass covers groups that were created while the first one waited.
    for _ in 0..2 {
        let before = retry("all nodes to answer", async || replicas(region).await).await?;
        retry("every group to heal", async || {
            for (group, now) in replicas(region).await? {
                let Some(before) = before.get(&group) else { continue };
                let applied = before.values().map(|replica| replica.applied_index).max().unwrap_or_default();
                ensure!(is_healed(&now, &region.nodes(), applied), "to apply index {applied}: {now:?}");
            }
            Ok(())
        })
        .await?;
    }
    Ok(())
}

fn is_healed(replicas: &BTreeMap<u64, GroupStatus>, nodes: &[u64], applied: u64) -> bool {
    let is_current = |replica: &GroupStatus| {
        let mut voters = replica.voter_nodes.clone();
        voters.sort_unstable();
        voters == nodes && replica.learner_nodes.is_empty() && replica.applied_index >= applied
    };
    replicas.iter().any(|(node, replica)| replica.leader_node == Some(*node))
        && nodes.iter().all(|node| replicas.get(node).is_some_and(is_current))
}
