//! Remembered requests: a retry gets the first reply again, whatever has happened since.

mod revocations;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use meridian_machine::{Effect, Table};
use meridian_model::limits;
use serde::{Deserialize, Serialize};

use super::access::{grant_resource, unindex};
use super::row::Stored;
use super::tenant::{namespace_resource, tenant_resource};
use super::{ControlChange, ControlRefusal, ControlReply, link, policy, region, subscription};

/// Longer than any valid resource name. A request with a longer one is refused and not remembered.
const RESOURCE_BYTES_MAX: usize = 8 * limits::NAME_BYTES_MAX;

/// A request and its reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Remembered {
    /// An increasing number. The lowest is evicted first.
    number: u64,
    /// The tenant within which the id is unique, so that no tenant learns of another's requests. Empty: the operator.
    tenant: String,
    request_id: String,
    /// The kind of change. Together with `resource`, it detects the reuse of an id for a different request.
    kind: u8,
    resource: String,
    reply: ControlReply,
}

impl Stored for Remembered {
    const TABLE: Table = Table::Request;

    fn key(&self) -> Vec<u8> {
        self.number.to_be_bytes().to_vec()
    }
}

/// The latest requests, at most [`limits::REQUEST_IDS_MAX`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Requests {
    by_number: BTreeMap<u64, Remembered>,
    /// Maps tenant and request id to number. Derived from `by_number`.
    by_id: BTreeMap<(String, String), u64>,
    /// The numbers of each tenant. Derived from `by_number`.
    by_tenant: BTreeMap<String, BTreeSet<u64>>,
}

impl Requests {
    /// Returns the first reply to this request, a refusal if the id is unusable, or `None` for a new request.
    pub(super) fn recall(&self, change: &ControlChange) -> Option<Result<ControlReply, ControlRefusal>> {
        let asked = RequestKey::of(change)?;
        if asked.request_id.len() > limits::NAME_BYTES_MAX {
            return Some(Err(ControlRefusal::invalid("request_id", "the id is too long")));
        }
        let number = self.by_id.get(&(asked.tenant.to_owned(), asked.request_id.to_owned()))?;
        let first = self.by_number.get(number)?;
        if (first.kind, &first.resource) != (change.kind(), &asked.resource) {
            return Some(Err(ControlRefusal::conflict("the request id was used for another request")));
        }
        Some(Ok(first.reply.clone()))
    }

    /// Remembers a reply. Returns whether the change is one that is remembered.
    pub(super) fn remember(
        &mut self,
        number: u64,
        change: &ControlChange,
        reply: &ControlReply,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Some(asked) = RequestKey::of(change) else { return false };
        let remembered = Remembered {
            number,
            tenant: asked.tenant.to_owned(),
            request_id: asked.request_id.to_owned(),
            kind: change.kind(),
            resource: asked.resource,
            reply: reply.clone(),
        };
        effects.push(remembered.put());
        self.insert(remembered);
        true
    }

    /// Evicts requests above the limit: the oldest or, with `by_tenant`, the oldest of the tenant that has the most.
    pub(super) fn evict(&mut self, requests_max: usize, by_tenant: bool, effects: &mut Vec<Effect>) {
        while self.by_number.len() > requests_max {
            let number = if by_tenant {
                let tenants = self.by_tenant.values();
                let most = tenants.max_by_key(|numbers| (numbers.len(), Reverse(numbers.first().copied())));
                most.and_then(|numbers| numbers.first().copied())
            } else {
                self.by_number.keys().next().copied()
            };
            let Some(oldest) = number.and_then(|number| self.by_number.remove(&number)) else { break };
            effects.push(oldest.delete());
            unindex(&mut self.by_tenant, oldest.tenant.as_str(), &oldest.number);
            self.by_id.remove(&(oldest.tenant, oldest.request_id));
        }
    }

    /// Whether every number is below `next` and every id is unique.
    pub(super) fn agree(&self, next: u64) -> bool {
        self.by_id.len() == self.by_number.len() && self.by_number.keys().all(|number| *number < next)
    }

    /// Adds a request to the in-memory maps.
    pub(super) fn insert(&mut self, remembered: Remembered) {
        let id = (remembered.tenant.clone(), remembered.request_id.clone());
        self.by_id.insert(id, remembered.number);
        self.by_tenant.entry(remembered.tenant.clone()).or_default().insert(remembered.number);
        self.by_number.insert(remembered.number, remembered);
    }
}

/// The resource that a client's request targets. `None` for other changes, and for a name too long to exist.
pub(super) fn resource_of(change: &ControlChange) -> Option<String> {
    RequestKey::with_any_id(change).map(|asked| asked.resource)
}

