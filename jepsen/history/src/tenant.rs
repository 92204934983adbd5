//! The operations of a tenants workload: quotas, load, revocations, and probes of other tenants' resources.

use serde::{Deserialize, Serialize};

use crate::op::OpId;
use crate::subscription::Done;

/// Sets a quota of a tenant. A history sets each quota at most once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetQuota {
    /// The tenant.
    pub tenant: String,
    /// The quota and its value.
    pub quota: Quota,
    /// Present once the change was acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub set: Option<Done>,
}

/// A quota and its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Quota {
    /// A limit on the published bytes.
    PublishBytes {
        /// The limit.
        per_second: u64,
        /// The number of nodes that share the limit, on which the burst depends.
        nodes: u64,
    },
    /// The tenant's share of a saturated node, relative to other tenants. It is 1 unless it is set.
    Weight(u64),
}

/// Declares the load that a tenant offers from the start of this operation to its end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The tenant.
    pub tenant: String,
    /// How much it offers.
    pub load: Load,
    /// The node that leads all the partitions that it publishes to, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Present if the load was offered to the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<Done>,
}

/// How much a tenant offers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Load {
    /// More than its quota or its share allows, so that batches always wait.
    Backlog,
    /// A steady rate far below its share.
    Light,
}

/// One attempt to publish a batch as a tenant. It is never retried, so each ack stands for one admission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admit {
    /// The tenant that owns the topic.
    pub tenant: String,
    /// The principal whose token was presented.
    pub principal: String,
    /// The size of the encoded batch.
    pub bytes: u64,
    /// What the ack said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admitted: Option<Admitted>,
}

/// The ack of an [`Admit`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admitted {
    /// Whether the node reported that a quota delayed the batch.
    pub throttled: bool,
}

/// A reader or consumer has received a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receive {
    /// The principal whose token was presented.
    pub principal: String,
    /// The [`Admit`] that published the message.
    pub published_by: OpId,
    /// Always present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub received: Option<Done>,
}

/// Revokes all access of a principal, for the rest of the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revoke {
    /// The principal.
    pub principal: String,
    /// What is removed.
    pub access: Access,
    /// Present once the change was acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revoked: Option<Done>,
}

/// What a [`Revoke`] removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Access {
    /// The principal's only token.
    Token,
    /// The principal's only grant.
    Grant,
}

/// Creates resources whose names no other tenant may learn.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Canaries {
    /// The tenant that owns them.
    pub tenant: String,
    /// Their names.
    pub names: Vec<String>,
    /// Present once they all exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<Done>,
}

/// A call that must tell a tenant nothing about other tenants.
///
/// It is `ok` if the response is final, whether that is a result or a refusal. It is `info` with a response if a retry
/// could get another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    /// The calling tenant.
    pub tenant: String,
    /// The method.
    pub method: String,
    /// The names in the request, outermost first. Empty for a list or a status.
    pub names: Vec<String>,
    /// Whether the named resource exists. Without names, whether other tenants exist.
    pub exists: bool,
    /// The response or error as text, without cluster-wide counters such as the control index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub response: Option<String>,
}
