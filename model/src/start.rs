//! The position at which a read starts.

use crate::{Offset, UnixMs};

/// A start position, which is resolved to an offset when reading begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// At this offset. An offset below the log start is an error, unless the reader clamps it to the start.
    Offset(Offset),
    /// At the first batch appended at or after this time.
    Time(UnixMs),
    /// At the oldest retained message.
    Earliest,
    /// At the end of the log, after the newest message.
    Latest,
}
