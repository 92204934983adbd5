//! The reasons for which the control group refuses a change.
//!
//! Refusals are stored, so read `wording.rs` before changing any text that goes into one.

use meridian_model::quota::QuotaKey;
use meridian_model::{NameError, Region};
use serde::{Deserialize, Serialize};

/// A definite refusal: nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ControlRefusal {
    /// The resource does not exist.
    #[error("{resource} does not exist")]
    NotFound {
        /// Its resource name.
        resource: String,
    },
    /// The resource already exists.
    #[error("{resource} already exists")]
    AlreadyExists {
        /// Its resource name.
        resource: String,
    },
    /// A field has a value that can never be accepted.
    #[error("{field}: {why}")]
    Invalid {
        /// The field, as the API spells it.
        field: String,
        /// What is wrong with it.
        why: String,
    },
    /// The current state forbids the change: for example the version differs, or the resource is being deleted or not
    /// empty.
    #[error("{why}")]
    Conflict {
        /// The reason.
        why: String,
    },
    /// A limit is reached.
    #[error("{what}: the limit is {max}")]
    Limit {
        /// The kind of resource that is limited.
        what: String,
        /// The limit, inclusive.
        max: u64,
    },
    /// Each replica of a partition needs its own node.
    #[error(
        "{need} replicas need as many nodes, and {have} are too few: add nodes first, or lower the replication factor"
    )]
    NotEnoughNodes {
        /// The replication factor.
        need: u32,
        /// The number of eligible nodes.
        have: u32,
    },
    /// The cluster has not been formed.
    #[error("the cluster has not been formed")]
    NotFormed,
    /// No other node would be left to lead.
    #[error("no other node could lead {what}: first undo the drain of another node, or add nodes")]
    LastToLead {
        /// The partition, or the region as a whole.
        what: String,
    },
    /// Another region is the home of the tenant's shared metadata.
    #[error(
        "tenant {tenant} has its home in {home}: make this change there or, if {home} is lost, \
         make this region the home with `meridian geo home promote {tenant}`"
    )]
    OtherHome {
        /// The tenant.
        tenant: String,
        /// The home region.
        home: Region,
    },
    /// The change would exceed a quota.
    #[error("{key} would be exceeded: the limit is {limit}")]
    Quota {
        /// The quota.
        key: QuotaKey,
        /// Its limit, inclusive.
        limit: u64,
    },
}

impl ControlRefusal {
    /// The reason as published in `ErrorInfo.reason`.
    pub fn reason(&self) -> &'static str {
        match self {
            ControlRefusal::NotFound { .. } => "NOT_FOUND",
            ControlRefusal::AlreadyExists { .. } => "ALREADY_EXISTS",
            ControlRefusal::Invalid { .. } => "INVALID_ARGUMENT",
            ControlRefusal::Conflict { .. } => "CONFLICT",
            ControlRefusal::Limit { .. } => "LIMIT",
            ControlRefusal::NotEnoughNodes { .. } | ControlRefusal::LastToLead { .. } => "NOT_ENOUGH_NODES",
            ControlRefusal::NotFormed => "NOT_FORMED",
            ControlRefusal::OtherHome { .. } => "OTHER_HOME",
            ControlRefusal::Quota { .. } => "QUOTA_EXCEEDED",
        }
    }

    pub(super) fn not_found(resource: impl Into<String>) -> Self {
        ControlRefusal::NotFound { resource: resource.into() }
    }

    pub(super) fn already_exists(resource: impl Into<String>) -> Self {
        ControlRefusal::AlreadyExists { resource: resource.into() }
    }

    pub(super) fn invalid(field: &str, why: impl Into<String>) -> Self {
        ControlRefusal::Invalid { field: field.into(), why: why.into() }
    }

    pub(super) fn conflict(why: impl Into<String>) -> Self {
        ControlRefusal::Conflict { why: why.into() }
    }

    /// Refuses to add one more of `what` if `have` has reached `max`.
    pub(super) fn at_limit(what: &str, have: usize, max: usize) -> Result<(), Self> {
        if have < max { Ok(()) } else { Err(ControlRefusal::Limit { what: what.into(), max: max as u64 }) }
    }
}

impl From<NameError> for ControlRefusal {
    fn from(error: NameError) -> Self {
        let field = match &error {
            NameError::Empty { field }
            | NameError::TooLong { field, .. }
            | NameError::Character { field, .. } => *field,
            NameError::Shape { .. } => "topic",
        };
        ControlRefusal::invalid(field, super::wording::stored_name_error(&error))
    }
}
