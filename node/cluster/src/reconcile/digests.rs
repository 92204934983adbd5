//! Compares the state digests of local replicas with those of other nodes.
//!
//! Digests are compared at the Raft indexes where both replicas took one. A mismatch is logged and counted but not
//! repaired, because it is unknown which replica is right.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meridian_model::{GroupId, NodeId};
use meridian_proto::internal as pb;

use super::Reconciler;

/// How often digests are fetched from the other nodes.
const EVERY: Duration = Duration::from_secs(10);
const REQUEST_MAX: Duration = Duration::from_secs(5);

pub(super) async fn run(reconciler: Reconciler) {
    // The highest index compared so far, by node and group.
    let mut seen = BTreeMap::new();
    loop {
        tokio::time::sleep(EVERY).await;
        let nodes =
            reconciler.control.with_state(|machine| machine.nodes().map(|record| record.node).collect());
        let nodes: BTreeSet<NodeId> = nodes.unwrap_or_default();
        let exists =
            |group: GroupId, node: NodeId| nodes.contains(&node) && reconciler.registry.get(group).is_some();
        seen.retain(|(node, group), _| exists(*group, *node));
        reconciler.comparison.forget(exists);
        for node in nodes.into_iter().filter(|node| *node != reconciler.own) {
            match reconciler.digests_of(node).await {
                Ok(digests) => reconciler.compare(node, &digests, &mut seen),
                Err(why) => tracing::debug!(%node, why, "cannot fetch state digests"),
            }
        }
    }
}

impl Reconciler {
    async fn digests_of(&self, node: NodeId) -> Result<Vec<pb::StateDigest>, String> {
        let mut client = self.parts.links.client(node).map_err(|error| error.to_string())?;
        let request = pb::StateDigestsRequest { from_node: self.own.0 };
        match tokio::time::timeout(REQUEST_MAX, client.state_digests(request)).await {
            Ok(Ok(response)) => Ok(response.into_inner().digests),
            Ok(Err(status)) => Err(status.message().to_string()),
            Err(_) => Err("the request timed out".into()),
        }
    }

    fn compare(&self, node: NodeId, theirs: &[pb::StateDigest], seen: &mut BTreeMap<(NodeId, GroupId), u64>) {
        for their in theirs {
            let id = GroupId(their.group);
            let Some(group) = self.registry.get(id) else { continue };
            let ours = group.view().digests().into_iter().find(|our| our.index == their.index);
            let last = seen.entry((node, id)).or_default();
            let Some(our) = ours.filter(|our| our.index > *last) else { continue };
            *last = our.index;
            let same = our.digest[..] == their.digest[..];
            if self.comparison.note(id, node, our.index, same) {
                tracing::error!(
                    group = %id, %node, index = our.index,
                    "replica state diverged: this node's digest differs from the peer's at the same index"
                );
            }
        }
    }
}
