//! The read position in the delay index.

use meridian_model::{Offset, Place, UnixMs};

use crate::subscription::FetchId;

/// Tracks how far the delay index has been read.
///
/// The index is read up to the latest applied timestamp, regardless of the local clock. No delayed message can be
/// inserted at or below an applied timestamp, so everything before the read position is complete.
#[derive(Debug)]
pub(in crate::subscription) struct DelayedReader {
    /// The next position to read.
    pub(in crate::subscription) position: Place,
    /// The latest applied timestamp.
    pub(in crate::subscription) stamp: UnixMs,
    /// The fetch in flight, and the delivery time up to which it reads (inclusive).
    pub(in crate::subscription) fetch: Option<(FetchId, UnixMs)>,
    /// The delivery time of the next unread message, if any.
    unread: Option<UnixMs>,
}

impl DelayedReader {
    pub(in crate::subscription) fn new(position: Place, stamp: UnixMs) -> Self {
        // A message may still be inserted just after the timestamp, ahead of the entry that is first now.
        let position = position.min(start_of(stamp.plus_ms(1)));
        Self { position, stamp, fetch: None, unread: Some(position.deliver_at.min(stamp)) }
    }

    pub(in crate::subscription) fn wants_fetch(&self) -> bool {
        self.fetch.is_none() && self.unread.is_some_and(|time| time <= self.stamp)
    }

    /// Whether a message is due by the local clock but not yet by the applied timestamp.
    pub(in crate::subscription) fn wants_stamp(&self, now: UnixMs) -> bool {
        self.fetch.is_none() && self.unread.is_some_and(|time| time > self.stamp && time <= now)
    }

    /// The next delivery time after the applied timestamp.
    pub(in crate::subscription) fn due_next(&self) -> Option<UnixMs> {
        self.unread.filter(|time| *time > self.stamp)
    }

    pub(in crate::subscription) fn stamped(&mut self, stamp: UnixMs) {
        self.stamp = self.stamp.max(stamp);
    }

    /// Caps `floor` so that it can be committed: at or below the applied timestamp, and within the log. A position
    /// just after the timestamp is equivalent to the log end at the timestamp, because a message stored later is
    /// due later.
    pub(in crate::subscription) fn settled_before(&self, floor: Place, end: Offset) -> Place {
        floor.min(Place { deliver_at: self.stamp, offset: end })
    }

    /// Records that a delayed message was stored.
    pub(in crate::subscription) fn stored(&mut self, due: UnixMs) {
        // Every entry below the read position was stored before that part was read.
        let due = due.max(self.position.deliver_at);
        self.unread = Some(self.unread.map_or(due, |time| time.min(due)));
    }

    /// Advances past a page that was requested up to the delivery time `through`.
    pub(in crate::subscription) fn read(
        &mut self,
        through: UnixMs,
        next: Option<Place>,
        due_next: Option<UnixMs>,
    ) {
        self.position = next.unwrap_or(start_of(through.plus_ms(1))).max(self.position);
        // Keep a delivery time that `stored` recorded between the read and its result.
        let stored = self.unread.filter(|time| *time > through);
        let known = next.map(|next| next.deliver_at).or(due_next);
        self.unread = match (stored, known) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
    }
}

/// The lowest position with this delivery time.
fn start_of(deliver_at: UnixMs) -> Place {
    Place { deliver_at, offset: Offset(0) }
}
