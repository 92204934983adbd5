//! Decides which items of a list or a status a caller is shown.

use std::collections::BTreeMap;

use meridian_access::Caller;
use meridian_control::ControlMachine;
use meridian_model::TopicName;
use meridian_model::access::{Action, Resource};

/// A caller's permissions in one control state. Lists span all tenants, so each tenant is looked up only once.
pub(super) struct Visibility<'a> {
    caller: &'a Caller,
    machine: &'a ControlMachine,
    is_unrestricted: bool,
    tenants: BTreeMap<String, TenantAccess>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TenantAccess {
    Hidden,
    Visible,
    Administered,
}

impl<'a> Visibility<'a> {
    pub(super) fn new(caller: &'a Caller, machine: &'a ControlMachine) -> Self {
        let is_unrestricted = caller.is_cluster_administrator(machine);
        Self { caller, machine, is_unrestricted, tenants: BTreeMap::new() }
    }

    /// Whether the caller has a grant on the resource with these names, above it or inside it.
    pub(super) fn sees(&mut self, names: &[&str]) -> bool {
        match self.tenant(names.first().copied()) {
            TenantAccess::Hidden => false,
            TenantAccess::Visible => {
                Resource::new(names).is_ok_and(|resource| self.caller.may_see(self.machine, &resource))
            }
            TenantAccess::Administered => true,
        }
    }

    /// Like [`Self::sees`], for a topic.
    pub(super) fn sees_topic(&mut self, topic: &TopicName) -> bool {
        self.sees(&[topic.tenant(), topic.namespace(), topic.topic()])
    }

    /// Whether one of the caller's grants covers all of `resource`.
    pub(super) fn sees_all_of(&self, resource: &Resource) -> bool {
        let actions = [Action::Produce, Action::Consume];
        actions.into_iter().any(|action| self.caller.may(self.machine, action, resource))
    }

    /// Whether the caller may manage `resource` and its grants.
    pub(super) fn administers(&mut self, resource: &Resource) -> bool {
        match self.tenant(resource.tenant()) {
            TenantAccess::Hidden => false,
            TenantAccess::Visible => self.caller.may(self.machine, Action::Administer, resource),
            TenantAccess::Administered => true,
        }
    }

    /// Whether the caller administers a whole tenant, or with `None` the cluster, and so manages its tokens.
    pub(super) fn administers_all_of(&mut self, tenant: Option<&str>) -> bool {
        self.tenant(tenant) == TenantAccess::Administered
    }

    /// With `None`, the access to the cluster itself, which only its administrators have.
    fn tenant(&mut self, name: Option<&str>) -> TenantAccess {
        if self.is_unrestricted {
            return TenantAccess::Administered;
        }
        let Some(name) = name else { return TenantAccess::Hidden };
        if let Some(known) = self.tenants.get(name) {
            return *known;
        }
        let access = match Resource::new(&[name]) {
            Ok(tenant) if self.caller.may(self.machine, Action::Administer, &tenant) => {
                TenantAccess::Administered
            }
            Ok(tenant) if self.caller.may_see(self.machine, &tenant) => TenantAccess::Visible,
            _ => TenantAccess::Hidden,
        };
        self.tenants.insert(name.to_owned(), access);
        access
    }
}
