//! The state of the cluster as one node sees it.

use futures::FutureExt;

use super::types::cluster_from_wire;
use super::{Admin, ClusterInfo, paged};
use crate::{Client, Error};

impl Admin {
    /// Nodes and, where asked for, every group on the answering node. Any node answers, also without a quorum.
    pub async fn get_cluster(&self, groups: bool) -> Result<ClusterInfo, Error> {
        let call = self.shared.call("get cluster", |channel| paged::cluster(channel, groups).boxed());
        cluster_from_wire(call.await?)
    }

    /// The same as one certain node sees it: `server` is `host:port`, asked alone. A node of another cluster than
    /// this client's refuses.
    pub async fn get_cluster_at(&self, server: &str, groups: bool) -> Result<ClusterInfo, Error> {
        Client::of_node(&self.shared, server)?.admin().get_cluster(groups).await
    }
}
