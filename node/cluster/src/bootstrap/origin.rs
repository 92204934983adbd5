//! How this node entered its cluster: the persisted record, and the state reported to probes.

use std::collections::BTreeMap;
use std::io;

use meridian_model::feature::FeatureLevel;
use meridian_model::{ClusterId, GroupId, Incarnation, NodeId};
use meridian_proto::internal as pb;
use meridian_raft::GroupParts;
use meridian_storage::keys::meta;
use meridian_storage::{Family, WriteSet};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tonic::Status;

/// The cluster that the seed nodes are forming. It binds each seed's control replica, whose id equals the node id, to
/// one incarnation of that node's disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Plan {
    /// Nil if a seed runs release 0.1, in which case the first control leader generates the id.
    pub(super) cluster: ClusterId,
    pub(super) level: FeatureLevel,
    pub(super) seeds: BTreeMap<NodeId, Incarnation>,
}

impl Plan {
    /// The plan that a peer reports, if it has one.
    pub(super) fn reported_in(answer: &pb::ProbeResponse) -> Option<Self> {
        let seed = |(node, id): (&u64, &bytes::Bytes)| Some((NodeId(*node), Incarnation(id_of(id)?)));
        let seeds: BTreeMap<_, _> = answer.founders.iter().map(seed).collect::<Option<_>>()?;
        let cluster = ClusterId(id_of(&answer.planned_cluster_id).unwrap_or_default());
        let level = FeatureLevel(answer.planned_level).max(FeatureLevel::BASE);
        (!seeds.is_empty()).then_some(Self { cluster, level, seeds })
    }
}

/// Decodes a cluster id or an incarnation from the wire.
pub(super) fn id_of(bytes: &[u8]) -> Option<[u8; 16]> {
    bytes.try_into().ok()
}

/// How the control replica was created. Stored with that replica, and absent if release 0.1 created it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Origin {
    /// This node is a seed of the plan.
    Seed(Plan),
    /// This node registered with an existing cluster.
    Joined(ClusterId),
}

impl Origin {
    pub(super) async fn load(parts: &GroupParts) -> io::Result<Option<Self>> {
        let stored = parts.disk.read(|engine| engine.get(Family::Meta, &Self::key())).await?;
        stored.map(|bytes| postcard::from_bytes(&bytes)).transpose().map_err(io::Error::other)
    }

    pub(super) fn store(&self, set: &mut WriteSet) -> io::Result<()> {
        set.put(Family::Meta, Self::key(), postcard::to_stdvec(self).map_err(io::Error::other)?);
        Ok(())
    }

    fn key() -> Vec<u8> {
        meta::encode(GroupId::CONTROL, meta::MetaKey::Origin)
    }

    pub(super) fn cluster(&self) -> ClusterId {
        match self {
            Self::Seed(plan) => plan.cluster,
            Self::Joined(cluster) => *cluster,
        }
    }
}

/// The bootstrap stage of this node.
#[derive(Clone, Debug, Default)]
pub(super) enum Stage {
    /// The disk has not been read yet.
    #[default]
    Starting,
    /// There is no control replica, and there was none.
    Empty,
    /// There is no control replica, because damaged data was quarantined.
    Quarantined,
    /// The control replica is open.
    Open(Option<Origin>),
}

/// The bootstrap progress that this node reports to probing peers.
#[derive(Default)]
pub struct BootstrapState {
    stage: Mutex<Stage>,
}

impl BootstrapState {
    pub(super) fn enter(&self, stage: Stage) {
        *self.stage.lock() = stage;
    }

    /// Builds the formation fields of a probe response. `formed` is the cluster id in the control state, if any.
    ///
    /// A response with neither a cluster nor a plan allows the peer to form a new cluster, so a node that is not
    /// certain that it is empty returns `UNAVAILABLE` instead.
    pub fn report(&self, formed: Option<ClusterId>) -> Result<pb::ProbeResponse, Status> {
        let stage = self.stage.lock().clone();
        let mut answer = pb::ProbeResponse::default();
        let cluster = match (stage, formed) {
            (Stage::Open(Some(Origin::Seed(plan))), formed) => {
                let seeds = plan.seeds.iter().map(|(node, id)| (node.0, id.0.to_vec().into()));
                answer.founders = seeds.collect();
                (answer.planned_cluster_id, answer.planned_level) =
                    (plan.cluster.0.to_vec().into(), plan.level.0);
                formed
            }
            (_, Some(cluster)) | (Stage::Open(Some(Origin::Joined(cluster))), None) => Some(cluster),
            (Stage::Empty, None) => None,
            (Stage::Starting, None) => return Err(Status::unavailable("the node is starting")),
            (Stage::Quarantined, None) => {
                return Err(Status::unavailable(
                    "the node quarantined damaged data and is waiting to rejoin",
                ));
            }
            (Stage::Open(None), None) => {
                return Err(Status::unavailable(
                    "the node has a control replica but does not know its cluster id yet",
                ));
            }
        };
        answer.cluster_id = cluster.map(|cluster| cluster.0.to_vec().into()).unwrap_or_default();
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_node_answers_without_a_cluster_or_a_plan() {
        let state = BootstrapState::default();
        assert!(state.report(None).is_err(), "the disk has not been read");
        for stage in [Stage::Quarantined, Stage::Open(None)] {
            state.enter(stage);
            assert!(state.report(None).is_err());
        }
        state.enter(Stage::Open(Some(Origin::Joined(ClusterId([5; 16])))));
        assert_eq!(*state.report(None).expect("an answer").cluster_id, [5; 16]);
        state.enter(Stage::Empty);
        assert_eq!(state.report(None).expect("an answer"), pb::ProbeResponse::default());
    }

    #[test]
    fn seed_reports_its_plan_and_no_cluster_until_it_is_formed() {
        let seeds = BTreeMap::from([(NodeId(1), Incarnation([1; 16]))]);
        let plan = Plan { cluster: ClusterId([5; 16]), level: FeatureLevel::LATEST, seeds };
        let state = BootstrapState::default();
        state.enter(Stage::Open(Some(Origin::Seed(plan.clone()))));
        let answer = state.report(None).expect("an answer");
        assert!(answer.cluster_id.is_empty());
        assert_eq!(Plan::reported_in(&answer), Some(plan));
    }
}
