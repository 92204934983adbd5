//! The cluster's feature level: set when the cluster is formed, raised when an upgrade is finalized.

use meridian_machine::Effect;
use meridian_model::feature::{Feature, FeatureLevel, LevelRange};
use meridian_model::topology::NodeRecord;
use meridian_model::{ClusterId, Incarnation, NodeId};

use super::{ControlDone, ControlMachine, ControlRefusal, NodeState};

impl ControlMachine {
    /// The feature level in force: what every node of the cluster supports.
    pub fn feature_level(&self) -> FeatureLevel {
        self.core.feature_level
    }

    pub(super) fn form_at_level(
        &mut self,
        (cluster, name, nodes): (ClusterId, &str, &[NodeRecord]),
        level: FeatureLevel,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        let first = self.core.cluster.is_none();
        let done = self.form(cluster, name, nodes, effects)?;
        if first {
            self.core.feature_level = self.core.feature_level.max(level);
        }
        Ok(done)
    }

    /// `checked` are the nodes that the proposer found to support `level`: a node that joined since was not asked.
    pub(super) fn raise_feature_level(
        &mut self,
        level: FeatureLevel,
        checked: &[(NodeId, Incarnation)],
    ) -> Result<ControlDone, ControlRefusal> {
        if level <= self.core.feature_level {
            return Ok(ControlDone::Changed);
        }
        if let Some(joined) = self.nodes().find(|node| !checked.contains(&(node.node, node.incarnation))) {
            let node = joined.node.0;
            return Err(ControlRefusal::conflict(format!(
                "node {node} joined while the upgrade was being finalized: finalize it again"
            )));
        }
        self.core.feature_level = level;
        Ok(ControlDone::Changed)
    }
}

impl super::ControlChange {
    /// Whether this build can apply the change. A replica stops at a level that it does not support, as it does at an
    /// unknown command.
    pub(super) fn sets_supported_level(&self) -> bool {
        match self {
            Self::FormAtLevel { level, .. } | Self::RaiseFeatureLevel { level, .. } => {
                LevelRange::SUPPORTED.contains(*level)
            }
            _ => true,
        }
    }

    /// The lowest cluster level at which the change may be proposed.
    pub fn feature_level(&self) -> FeatureLevel {
        if matches!(self, Self::SetNodeState { node_state: NodeState::Fenced { .. }, .. }) {
            return Feature::FencedNodes.level();
        }
        match self.kind() {
            // Kinds 35 and 36 set the level. Their proposers ask every node first.
            0..=36 => FeatureLevel::BASE,
            _ => FeatureLevel(2),
        }
    }
}
