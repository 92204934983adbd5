//! Cluster identity checks, which keep a misaddressed request from being executed by another cluster.

use meridian_model::ClusterId;
use meridian_model::feature::LevelRange;
use meridian_proto::internal::Membership;
use tonic::Status;

use super::ControlPlane;

impl ControlPlane {
    /// The cluster id in the local control state, even while the replica is catching up. `None` before the cluster is
    /// formed.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.group()?.view().control(|machine| machine.cluster_id())?
    }

    /// This node's cluster name, cluster id (empty if unknown) and supported feature levels.
    pub fn membership(&self) -> Membership {
        let known = self.cluster_id().unwrap_or_else(|| self.links.addresses().cluster());
        let cluster_id = if known.is_nil() { Vec::new() } else { known.0.to_vec() };
        let LevelRange { min, max } = LevelRange::SUPPORTED;
        Membership {
            cluster_name: self.cluster_name.clone(),
            cluster_id: cluster_id.into(),
            level_min: min.0,
            level_max: max.0,
        }
    }

    /// Rejects a node of another cluster. If either side does not know its cluster id yet, only names are compared.
    pub fn admit(&self, other: &Membership) -> Result<(), Status> {
        let own = self.membership();
        let both_know = !own.cluster_id.is_empty() && !other.cluster_id.is_empty();
        let why = match () {
            () if other.cluster_name != own.cluster_name => format!(
                "this is cluster {:?}, not {:?}; check cluster.name and cluster.nodes",
                own.cluster_name, other.cluster_name
            ),
            () if both_know && other.cluster_id != own.cluster_id => format!(
                "this is another cluster named {:?}, with a different id; check cluster.nodes, or give the \
                 node an empty data directory to let it join this cluster",
                own.cluster_name
            ),
            () => return Ok(()),
        };
        Err(Status::failed_precondition(why))
    }
}
