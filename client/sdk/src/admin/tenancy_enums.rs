//! Actions and the kinds, scopes and sources of quotas, as enums to which later releases can add.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use meridian_model::{access, quota};

use crate::Error;

/// Declares a non-exhaustive copy of a model enum, with conversions in both directions.
macro_rules! mirror {
    ($(#[$doc:meta])* $module:ident::$name:ident { $($(#[$variant_doc:meta])* $variant:ident,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)*
        }

        impl $name {
            /// Every value that this release knows.
            pub const ALL: &'static [$name] = &[$($name::$variant,)*];
        }

        impl From<$module::$name> for $name {
            fn from(value: $module::$name) -> Self {
                match value {
                    $($module::$name::$variant => Self::$variant,)*
                }
            }
        }

        impl From<$name> for $module::$name {
            fn from(value: $name) -> Self {
                match value {
                    $($name::$variant => Self::$variant,)*
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

mirror! {
    /// What a grant allows.
    access::Action {
        /// Publish messages.
        Produce,
        /// Read and consume messages.
        Consume,
        /// Create, change and delete resources, and manage their grants. Includes the other actions.
        Administer,
    }
}

mirror! {
    /// What a quota limits.
    quota::QuotaKind {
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
}

mirror! {
    /// Where a limit applies.
    quota::QuotaScope {
        /// In each of the tenant's regions separately.
        Region,
        /// To all of its regions together. Only rates can be global.
        Global,
    }
}

mirror! {
    /// Where a limit comes from.
    quota::QuotaSource {
        /// A cluster administrator set it on the resource.
        Set,
        /// It was the default when the tenant was created.
        Default,
        /// It is the share of a cluster-wide table that a tenant gets without a quota.
        BuiltIn,
    }
}

impl Action {
    /// `produce`, `consume` or `administer`.
    pub fn name(self) -> &'static str {
        access::Action::from(self).name()
    }
}

impl FromStr for Action {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        text.parse::<access::Action>().map(Self::from).map_err(Error::unparsable)
    }
}

impl QuotaKind {
    /// The name in CLI flags, errors and metric labels, such as `publish-bytes`.
    pub fn name(self) -> &'static str {
        quota::QuotaKind::from(self).name()
    }

    /// Whether the limit is per second. A rate delays requests; other limits refuse them.
    pub fn is_rate(self) -> bool {
        quota::QuotaKind::from(self).is_rate()
    }

    /// Whether the limit counts bytes.
    pub fn is_bytes(self) -> bool {
        quota::QuotaKind::from(self).is_bytes()
    }

    /// The valid limits.
    pub fn range(self) -> RangeInclusive<u64> {
        quota::QuotaKind::from(self).range()
    }
}

impl FromStr for QuotaKind {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        text.parse::<quota::QuotaKind>().map(Self::from).map_err(Error::unparsable)
    }
}

impl QuotaScope {
    /// `region` or `global`.
    pub fn name(self) -> &'static str {
        match self {
            QuotaScope::Region => "region",
            QuotaScope::Global => "global",
        }
    }
}

impl QuotaSource {
    /// `set`, `default` or `built-in`.
    pub fn name(self) -> &'static str {
        match self {
            QuotaSource::Set => "set",
            QuotaSource::Default => "default",
            QuotaSource::BuiltIn => "built-in",
        }
    }
}
