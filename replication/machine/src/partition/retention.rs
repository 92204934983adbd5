//! Closes segments and applies retention.

use meridian_model::{Offset, UnixMs};

use super::subscription::Waits;
use super::{PartitionMachine, PartitionReply, TrimHold};
use crate::{Effect, EntryId};

impl PartitionMachine {
    /// Closes the open segment at this entry if it has reached its limit of bytes, entries or age.
    pub(super) fn close_if_due(&mut self, at: EntryId, effects: &mut Vec<Effect>) {
        let (open, policy) = (&self.core.open, &self.core.policy);
        let age_ms = self.core.last_stamp.0.saturating_sub(open.first_stamp.0);
        let due = open.entry_bytes >= policy.segment_bytes
            || open.entries >= policy.segment_entries
            || (open.messages > 0 && age_ms >= self.bounds.segment_age_ms);
        // A trim may have closed the segment at this very entry: then nothing is open.
        if due && open.entries > 0 {
            self.close_segment(at, effects);
        }
    }

    fn close_segment(&mut self, at: EntryId, effects: &mut Vec<Effect>) {
        let segment = self.core.open.close(at, self.core.end, self.core.head);
        self.subscriptions.segment_closed(at.index);
        self.origins.segment_closed(at.index);
        effects.push(segment.put());
        effects.push(Effect::SegmentClosed { at });
        self.segments.push_back(segment);
    }

    /// Removes the longest prefix of segments that are too old or not needed to keep `keep_bytes`, and that hold no
    /// message that a subscription still needs.
    pub(super) fn trim(
        &mut self,
        at: EntryId,
        before: Option<UnixMs>,
        keep_bytes: Option<u64>,
        waits: Waits<'_>,
        effects: &mut Vec<Effect>,
    ) -> PartitionReply {
        let too_old =
            |last: UnixMs| before.is_some_and(|b| last < b || (planted!(TrimsAtCutoff) && last == b));
        // Timestamps never decrease, so if the open segment is too old, every closed one is.
        if self.core.open.messages > 0 && too_old(self.core.open.last_stamp) {
            self.close_segment(at, effects);
        }
        let holds = self.holds_of(waits);
        let mut held = None;
        let mut bytes = self.log_bytes();
        let mut removed = 0;
        for segment in &self.segments {
            let left = bytes - segment.bytes;
            let kept = if planted!(TrimsBelowKeptBytes) { bytes } else { left };
            if !too_old(segment.last_stamp) && keep_bytes.is_none_or(|keep| kept < keep) {
                break;
            }
            held = holds.on(segment);
            if held.is_some() {
                break;
            }
            bytes = left;
            removed += 1;
        }
        let reply = self.remove_segments(removed, effects);
        let reply = self.settle_accounts(reply, held, waits);
        self.release_relocated();
        reply
    }

    /// Estimates the stored bytes from `offset` on, assuming equal message sizes within a segment.
    pub fn bytes_from(&self, offset: Offset) -> u64 {
        let (mut begin, mut closed, mut bytes) = (self.start(), 0, 0);
        let part = |from: Offset, to: Offset, bytes: u64| {
            let (all, behind) = (to.0 - from.0, to.0.saturating_sub(offset.0.max(from.0)));
            (u128::from(bytes) * u128::from(behind) / u128::from(all.max(1))) as u64
        };
        for segment in &self.segments {
            bytes += part(begin, segment.end, segment.bytes);
            (begin, closed) = (segment.end, closed + segment.bytes);
        }
        bytes + part(begin, self.core.end, self.log_bytes() - closed)
    }

    /// Drops the trimmed backlog, and adds it and the trim's hold to the reply.
    fn settle_accounts(
        &mut self,
        reply: PartitionReply,
        held: Option<TrimHold>,
        waits: Waits<'_>,
    ) -> PartitionReply {
        let (removed_bytes, dropped) = match reply {
            PartitionReply::Trimmed { removed_bytes, .. } => (removed_bytes, self.drop_backlog(waits)),
            _ => (0, Vec::new()),
        };
        match held.is_none() && dropped.is_empty() {
            true => reply,
            false => PartitionReply::BacklogTrimmed { start: self.start(), removed_bytes, held, dropped },
        }
    }

    /// Removes the oldest `count` segments. The row of the last one stays, to mark the start of the log.
    fn remove_segments(&mut self, count: usize, effects: &mut Vec<Effect>) -> PartitionReply {
        let mut removed_bytes = 0;
        let mut boundary = self.boundary;
        for segment in self.segments.drain(..count) {
            effects.extend(boundary.map(|passed| passed.delete()));
            removed_bytes += segment.bytes;
            self.subscriptions.segment_removed(segment.at.index);
            self.origins.segment_removed(segment.at.index, effects);
            boundary = Some(segment);
        }
        let Some(start) = boundary.filter(|_| count > 0) else {
            return PartitionReply::NothingToTrim;
        };
        self.boundary = boundary;
        self.core.start_index = start.at.index;
        self.origins.trimmed(start.end);
        effects.push(Effect::Trimmed { at: start.at, start: start.end });
        PartitionReply::Trimmed { start: start.end, removed_bytes }
    }
}
