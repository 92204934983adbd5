//! Drains and decommissions nodes.

use futures::FutureExt;
use meridian_model::NodeId;
use meridian_proto::admin as wire;

use super::{Admin, DrainInfo, service};
use crate::Error;

impl Admin {
    /// Moves all leaderships off a node or, with `undo`, lets it lead again. The transfers happen in the background.
    /// The call is idempotent; repeat it to see how many leaderships remain.
    pub async fn drain_node(&self, node: NodeId, undo: bool) -> Result<DrainInfo, Error> {
        let what = format!("drain node {}", node.0);
        let request = wire::DrainNodeRequest { node: node.0, undo };
        let call = self
            .shared
            .change(&what, |channel| async move { service(channel).drain_node(request).await }.boxed());
        let wire::DrainNodeResponse { control_index, leads } = call.await?;
        Ok(DrainInfo { control_index, leads })
    }

    /// Moves all replicas off a node and then removes it from the cluster or, with `undo`, cancels that. Returns the
    /// control index at which this took effect. The replicas move in the background; see
    /// [`NodeInfo::copies`](super::NodeInfo). The call is idempotent.
    pub async fn decommission_node(&self, node: NodeId, undo: bool) -> Result<u64, Error> {
        let what = format!("decommission node {}", node.0);
        let request = wire::DecommissionNodeRequest { node: node.0, undo };
        let call = self.shared.change(&what, |channel| {
            async move { service(channel).decommission_node(request).await }.boxed()
        });
        call.await.map(|response| response.control_index)
    }
}
