//! Identifiers, each a newtype so that the compiler keeps them apart.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! id_u64 {
    ($(#[$doc:meta])* $name:ident, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }

        impl From<u64> for $name {
            fn from(value: u64) -> Self {
                Self(value)
            }
        }
    };
}

id_u64!(
    /// The id of a node, assigned by the operator. It survives restarts and the loss of the node's disk.
    NodeId,
    "node-"
);
id_u64!(
    /// The id of one replica of one group, which is its Raft member id.
    ///
    /// The control group assigns it and never reuses it. A replica that loses its disk returns under a new id, so it
    /// cannot vote twice in a term.
    ReplicaId,
    "replica-"
);
id_u64!(
    /// The id of a Raft group. Partitions are numbered from 1 and ids are never reused; see also
    /// [`GroupId::CONTROL`].
    GroupId,
    "group-"
);
id_u64!(
    /// The position of a message in its partition. Offsets are consecutive from 0, and assigned when an entry is
    /// applied.
    Offset,
    ""
);

impl GroupId {
    /// The cluster's control group.
    pub const CONTROL: GroupId = GroupId(0);

    /// Whether this is the control group.
    pub fn is_control(self) -> bool {
        self == Self::CONTROL
    }
}

impl Offset {
    /// The offset `count` messages later.
    pub fn plus(self, count: u64) -> Offset {
        Offset(self.0 + count)
    }
}

macro_rules! id_bytes {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub [u8; 16]);

        impl $name {
            /// Creates an id from the big-endian bytes of a number.
            pub const fn from_u128(value: u128) -> Self {
                Self(value.to_be_bytes())
            }

            /// The id as a big-endian number.
            pub const fn as_u128(&self) -> u128 {
                u128::from_be_bytes(self.0)
            }

            /// Whether all bits are zero, which means "no id".
            pub const fn is_nil(&self) -> bool {
                self.as_u128() == 0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", self.as_u128())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }
    };
}

id_bytes!(
    /// The id of one history of a partition's log. It is generated with the group and again by every recovery, so a
    /// log id and an offset never refer to two different messages.
    LogId
);
id_bytes!(
    /// The id under which a producer's batches are deduplicated: a hash of the topic and name for a named producer,
    /// and otherwise random. A nil id means that there is no producer and no deduplication.
    ProducerId
);
id_bytes!(
    /// The id of a consumer, generated when it first opens a stream. It stays the same across leader changes, and on
    /// a later stream if the consumer sends it when reconnecting.
    ConsumerId
);
id_bytes!(
    /// The identity of a node's data directory, generated when the directory is created. A wiped node has a new one.
    Incarnation
);
id_bytes!(
    /// One incarnation of a replicated topic, the same in every region: the id of the first log of its first
    /// partition in the region that created it. It is random, so a restored or reinstalled region does not repeat it.
    TopicId
);
id_bytes!(
    /// The id of a cluster, generated when its control group forms.
    ClusterId
);

/// The permanent, unique id of a stored message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MessageId {
    /// The log that contains the message.
    pub log: LogId,
    /// The message's offset in that log.
    pub offset: Offset,
}
