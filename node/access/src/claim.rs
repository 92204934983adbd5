//! What a call presents to the gate: a credential, and the permissions that it needs.

use std::sync::Arc;

use meridian_control::ControlMachine;
use meridian_model::TopicName;
use meridian_model::access::{Action, Resource, TokenDigest};
use meridian_proto::v1::{ErrorReason, Failure};

use crate::Caller;
use crate::planted::{Fault, is_planted};

/// A well-formed credential that has not been verified. It may hold a secret, and so does not implement `Debug`.
#[derive(Clone)]
pub enum Credential {
    /// The hash of an API token or of the bootstrap token.
    ApiToken(TokenDigest),
    /// A JWT.
    Jwt(Arc<str>),
    /// A client certificate that TLS has verified.
    Certificate {
        /// The name of its principal.
        name: String,
        /// All its DNS names.
        names: Vec<String>,
    },
}

/// A permission that a call needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// A grant of the action on the resource or above it.
    Action(Action, Resource),
    /// Any grant on the resource, above it or inside it.
    Visibility(Resource),
}

impl Need {
    /// What only a cluster administrator has.
    pub const CLUSTER_ADMINISTRATOR: Need = Need::Action(Action::Administer, Resource::CLUSTER);

    /// The resource on which the permission is needed.
    pub fn resource(&self) -> &Resource {
        match self {
            Need::Action(_, resource) | Need::Visibility(resource) => resource,
        }
    }

    /// Fails with `PERMISSION_DENIED` unless the caller has the permission. Only grants are read, so the result does
    /// not depend on whether the resource exists.
    pub(crate) fn check(&self, caller: &Caller, machine: &ControlMachine) -> Result<(), Failure> {
        let is_met = match self {
            Need::Action(action, resource) => caller.may(machine, *action, resource),
            Need::Visibility(resource) => caller.may_see(machine, resource),
        };
        match is_met || (is_planted(Fault::DenialRevealsExistence) && self.lacks_topic(machine)) {
            true => Ok(()),
            false => Err(self.denial(caller)),
        }
    }

    fn lacks_topic(&self, machine: &ControlMachine) -> bool {
        let [tenant, namespace, topic, ..] = self.resource().names() else { return false };
        TopicName::new(tenant, namespace, topic).is_ok_and(|name| machine.topic(&name).is_none())
    }

    fn denial(&self, caller: &Caller) -> Failure {
        let principal = caller.principal().map(ToString::to_string).unwrap_or_default();
        let resource = self.resource();
        let target = match resource.tenant() {
            Some(_) => format!("{} {resource}", resource.level()),
            None => "the cluster".to_owned(),
        };
        let denied = |why: String| Failure::new(ErrorReason::PermissionDenied, why);
        let failure = match self {
            Need::Action(action, _) => {
                denied(format!("{principal} has no {action} permission on {target}")).with("action", action)
            }
            Need::Visibility(_) => denied(format!("{principal} has no permission on {target}")),
        };
        failure.with("principal", principal).with("resource", resource)
    }
}

/// Everything on which the gate decides about a call.
#[derive(Clone)]
pub struct Claim {
    /// The name of the call in audit events.
    pub method: &'static str,
    /// The caller's credential.
    pub credential: Credential,
    /// The permissions, which are all needed. With none, the call is only authenticated.
    pub needs: Vec<Need>,
    /// Whether the decision may rest on stale control state.
    pub accepts_stale: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denial_names_the_principal_action_and_resource() {
        let caller = Caller::authenticated("acme/alice".parse().expect("a principal"));
        let denial =
            Need::Action(Action::Produce, "acme/prod/orders".parse().expect("a topic")).denial(&caller);
        assert_eq!(denial.message, "token:acme/alice has no produce permission on topic acme/prod/orders");
        assert_eq!((denial.reason(), denial.retryable), (ErrorReason::PermissionDenied, false));
        assert_eq!(denial.metadata["resource"], "acme/prod/orders");
        let denial = Need::CLUSTER_ADMINISTRATOR.denial(&caller);
        assert_eq!(denial.message, "token:acme/alice has no administer permission on the cluster");
    }
}
