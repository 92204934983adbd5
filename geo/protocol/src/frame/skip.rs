//! Skips, which permanently record offsets that are not sent to a destination, and the reason.

use meridian_model::{Head, OffsetRange};

/// The reason why messages are not stored at a destination. Operators and readers see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SkipReason {
    /// Their region set does not name the destination.
    Narrowed,
    /// Their residency rule excludes the destination.
    Residency,
    /// Retention removed them before they were sent. This is the only reason that means data loss.
    Trimmed,
    /// They have expired.
    Expired,
    /// They predate the link, or belong to the log that this one was restored from.
    BeforeLink,
    /// They were replicated from another region. They occupy offsets in this log, but are sent only as part of their
    /// own origin log.
    Elsewhere,
}

impl SkipReason {
    /// Every reason.
    pub const ALL: [SkipReason; 6] = [
        SkipReason::Narrowed,
        SkipReason::Residency,
        SkipReason::Trimmed,
        SkipReason::Expired,
        SkipReason::BeforeLink,
        SkipReason::Elsewhere,
    ];

    /// Returns the code used on the wire and on disk.
    pub fn to_wire(self) -> u8 {
        match self {
            SkipReason::Narrowed => 1,
            SkipReason::Residency => 2,
            SkipReason::Trimmed => 3,
            SkipReason::Expired => 4,
            SkipReason::BeforeLink => 5,
            SkipReason::Elsewhere => 6,
        }
    }

    /// Returns the frame version that introduced the reason.
    pub(crate) fn since(self) -> u8 {
        if self == SkipReason::Elsewhere { 2 } else { 1 }
    }

    /// Decodes a reason. Returns `None` for an unknown code.
    pub fn from_wire(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| reason.to_wire() == byte)
    }
}

/// A range of offsets that a frame covers without sending their messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Skip {
    /// The skipped offsets.
    pub range: OffsetRange,
    /// The reason.
    pub reason: SkipReason,
    /// The origin's head after the range. The destination accepts it unchecked, because it has no bytes to hash.
    pub after: Head,
    /// Whether every region on the route could check that the history continues across the skip. `false` if a sender no
    /// longer had the head; a different history may then begin undetected. Relays forward it unchanged.
    pub verified: bool,
}
