//! Pure logic that decides, from probe responses, what a node without a control replica does.

use std::collections::{BTreeMap, BTreeSet};

use meridian_model::feature::{FeatureLevel, LevelRange};
use meridian_model::{ClusterId, Incarnation, NodeId};
use meridian_proto::internal as pb;

use super::origin::{Plan, id_of};

/// Each peer's response or error. The peers are the other seed nodes and every node that has called this one.
pub(super) type Answers = BTreeMap<NodeId, Result<pb::ProbeResponse, String>>;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// Register with this cluster, which assigns the replica id.
    Join(ClusterId),
    /// Take part in a plan that a peer holds.
    Adopt(Plan),
    /// No peer has any state: start this plan.
    Propose(Plan),
    /// Probe again. Holds the reason, for the log.
    Wait(String),
}

/// The deciding node.
pub(super) struct EmptyNode {
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    /// The nodes of `cluster.nodes`.
    pub(super) seeds: BTreeSet<NodeId>,
    /// The id and the highest level of a cluster that this node would plan.
    pub(super) new_cluster: (ClusterId, FeatureLevel),
    pub(super) may_only_join: bool,
}

impl EmptyNode {
    pub(super) fn decide(&self, answers: &Answers) -> Decision {
        let answered = || answers.values().flatten();
        let formed = answered().find_map(|answer| id_of(&answer.cluster_id)).map(ClusterId);
        // One peer's report is enough to adopt a plan with an id: only replicas with that id talk to each other, and
        // among them only this incarnation may hold this node's replica.
        let adoptable = |plan: &Plan| {
            !plan.cluster.is_nil() && self.is_in(plan) && formed.is_none_or(|formed| formed == plan.cluster)
        };
        if let Some(plan) = answered().filter_map(Plan::reported_in).find(adoptable) {
            return Decision::Adopt(plan);
        }
        if let Some(cluster) = formed {
            return Decision::Join(cluster);
        }
        let objection = |(node, answer): (&NodeId, _)| Some(format!("{node}: {}", self.objection(answer)?));
        let mut objections: Vec<String> = answers.iter().filter_map(objection).collect();
        if self.may_only_join {
            let why = "damaged data was quarantined on this node and no other node knows the cluster; a new cluster \
                       will not be formed; see `meridian recover`";
            objections.push(why.into());
        }
        match (objections.is_empty(), self.seeds.contains(&self.node)) {
            (true, true) => self.form(answers),
            (true, false) => Decision::Wait("this node is not a seed node, and no cluster exists yet".into()),
            (false, _) => Decision::Wait(objections.join("; ")),
        }
    }

    fn is_in(&self, plan: &Plan) -> bool {
        plan.seeds.get(&self.node) == Some(&self.incarnation)
    }

    /// Why this response, which names no cluster, does not prove that this node may form one.
    fn objection(&self, answer: &Result<pb::ProbeResponse, String>) -> Option<String> {
        let answer = match answer {
            Ok(answer) => answer,
            Err(why) => return Some(why.clone()),
        };
        let why = match Plan::reported_in(answer) {
            Some(plan) if !self.is_in(&plan) => {
                "it is forming a cluster without this node's disk; this node will join afterwards"
            }
            // Release 0.1 gives the same answer while it restarts. Once it is really empty, it reports a plan.
            None if is_legacy(answer) => "it runs release 0.1 and has not confirmed that it is empty",
            _ if id_of(&answer.incarnation).is_none() => "it has no incarnation",
            _ => return None,
        };
        Some(why.into())
    }

    /// Decides the case where every peer is empty, or holds a plan without an id that names this incarnation.
    fn form(&self, answers: &Answers) -> Decision {
        let plans: Vec<Plan> = answers.values().flatten().filter_map(Plan::reported_in).collect();
        if let Some(first) = plans.first() {
            return match plans.iter().all(|plan| plan == first) {
                true => Decision::Adopt(first.clone()),
                false => Decision::Wait("the seed nodes are forming a cluster with different disks".into()),
            };
        }
        if let Some(first) = self.seeds.first().filter(|first| **first != self.node) {
            return Decision::Wait(format!(
                "all seed nodes are empty; waiting for {first} to form the cluster"
            ));
        }
        let (cluster, mut level) = self.new_cluster;
        let mut seeds = BTreeMap::from([(self.node, self.incarnation)]);
        for answer in self.seeds.iter().filter_map(|seed| answers.get(seed)).flatten() {
            seeds.extend(id_of(&answer.incarnation).map(|id| (NodeId(answer.node), Incarnation(id))));
            level = level.min(LevelRange::from_wire(answer.level_min, answer.level_max).max);
        }
        Decision::Propose(Plan { cluster, level, seeds })
    }
}

