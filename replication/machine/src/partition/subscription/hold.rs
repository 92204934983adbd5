//! Determines which messages hold back retention, and accounts for a backlog that is dropped anyway.
//!
//! A message that is still needed holds back its whole segment and every later one, unless its batch was relocated
//! ([`super::relocation`]).

use meridian_model::{Offset, OffsetRange, SubscriptionId, UnixMs};
use serde::{Deserialize, Serialize};

use super::PartitionMachine;
use super::journal::Journal;
use super::state::{DroppedMessages, Subscription};
use crate::command::LiveDelayed;

/// The subscription-related parameters of a trim.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::partition) struct Waits<'a> {
    pub(in crate::partition) live_delayed: Option<LiveDelayed>,
    pub(in crate::partition) drop_backlog: bool,
    /// The non-durable subscriptions.
    pub(in crate::partition) fleeting: &'a [SubscriptionId],
}

impl Waits<'_> {
    /// Whether the subscription holds back retention, unless backlogs are dropped.
    fn is_durable(self, sub: &Subscription) -> bool {
        !self.fleeting.contains(&sub.id) || planted!(FleetingHolds)
    }

    /// Whether this trim keeps the subscription's unsettled messages.
    pub(super) fn is_waited_for(self, sub: &Subscription) -> bool {
        self.is_durable(sub) && !self.drop_backlog
    }
}

/// The message that held back a trim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrimHold {
    /// The first offset that must be retained.
    pub offset: Offset,
    /// The reason.
    pub by: HoldReason,
}

/// Why a message must be retained.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HoldReason {
    /// It is unsettled in this subscription's main lane.
    Unsettled(SubscriptionId),
    /// It is a delayed message that some subscription still needs.
    Delayed,
    /// It is a dead letter in flight.
    DeadLetter(SubscriptionId),
}

/// The backlog that a subscription lost in one trim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedBacklog {
    /// The subscription.
    pub id: SubscriptionId,
    /// The unsettled ranges of the main lane, in order. They include delayed messages that were not yet passed over.
    pub ranges: Vec<OffsetRange>,
    /// The number of main-lane messages in those ranges.
    pub messages: u64,
    /// Whether delayed messages may be among what was lost.
    pub delayed: bool,
}

impl PartitionMachine {
    /// The lowest message that must stay in its original segment.
    ///
    /// The bound for delayed messages comes from the leader's scan. It is safe unless a settled message has become
    /// pending again, so the entry that causes this (a seek back, or a subscription that starts in the past) is
    /// remembered, and an older scan is ignored. Messages appended after the scan lie beyond the bound. Without a
    /// bound, the first segment with delayed messages is held.
    pub(in crate::partition) fn hold(&self, waits: Waits<'_>) -> Option<TrimHold> {
        let subs = self.subscriptions.rows.values();
        let durable = subs.clone().filter(|sub| waits.is_durable(sub));
        let letters = subs.flat_map(|sub| {
            let by = HoldReason::DeadLetter(sub.id);
            sub.outbox.places().map(move |place| TrimHold { offset: place.offset, by })
        });
        let letters = letters.filter(|hold| self.relocated.holding(hold.offset).is_none());
        let letters = letters.filter(|_| !planted!(TrimsDeadLetters));
        let unsettled = durable.map(|sub| TrimHold {
            offset: self.first_unsettled_in_place(sub),
            by: HoldReason::Unsettled(sub.id),
        });
        let unsettled = unsettled.filter(|_| !planted!(TrimsUnsettled)).chain(self.delayed_hold(waits));
        letters.chain(unsettled.filter(|_| !waits.drop_backlog)).min_by_key(|hold| hold.offset)
    }

    fn delayed_hold(&self, waits: Waits<'_>) -> Option<TrimHold> {
        if !self.subscriptions.rows.values().any(|sub| waits.is_durable(sub)) {
            return None;
        }
        let offset = self.live_delayed(waits).or_else(|| self.first_segment_delayed(waits));
        offset.map(|offset| TrimHold { offset, by: HoldReason::Delayed })
    }

