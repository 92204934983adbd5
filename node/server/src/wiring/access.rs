//! Builds the gate, puts it in front of the client and admin listeners, and spawns its tasks.

use std::sync::Arc;

use meridian_access::Gate;
use meridian_access::grpc::{Authentication, Authorization};
use meridian_cluster::control_plane::ControlPlane;
use meridian_config::Config;
use meridian_identity::{Identities, IdentityError};
use meridian_model::NodeId;
use meridian_net::cluster_check::ClusterCheck;
use meridian_net::request_limits::RequestLimiter;
use meridian_net::servers;
use meridian_publish::service::Publish;
use tokio::task::JoinHandle;
use tonic::transport::Server;
use tower::layer::util::{Identity, Stack};

use super::Wiring;
use crate::audit_topic::AuditPublisher;

/// The layers in front of the services, innermost first.
type Layers =
    Stack<Authorization, Stack<RequestLimiter, Stack<Authentication, Stack<ClusterCheck, Identity>>>>;

/// Reads the files that `[auth]` names and creates the gate. Without that section there is none.
pub(crate) fn load_gate(
    config: &Config,
    control: &Arc<ControlPlane>,
) -> Result<Option<Arc<Gate>>, IdentityError> {
    let Some(auth) = &config.auth else { return Ok(None) };
    let gate = Gate::new(NodeId(config.node.id), auth, Identities::load(auth)?, Arc::clone(control));
    Ok(Some(Arc::new(gate)))
}

impl Wiring {
    /// The server of the client or admin listener.
    pub(super) fn guarded(&self, limiter: RequestLimiter) -> Server<Layers> {
        // The cluster comes first: a client that has reached another cluster must hear that, and not that its token is
        // unknown, so that it tries its other addresses.
        servers::for_clients(&self.config.limits)
            .layer(ClusterCheck::for_clients(&self.links))
            .layer(Authentication(self.gate.clone()))
            .layer(limiter)
            .layer(Authorization(self.gate.clone()))
    }

    /// Spawns the gate's tasks, if there is a gate.
    pub(super) fn spawn_gate(&self, publish: &Publish) -> Vec<JoinHandle<()>> {
        let (Some(gate), Some(auth)) = (&self.gate, &self.config.auth) else { return Vec::new() };
        let audit = AuditPublisher {
            gate: Arc::clone(gate),
            topic: auth.audit_topic.clone(),
            control: Arc::clone(&self.control),
            publish: publish.clone(),
        };
        let supervisor = self.links.supervisor();
        vec![
            supervisor.spawn("identity refresh", Arc::clone(gate.identities()).refresh_forever()),
            supervisor.spawn("grant confirmation", Arc::clone(gate).confirm_forever()),
            supervisor.spawn("open call checks", Arc::clone(gate).recheck_forever()),
            supervisor.spawn("audit events", audit.run()),
        ]
    }
}