/// What identifies a request.
struct RequestKey<'a> {
    request_id: &'a str,
    tenant: &'a str,
    resource: String,
}

impl<'a> RequestKey<'a> {
    /// `None` for a change that is not remembered.
    fn of(change: &'a ControlChange) -> Option<Self> {
        Self::with_any_id(change).filter(|asked| !asked.request_id.is_empty())
    }

    /// Like `of`, but also for a request without an id.
    #[expect(clippy::too_many_lines, reason = "an arm for each change")]
    fn with_any_id(change: &'a ControlChange) -> Option<Self> {
        let (request_id, tenant, resource) = match change {
            ControlChange::Form { .. }
            | ControlChange::RegisterNode { .. }
            | ControlChange::FinishDelete { .. }
            | ControlChange::TrimLog { .. }
            | ControlChange::SetNodeState { .. }
            | ControlChange::ForgetNode { .. }
            | ControlChange::MoveReplica { .. }
            | ControlChange::FinishMove { .. }
            | ControlChange::PreferLeader { .. }
            | ControlChange::NameRegion { .. }
            | ControlChange::SetRegionLost { .. }
            | ControlChange::FormAtLevel { .. }
            | ControlChange::RaiseFeatureLevel { .. }
            | ControlChange::SetNamespaceIdling { .. }
            | ControlChange::Follow { .. }
            | ControlChange::FollowWithHistory { .. }
            | ControlChange::FollowWithAccess { .. }
            | ControlChange::StoreShares { .. }
            | ControlChange::CreateToken { .. }
            | ControlChange::TakeOfferWithRevisions { .. }
            | ControlChange::AdvanceHomeVersion { .. }
            | ControlChange::TakeOffer { .. } => return None,
            ControlChange::CreateTenant { name, request_id }
            | ControlChange::DeleteTenant { name, request_id } => {
                (request_id, name.as_str(), tenant_resource(name))
            }
            ControlChange::CreateNamespace { tenant, name, request_id }
            | ControlChange::DeleteNamespace { tenant, name, request_id } => {
                (request_id, tenant.as_str(), namespace_resource(tenant, name))
            }
            ControlChange::CreateTopic { name, request_id, .. }
            | ControlChange::UpdateTopic { name, request_id, .. }
            | ControlChange::ConfigureTopic { name, request_id, .. }
            | ControlChange::AddPartitions { name, request_id, .. }
            | ControlChange::DeleteTopic { name, request_id } => (request_id, name.tenant(), name.resource()),
            ControlChange::OpenProducer { topic, name, request_id } => {
                (request_id, topic.tenant(), format!("{}/producers/{name}", topic.resource()))
            }
            ControlChange::CreateSubscription { topic, name, request_id, .. }
            | ControlChange::ShareSubscription { topic, name, request_id, .. }
            | ControlChange::UpdateSubscription { topic, name, request_id, .. }
            | ControlChange::DeleteSubscription { topic, name, request_id, .. } => {
                (request_id, topic.tenant(), subscription::resource(topic, name))
            }
            ControlChange::PutLink { link, request_id, .. } => (request_id, "", link::resource(&link.region)),
            ControlChange::RemoveLink { region, request_id, .. } => (request_id, "", link::resource(region)),
            ControlChange::SetNamespaceRegions { tenant, namespace, request_id, .. } => {
                (request_id, tenant.as_str(), region::resource(tenant, namespace))
            }
            ControlChange::SetNamespacePolicy { tenant, namespace, request_id, .. } => {
                (request_id, tenant.as_str(), policy::resource(tenant, namespace))
            }
            ControlChange::SetRoutes { request_id, .. } => (request_id, "", "routes".into()),
            ControlChange::ActOnHome { tenant, request_id, .. } => {
                (request_id, tenant.as_str(), format!("{}/home", tenant_resource(tenant)))
            }
            ControlChange::SettleOrphan { topic, request_id, .. } => {
                (request_id, topic.tenant(), topic.resource())
            }
            ControlChange::RevokeToken { principal, digest, request_id } => {
                let resource = format!("token {} of {principal}", digest.id());
                (request_id, principal.tenant().unwrap_or_default(), resource)
            }
            ControlChange::AddGrant { grant, request_id }
            | ControlChange::RemoveGrant { grant, request_id } => {
                (request_id, grant.resource.tenant().unwrap_or_default(), grant_resource(grant))
            }
            ControlChange::SetQuotas { resource, request_id, .. } => {
                (request_id, resource.tenant().unwrap_or_default(), format!("the quotas of {resource}"))
            }
        };
        (resource.len() <= RESOURCE_BYTES_MAX).then_some(Self {
            request_id,
            tenant: if planted!(RequestsCrossTenants) { "" } else { tenant },
            resource,
        })
    }
}
