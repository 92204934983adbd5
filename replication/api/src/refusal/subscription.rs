//! Why a partition refuses a subscription command.

use meridian_model::{Offset, UnixMs};
use serde::{Deserialize, Serialize};

/// A definite refusal, the same on every replica: nothing of the command, or of that part of a settlement, was applied.
/// A retry cannot succeed unless the variant says so.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SubscriptionRefusal {
    /// The partition has no subscription with this id, or it was deleted.
    #[error("the partition has no such subscription")]
    Unknown,
    /// The partition has a newer version of the subscription's metadata.
    #[error("newer subscription settings apply (control index {current})")]
    StaleControl {
        /// The current control index.
        current: u64,
    },
    /// The messages were delivered before a seek.
    #[error("a seek has moved the subscription: the current seek epoch is {current}")]
    StaleSeek {
        /// The current seek epoch.
        current: u64,
    },
    /// The messages were not delivered to the current owner.
    #[error("the partition has a new owner: the current owner epoch is {current}")]
    StaleOwner {
        /// The current owner epoch.
        current: u64,
    },
    /// This kind of subscription has no owner.
    #[error("a subscription of this kind has no owner")]
    NotOwned,
    /// An offset is at or beyond the end of the log, so it was never delivered.
    #[error("the log ends at offset {end}: later offsets were never delivered")]
    BeyondEnd {
        /// The end of the log, exclusive.
        end: Offset,
    },
    /// A delayed message is not due at the command's timestamp. A retry can succeed once it is.
    #[error("a message is not due before {deliver_at}")]
    NotDue {
        /// Its delivery time.
        deliver_at: UnixMs,
    },
    /// The command marks as delayed a message without a delivery time, or more messages than are delayed.
    #[error("a message was settled as delayed, but is not delayed")]
    NotDelayed,
    /// The command dead-letters a message that has attempts left.
    #[error("the message cannot be dead-lettered: it has attempts left after {count} failures")]
    NotLastAttempt {
        /// Failed attempts so far.
        count: u32,
    },
    /// The delayed floor would pass an unsettled message with a failed attempt.
    #[error("the ack floor would pass an unsettled message with failed attempts")]
    FloorPassesAttempt,
    /// The given number of delayed messages below an offset is impossible.
    #[error("the number of delayed messages below the offset must be between {least} and {most}")]
    WrongRank {
        /// The lower bound, inclusive.
        least: u64,
        /// The upper bound, inclusive.
        most: u64,
    },
    /// No dead letter with that sequence number was sent to that destination.
    #[error("no dead letter with that sequence number was sent to the destination")]
    NeverSent,
    /// The topic is being deleted.
    #[error("the topic is being deleted")]
    Sealed,
    /// A limit would be exceeded. A retry can succeed after something was settled, moved or deleted.
    #[error("limit reached: {0}")]
    Bound(SubscriptionBound),
    /// The subscription is shared between regions and active in another one. Ack there, or take it over.
    #[error("the subscription is active in another region")]
    ActiveElsewhere,
    /// The subscription is local to this region.
    #[error("the subscription is not replicated across regions")]
    NotShared,
    /// The subscription is shared between regions, so a seek must begin a new epoch.
    #[error("the subscription is replicated across regions, so a seek needs a new epoch")]
    NeedsEpoch,
}

/// A limit on subscriptions in `model/src/limits.rs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SubscriptionBound {
    /// `SUBSCRIPTIONS_PARTITION_MAX`.
    #[error("subscriptions of the partition")]
    Subscriptions,
    /// `SETTLED_RANGES_MAX`.
    #[error("settled ranges above the floor")]
    SettledRanges,
    /// `SETTLED_DELAYED_MAX`.
    #[error("settled delayed messages above the floor")]
    SettledDelayed,
    /// `ATTEMPTS_MAX`.
    #[error("messages with failed attempts")]
    Attempts,
    /// `DEAD_LETTERS_MAX`.
    #[error("dead letters in flight")]
    DeadLetters,
    /// `DEAD_LETTER_DESTINATIONS_MAX`.
    #[error("dead-letter destinations")]
    Destinations,
    /// `SETTLE_PARTS_MAX`.
    #[error("parts of a settlement")]
    Parts,
    /// `SETTLE_ITEMS_MAX`.
    #[error("messages in one part of a settlement")]
    Items,
}
