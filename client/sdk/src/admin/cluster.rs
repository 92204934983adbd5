//! Queries the state of the cluster as one node sees it.

use futures::FutureExt;

use super::types::cluster_from_wire;
use super::{Admin, ClusterInfo, paged};
use crate::{Client, Error};

impl Admin {
    /// Returns the cluster's nodes and, with `groups`, every Raft group on the answering node. Works without a quorum.
    pub async fn get_cluster(&self, groups: bool) -> Result<ClusterInfo, Error> {
        let call = self.shared.call("get cluster", |channel| paged::cluster(channel, groups).boxed());
        cluster_from_wire(call.await?)
    }

    /// Like [`Admin::get_cluster`], but asks only the node at `server` (`host:port`). A node of another cluster than
    /// this client's rejects the call.
    pub async fn get_cluster_at(&self, server: &str, groups: bool) -> Result<ClusterInfo, Error> {
        Client::of_node(&self.shared, server)?.admin().get_cluster(groups).await
    }
}