fn is_legacy(answer: &pb::ProbeResponse) -> bool {
    answer.level_max == 0
}

#[cfg(test)]
mod tests {
    use super::super::origin::{BootstrapState, Origin, Stage};
    use super::*;

    const NEW: ClusterId = ClusterId([9; 16]);
    const EXISTING: ClusterId = ClusterId([5; 16]);

    /// The first disk of node `n` is incarnation `n`; a replaced one is `n + 100`.
    fn node(node: u64, incarnation: u128) -> EmptyNode {
        EmptyNode {
            node: NodeId(node),
            incarnation: Incarnation::from_u128(incarnation),
            seeds: [1, 2, 3].map(NodeId).into(),
            new_cluster: (NEW, FeatureLevel::LATEST),
            may_only_join: false,
        }
    }

    fn plan(cluster: ClusterId) -> Plan {
        let seeds = [1, 2, 3].map(|node| (NodeId(node), Incarnation::from_u128(node.into()))).into();
        Plan {
            cluster,
            level: if cluster.is_nil() { FeatureLevel::BASE } else { FeatureLevel::LATEST },
            seeds,
        }
    }

    fn peer(node: u64, plan: Option<Plan>, formed: Option<ClusterId>) -> pb::ProbeResponse {
        let state = BootstrapState::default();
        state.enter(plan.map_or(Stage::Empty, |plan| Stage::Open(Some(Origin::Seed(plan)))));
        pb::ProbeResponse {
            node,
            incarnation: Incarnation::from_u128(node.into()).0.to_vec().into(),
            level_min: LevelRange::SUPPORTED.min.0,
            level_max: LevelRange::SUPPORTED.max.0,
            ..state.report(formed).expect("an answer")
        }
    }

    fn legacy(answer: pb::ProbeResponse) -> pb::ProbeResponse {
        let pb::ProbeResponse { node, incarnation, cluster_id, founders, .. } = answer;
        pb::ProbeResponse { node, incarnation, cluster_id, founders, ..Default::default() }
    }

    fn answers<const N: usize>(peers: [pb::ProbeResponse; N], silent: &[u64]) -> Answers {
        let silent = silent.iter().map(|node| (NodeId(*node), Err("no answer".into())));
        peers.into_iter().map(|peer| (NodeId(peer.node), Ok(peer))).chain(silent).collect()
    }

    fn waits(decision: &Decision) -> bool {
        matches!(decision, Decision::Wait(_))
    }

    #[test]
    fn only_the_first_seed_plans_and_only_when_every_peer_is_empty() {
        let empty = || [peer(2, None, None), peer(3, None, None)];
        assert_eq!(node(1, 1).decide(&answers(empty(), &[])), Decision::Propose(plan(NEW)));
        assert!(waits(&node(1, 1).decide(&answers([peer(2, None, None)], &[3]))));
        assert!(waits(&node(1, 1).decide(&answers(empty(), &[4]))), "node 4 has called, so it has state");
        assert!(waits(&node(2, 2).decide(&answers([peer(1, None, None), peer(3, None, None)], &[]))));
        assert!(waits(&EmptyNode { may_only_join: true, ..node(1, 1) }.decide(&answers(empty(), &[]))));
    }

    #[test]
    fn plan_is_adopted_only_by_the_incarnation_it_names() {
        let forming = answers([peer(2, Some(plan(EXISTING)), None)], &[1]);
        assert_eq!(node(3, 3).decide(&forming), Decision::Adopt(plan(EXISTING)));
        let forming = answers([peer(2, Some(plan(EXISTING)), None), peer(3, None, None)], &[]);
        assert!(waits(&node(1, 101).decide(&forming)));
        let formed = answers([peer(2, Some(plan(EXISTING)), Some(EXISTING)), peer(3, None, None)], &[]);
        assert_eq!(node(1, 101).decide(&formed), Decision::Join(EXISTING));
    }

    #[test]
    fn legacy_peer_counts_as_empty_only_once_it_reports_a_plan() {
        let unbound = plan(ClusterId::default());
        let (restarting, forming_peer) =
            (legacy(peer(2, None, None)), legacy(peer(3, Some(unbound.clone()), None)));
        assert!(waits(&node(1, 1).decide(&answers([restarting.clone(), peer(3, None, None)], &[]))));
        assert!(waits(&node(1, 1).decide(&answers([restarting, forming_peer.clone()], &[]))));
        let confirmed = answers([peer(2, None, None), forming_peer], &[]);
        assert_eq!(node(1, 1).decide(&confirmed), Decision::Adopt(unbound));
        assert!(waits(&node(1, 101).decide(&confirmed)));
    }
}
