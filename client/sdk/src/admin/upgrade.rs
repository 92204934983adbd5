//! The cluster's feature level, and finalizing an upgrade.

use futures::FutureExt;
use meridian_model::NodeId;
use meridian_proto::admin as wire;

use super::{Admin, service};
use crate::Error;

/// The cluster's feature level, and what waits for a higher one.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UpgradeStatus {
    /// The level in force.
    pub feature_level: u32,
    /// The highest level that the answering node supports.
    pub latest_level: u32,
    /// Every node answered and supports `latest_level`, which is above the level in force.
    pub finalize_due: bool,
    /// What each node's binary supports.
    pub nodes: Vec<NodeLevels>,
    /// The fixes and features that are off until the level rises.
    pub pending_features: Vec<PendingFeature>,
}

/// The feature levels that a node's binary supports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeLevels {
    /// The node.
    pub node: NodeId,
    /// The levels, or why the node did not answer.
    pub levels: Result<std::ops::RangeInclusive<u32>, String>,
}

/// A fix or feature that needs a higher feature level.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingFeature {
    /// Its stable name.
    pub name: String,
    /// The level that turns it on.
    pub level: u32,
    /// What it does.
    pub description: String,
}

/// The outcome of [`Admin::finalize_upgrade`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finalized {
    /// The level before the call. Equal to `feature_level` if there was nothing to do.
    pub previous_level: u32,
    /// The level in force.
    pub feature_level: u32,
    /// A control index at which that level is in force.
    pub control_index: u64,
}

impl Admin {
    /// Asks every node which feature levels it supports. Works without a quorum. A node of release 0.1 does not
    /// know this call and refuses it.
    pub async fn upgrade_status(&self) -> Result<UpgradeStatus, Error> {
        let call = self.shared.change("get upgrade status", |channel| {
            async move { service(channel).get_upgrade_status(wire::GetUpgradeStatusRequest {}).await }.boxed()
        });
        let status = call.await?;
        let nodes = status.nodes.into_iter().map(|node| NodeLevels {
            node: NodeId(node.node),
            levels: if node.level_max > 0 { Ok(node.level_min..=node.level_max) } else { Err(node.error) },
        });
        let pending = status.pending_features.into_iter();
        let pending = pending.map(|wire::PendingFeature { name, level, description }| PendingFeature {
            name,
            level,
            description,
        });
        Ok(UpgradeStatus {
            feature_level: status.feature_level,
            latest_level: status.latest_level,
            finalize_due: status.finalize_due,
            nodes: nodes.collect(),
            pending_features: pending.collect(),
        })
    }

    /// Raises the cluster's feature level to the highest that the answering node supports. Afterwards no node can be
    /// rolled back to an earlier release. Refused with `CONFLICT` while a node is down or runs an older binary.
    /// Repeating it is harmless.
    pub async fn finalize_upgrade(&self) -> Result<Finalized, Error> {
        let call = self.shared.change("finalize upgrade", |channel| {
            async move { service(channel).finalize_upgrade(wire::FinalizeUpgradeRequest {}).await }.boxed()
        });
        let wire::FinalizeUpgradeResponse { previous_level, feature_level, control_index } = call.await?;
        Ok(Finalized { previous_level, feature_level, control_index })
    }
}
