//! The caller of a request, and what its grants allow.

use std::sync::Arc;

use meridian_control::ControlMachine;
use meridian_model::access::{Action, Grant, Principal, Resource};

/// Who makes a request. Every request on the client and admin listeners has one in its extensions. Cheap to clone.
///
/// The default is the unrestricted caller of a node without `[auth]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    principal: Option<Arc<Principal>>,
    /// Whether it may do only what its grants allow.
    restricted: bool,
}

impl Caller {
    /// The caller of `request`. A request from another node or from within this one has an unrestricted caller.
    pub fn of<T>(request: &tonic::Request<T>) -> Caller {
        request.extensions().get::<Caller>().cloned().unwrap_or_default()
    }

    /// An authenticated caller, which may do what the grants of `principal` allow.
    pub fn authenticated(principal: Principal) -> Caller {
        Caller { principal: Some(Arc::new(principal)), restricted: true }
    }

    /// The holder of the bootstrap token, a cluster administrator without a grant.
    pub(crate) fn bootstrap() -> Caller {
        Caller { principal: Some(Arc::new(Self::bootstrap_principal())), restricted: false }
    }

    /// The principal of the bootstrap token, `token:bootstrap`.
    pub fn bootstrap_principal() -> Principal {
        Principal::Token { tenant: None, name: "bootstrap".into() }
    }

    /// The authenticated principal. `None` without `[auth]`.
    pub fn principal(&self) -> Option<&Principal> {
        self.principal.as_deref()
    }

    /// Whether the caller may do everything whatever the control state says: without `[auth]`, or with the bootstrap
    /// token.
    pub fn is_unrestricted(&self) -> bool {
        !self.restricted
    }

    /// Whether a grant on `resource` or above it allows `action`.
    pub fn may(&self, machine: &ControlMachine, action: Action, resource: &Resource) -> bool {
        self.has_grant(machine, |grant| grant.action.includes(action) && grant.resource.contains(resource))
    }

    /// Whether the caller has any grant on `resource`, above it or inside it.
    pub fn may_see(&self, machine: &ControlMachine, resource: &Resource) -> bool {
        self.has_grant(machine, |grant| {
            grant.resource.contains(resource) || resource.contains(&grant.resource)
        })
    }

    /// Whether the caller may do everything. True without `[auth]`.
    pub fn is_cluster_administrator(&self, machine: &ControlMachine) -> bool {
        self.may(machine, Action::Administer, &Resource::CLUSTER)
    }

    /// Whether the caller is unrestricted or has a grant that `fits`.
    pub(crate) fn has_grant(&self, machine: &ControlMachine, fits: impl Fn(&Grant) -> bool) -> bool {
        !self.restricted || self.principal().is_some_and(|principal| machine.grants_of(principal).any(fits))
    }
}
