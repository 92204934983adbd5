//! Quotas: limits on what a tenant, namespace or topic may use in the whole cluster.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::access::{ParseError, Resource};

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaKind {
    /// Stored bytes of published batches per second.
    PublishBytes,
    /// Published messages per second.
    PublishMessages,
    /// Bytes sent to readers and consumers per second.
    DeliverBytes,
    /// Messages sent to readers and consumers per second.
    DeliverMessages,
    /// Retained bytes, counting one replica of each partition.
    Storage,
    /// Retained bytes that a subscription has not acknowledged.
    Backlog,
    /// Topics.
    Topics,
    /// Partitions.
    Partitions,
    /// Subscriptions.
    Subscriptions,
    /// Producers that are publishing.
    Producers,
    /// Open connections that have published or consumed.
    Connections,
    /// Not a limit: the tenant's share of a saturated node, relative to other tenants.
    Weight,
}

impl QuotaKind {
    /// Every kind.
    pub const ALL: [QuotaKind; 12] = [
        QuotaKind::PublishBytes,
        QuotaKind::PublishMessages,
        QuotaKind::DeliverBytes,
        QuotaKind::DeliverMessages,
        QuotaKind::Storage,
        QuotaKind::Backlog,
        QuotaKind::Topics,
        QuotaKind::Partitions,
        QuotaKind::Subscriptions,
        QuotaKind::Producers,
        QuotaKind::Connections,
        QuotaKind::Weight,
    ];

    /// The name in the API, CLI flags, errors and metric labels.
    pub fn name(self) -> &'static str {
        match self {
            QuotaKind::PublishBytes => "publish-bytes",
            QuotaKind::PublishMessages => "publish-messages",
            QuotaKind::DeliverBytes => "deliver-bytes",
            QuotaKind::DeliverMessages => "deliver-messages",
            QuotaKind::Storage => "storage",
            QuotaKind::Backlog => "backlog",
            QuotaKind::Topics => "topics",
            QuotaKind::Partitions => "partitions",
            QuotaKind::Subscriptions => "subscriptions",
            QuotaKind::Producers => "producers",
            QuotaKind::Connections => "connections",
            QuotaKind::Weight => "weight",
        }
    }

    /// Whether the limit is per second. A rate delays requests; other limits refuse them.
    pub fn is_rate(self) -> bool {
        use QuotaKind::{DeliverBytes, DeliverMessages, PublishBytes, PublishMessages};
        matches!(self, PublishBytes | PublishMessages | DeliverBytes | DeliverMessages)
    }

    /// Whether the limit counts bytes.
    pub fn is_bytes(self) -> bool {
        use QuotaKind::{Backlog, DeliverBytes, PublishBytes, Storage};
        matches!(self, PublishBytes | DeliverBytes | Storage | Backlog)
    }

    /// The valid limits. A rate of zero would make requests wait forever.
    pub fn range(self) -> std::ops::RangeInclusive<u64> {
        use QuotaKind::{
            Backlog, Connections, Partitions, Producers, Storage, Subscriptions, Topics, Weight,
        };
        match self {
            QuotaKind::PublishBytes | QuotaKind::DeliverBytes => 1..=1 << 40,
            QuotaKind::PublishMessages | QuotaKind::DeliverMessages => 1..=1_000_000_000,
            Storage | Backlog => 0..=1 << 60,
            Topics | Partitions | Subscriptions | Producers | Connections => 0..=100_000,
            Weight => 1..=1_000,
        }
    }
}

impl fmt::Display for QuotaKind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}

impl FromStr for QuotaKind {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        Self::ALL.into_iter().find(|kind| kind.name() == text).ok_or_else(|| {
            ParseError::new("quota", format!("must be one of {}", Self::ALL.map(Self::name).join(", ")))
        })
    }
}

/// Where a limit applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaScope {
    /// In each of the tenant's regions separately.
    #[default]
    Region,
    /// To all of its regions together. Only rates can be global.
    Global,
}

/// Where a limit comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaSource {
    /// A cluster administrator set it on the resource.
    Set,
    /// It was the default when the tenant was created.
    Default,
    /// It is the share of a cluster-wide table that a tenant gets without a quota.
    BuiltIn,
}

/// Identifies a quota.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QuotaKey {
    /// A tenant, namespace or topic.
    pub resource: Resource,
    /// What is limited.
    pub kind: QuotaKind,
}

impl fmt::Display for QuotaKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "the {} quota of {} {}", self.kind, self.resource.level(), self.resource)
    }
}

/// The value of a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// The limit, inclusive.
    pub limit: u64,
    /// Where it applies.
    pub scope: QuotaScope,
    /// Where it comes from.
    pub source: QuotaSource,
}

/// A part of a rate limit, in millionths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Share(pub u32);

impl Share {
    /// The whole limit.
    pub const WHOLE: Share = Share(1_000_000);

    /// This part of `limit`.
    pub fn of(self, limit: u64) -> f64 {
        limit as f64 * f64::from(self.0) / f64::from(Self::WHOLE.0)
    }
}
