//! Reports whether an upgrade can be finalized, and finalizes it by raising the cluster's feature level.

use futures::future::join_all;
use meridian_control::{ControlChange, ControlMachine};
use meridian_model::feature::{FeatureLevel, LevelRange};
use meridian_model::{Incarnation, NodeId};
use meridian_proto::admin as pb;
use meridian_proto::v1::{ErrorReason, Failure};

use super::Admin;

type Members = Vec<(NodeId, Incarnation)>;

/// The levels of a node's binary, or why the node did not report them.
type Report = (NodeId, Result<LevelRange, String>);

fn level_and_members(machine: &ControlMachine) -> (FeatureLevel, Members) {
    (machine.feature_level(), machine.nodes().map(|record| (record.node, record.incarnation)).collect())
}

impl Admin {
    /// Answers from this node's replica of the control state, so it works without a quorum.
    pub(super) async fn upgrade_status(&self) -> Result<pb::GetUpgradeStatusResponse, Failure> {
        let (level, members) = self.with_state(level_and_members)?;
        let reports = self.ask_levels(&members, None).await;
        let nodes = reports.iter().map(|(node, report)| match report {
            Ok(range) => pb::NodeFeatureLevels {
                node: node.0,
                level_min: range.min.0,
                level_max: range.max.0,
                ..Default::default()
            },
            Err(why) => pb::NodeFeatureLevels { node: node.0, error: why.clone(), ..Default::default() },
        });
        let pending = level.pending().map(|feature| pb::PendingFeature {
            name: feature.name().into(),
            level: feature.level().0,
            description: feature.description().into(),
        });
        Ok(pb::GetUpgradeStatusResponse {
            feature_level: level.0,
            latest_level: FeatureLevel::LATEST.0,
            finalize_due: level < FeatureLevel::LATEST && all_support(&reports, FeatureLevel::LATEST).is_ok(),
            nodes: nodes.collect(),
            pending_features: pending.collect(),
        })
    }

    /// Three steps. Every node is asked for its levels; a refusal here changes nothing. Every node then marks its
    /// data directory, after which none can be rolled back. Only then is the level committed.
    pub(super) async fn finalize(&self) -> Result<pb::FinalizeUpgradeResponse, Failure> {
        let ((previous, checked), mut control_index) = self.look_now(level_and_members).await?;
        let level = FeatureLevel::LATEST;
        if previous < level {
            let refusal = |why| Failure::new(ErrorReason::Conflict, why);
            all_support(&self.ask_levels(&checked, None).await, level)
                .map_err(|why| refusal(format!("the cluster stays at feature level {previous}: {why}")))?;
            all_support(&self.ask_levels(&checked, Some(level)).await, level).map_err(|why| {
                refusal(format!(
                    "the finalize was interrupted and must be repeated; other nodes can no longer be rolled \
                     back: {why}"
                ))
            })?;
            control_index = self.change(ControlChange::RaiseFeatureLevel { level, checked }).await?.index;
        }
        Ok(pb::FinalizeUpgradeResponse { previous_level: previous.0, feature_level: level.0, control_index })
    }

    /// With `prepare`, each node first raises its storage format to that level.
    async fn ask_levels(&self, members: &Members, prepare: Option<FeatureLevel>) -> Vec<Report> {
        let ask = async |node: NodeId| match (node == self.routing.own, prepare) {
            (true, None) => Ok(LevelRange::SUPPORTED),
            (true, Some(level)) => self
                .format
                .raise(level)
                .await
                .map(|()| LevelRange::SUPPORTED)
                .map_err(|error| error.to_string()),
            (false, _) => self.prober.levels(node, prepare).await,
        };
        let nodes: Vec<NodeId> = members.iter().map(|(node, _)| *node).collect();
        let answers = join_all(nodes.iter().copied().map(ask)).await;
        nodes.into_iter().zip(answers).collect()
    }
}

/// Names every node that stands in the way of `level`, and what to do about it.
fn all_support(reports: &[Report], level: FeatureLevel) -> Result<(), String> {
    let obstacles = reports.iter().filter_map(|(NodeId(node), report)| match report {
        Ok(range) if range.contains(level) => None,
        Ok(range) => Some(format!("node {node} supports feature level {range}, not {level}: upgrade it")),
        Err(why) => Some(format!("node {node} did not answer ({why}): start or decommission it")),
    });
    let obstacles: Vec<String> = obstacles.collect();
    if obstacles.is_empty() { Ok(()) } else { Err(obstacles.join("; ")) }
}