    /// The offset below which no durable subscription needs a delayed message, or `None` if that is unknown. A message
    /// with failed attempts is needed, whatever the leader's scan found.
    fn live_delayed(&self, waits: Waits<'_>) -> Option<Offset> {
        let read = waits.live_delayed.filter(|live| self.is_believed(live))?.from;
        let durable = self.subscriptions.rows.values().filter(|sub| waits.is_durable(sub));
        let in_place = |offset: &Offset| self.relocated.holding(*offset).is_none();
        let failed = durable.flat_map(Subscription::failed_delayed).filter(in_place).min();
        Some(failed.map_or(read, |failed| failed.min(read)))
    }

    fn is_believed(&self, live: &LiveDelayed) -> bool {
        let range = self.subscriptions.revived_at..=self.core.applied.index;
        range.contains(&live.as_of) || planted!(BelievesOldBound)
    }

    /// The start of the first segment with delayed messages that a durable subscription could still need.
    fn first_segment_delayed(&self, waits: Waits<'_>) -> Option<Offset> {
        let durable = self.subscriptions.rows.values().filter(|sub| waits.is_durable(sub));
        let from = durable.map(|sub| sub.delayed.from).min()?;
        let mut begin = self.start();
        for segment in &self.segments {
            if segment.end > from && self.subscriptions.delayed.in_segment(segment.at.index) > 0 {
                return Some(begin);
            }
            begin = segment.end;
        }
        (self.core.end > from && self.subscriptions.delayed.open.messages > 0).then_some(begin)
    }

    /// After a trim, marks the unsettled messages below the log's start as settled.
    pub(in crate::partition) fn drop_backlog(&mut self, waits: Waits<'_>) -> Vec<DroppedBacklog> {
        let start = self.start();
        let further_up = self.relocated.iter().take_while(|batch| batch.base < start);
        let delayed_may_go = further_up.into_iter().any(|batch| batch.deliver_at > UnixMs(0))
            || self.live_delayed(waits).is_none_or(|live| live < start);
        let subs = &mut self.subscriptions;
        let before = subs.delayed.trimmed;
        // The other subscriptions lost nothing that they need.
        let lose = subs.rows.values_mut().filter(|sub| waits.drop_backlog || !waits.is_durable(sub));
        let lost = lose.filter_map(|sub| {
            // The leader's scan did not cover non-durable subscriptions.
            let delayed_may_go = delayed_may_go || !waits.is_durable(sub);
            let lost = sub.drop_below(start, before, delayed_may_go, &mut subs.journal);
            subs.journal.update(crate::Table::Subscription, super::keys::subscription(sub.id), sub.row());
            lost
        });
        lost.collect()
    }
}

impl Subscription {
    fn failed_delayed(&self) -> impl Iterator<Item = Offset> {
        self.attempts.keys().filter(|place| place.is_delayed()).map(|place| place.offset)
    }

    /// Drops the backlog below the new log start, which has `delayed_before` delayed messages before it.
    fn drop_below(
        &mut self,
        start: Offset,
        delayed_before: u64,
        delayed_may_go: bool,
        journal: &mut Journal,
    ) -> Option<DroppedBacklog> {
        let raises = delayed_may_go && self.delayed.from < start;
        // `before` came from the proposer, so it is trusted only for counting.
        let delayed = raises && self.delayed.before < delayed_before;
        let range = OffsetRange::new(self.main.floor, start);
        let ranges = self.main.unsettled(range);
        self.forget_attempts(UnixMs(0), range, journal);
        let offsets = self.main.settle(self.id, range, journal);
        // The reader passes over delayed messages in order, so once it is beyond the start it has passed all of these.
        let passed = self.main.passed.max(delayed_before);
        let messages = offsets.saturating_sub(passed - self.main.passed);
        self.main.passed = passed;
        if raises {
            let failed: Vec<_> =
                self.attempts.keys().filter(|p| p.is_delayed() && p.offset < start).collect();
            for place in failed.into_iter().copied().collect::<Vec<_>>() {
                self.forget_attempts(place.deliver_at, OffsetRange::one(place.offset), journal);
            }
            self.delayed.raise_from(self.id, start, delayed_before, journal);
            if delayed {
                self.delayed.lose_count();
            }
        }
        if !range.is_empty() && !planted!(DropNotRecorded) {
            self.dropped = DroppedMessages { range, messages: self.dropped.messages + messages };
        }
        let lost = DroppedBacklog { id: self.id, ranges, messages, delayed };
        Some(lost).filter(|lost| delayed || !lost.ranges.is_empty())
    }
}
