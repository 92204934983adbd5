//! Settles messages that were acked in the active region of a shared subscription, so that retention can proceed here.

use meridian_api::ReadError;
use meridian_machine::PartitionMachine;
use meridian_machine::acking;
use meridian_machine::command::{SettlePart, SubscriptionCommand};
use meridian_model::limits::BATCH_MESSAGES_MAX;
use meridian_model::subscription::{DelayedRange, DelayedSettlement, Settlement};
use meridian_model::{Offset, OffsetRange, OffsetRanges, Place, SubscriptionId, UnixMs};

use crate::Partition;
use crate::delayed_index;

/// A scan stops at this many acked ranges. Acked ranges merge, so most scans find only one.
const RANGES_MAX: usize = 256;
/// The maximum number of delayed batches examined in one scan.
const DELAYED_MAX: usize = 1_024;

/// The result of one scan for messages acked in another region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteAcks {
    /// The command that settles them. `None` if nothing new was acked.
    pub settle: Option<SubscriptionCommand>,
    /// Where the next scan continues. `None` at the end of the log: the next scan begins at the oldest message.
    pub next: Option<Offset>,
}

impl Partition<'_> {
    /// Scans about `batches_max` batches, at most one page more, from `from` or from the oldest message that the
    /// subscription needs. `None` if this region is the active one or the active region is unknown.
    pub async fn follow_remote_acks(
        &self,
        id: SubscriptionId,
        from: Option<Offset>,
        batches_max: usize,
    ) -> Result<Option<RemoteAcks>, ReadError> {
        let seen = self.view().partition(|machine| {
            machine.shared(id).filter(|state| !state.is_active() && state.epoch().is_some())?;
            let view = machine.subscription(id)?;
            let kept = view.kept_from();
            let oldest = if kept < machine.start() { kept } else { view.floor() };
            Some((view.seek_epoch(), oldest, machine.end()))
        });
        let Some((seek_epoch, oldest, end)) = seen.flatten() else { return Ok(None) };
        let from = from.filter(|from| *from > oldest).unwrap_or(oldest);
        let (mut acked, mut next, mut batches) = (OffsetRanges::new(), from, 0);
        while next < end && batches < batches_max && acked.ranges() < RANGES_MAX {
            let (named, upto) = self.named_page(next, end).await?;
            let found =
                self.view().partition(|machine| Some(acking::acked_here(machine.shared(id)?, &named)));
            for range in found.flatten().unwrap_or_default() {
                acked.insert(range);
            }
            (next, batches) = (upto, batches + named.len().max(1));
        }
        let next = Some(next).filter(|next| *next < end);
        let settlement = self.followed(id, OffsetRange::new(from, next.unwrap_or(end)), &acked).await?;
        let settle = (!settlement.is_empty()).then(|| {
            let part = SettlePart { id, seek_epoch, owner_epoch: None, settlement };
            SubscriptionCommand::Expire { stamp: self.stamp(), parts: vec![part] }
        });
        Ok(Some(RemoteAcks { settle, next }))
    }

    /// A settlement of the messages in `acked` that the main or the delayed cursor has not settled yet.
    async fn followed(
        &self,
        id: SubscriptionId,
        within: OffsetRange,
        acked: &OffsetRanges,
    ) -> Result<Settlement, ReadError> {
        if acked.is_empty() {
            return Ok(Settlement::default());
        }
        // The batch that holds the first message may begin before it.
        let first = Offset(within.from.0.saturating_sub(u64::from(BATCH_MESSAGES_MAX)));
        let batches = self.delayed_batches(first, within.to, DELAYED_MAX).await?;
        // A delayed message stored later is due after this time.
        let now = self.view().partition(PartitionMachine::last_stamp).unwrap_or_default();
        let settlement = self.view().partition(|machine| {
            let view = machine.subscription(id)?;
            let mut main = OffsetRanges::new();
            for range in acked.iter() {
                let waits = OffsetRange::new(range.from.max(view.floor()), range.to);
                for range in view.settled().absent_in(waits) {
                    main.insert(range);
                }
            }
            let mut delayed = DelayedSettlement::default();
            for batch in &batches {
                let (deliver_at, base) = (batch.first.deliver_at, batch.first.offset);
                let range = OffsetRange::new(base, base.plus(u64::from(batch.count)));
                let passed = within_both(&main, range);
                for range in &passed {
                    main.remove(*range);
                }
                // An ack before the delivery time comes from a region with a faster clock. A later scan settles it.
                if deliver_at > now {
                    continue;
                }
                delayed.passed.extend(passed);
                let mut late = OffsetRanges::new();
                for offset in within_both(acked, range).iter().flat_map(|range| range.from.0..range.to.0) {
                    let place = Place { deliver_at, offset: Offset(offset) };
                    if !view.is_settled(place) {
                        late.insert(OffsetRange::one(place.offset));
                    }
                }
                delayed.acked.extend(late.iter().map(|range| DelayedRange { deliver_at, range }));
            }
            Some(Settlement { acked: main.iter().collect(), delayed, ..Settlement::default() })
        });
        let mut settlement = settlement.flatten().unwrap_or_default();
        settlement.delayed.floor = self.delayed_floor(id, now).await?;
        Ok(settlement)
    }

    /// The position to which the delayed floor can advance because all earlier messages are settled. `None` if it
    /// cannot advance.
    async fn delayed_floor(&self, id: SubscriptionId, now: UnixMs) -> Result<Option<Place>, ReadError> {
        let floor = |machine: &PartitionMachine| machine.subscription(id).map(|view| view.delayed_floor());
        let Some(floor) = self.view().partition(floor).flatten() else { return Ok(None) };
        let batches = delayed_index::batches_from(self, floor, DELAYED_MAX).await;
        let batches = batches.map_err(|error| ReadError::Unavailable(error.to_string()))?;
        let reached = self.view().partition(|machine| {
            let (view, mut reached) = (machine.subscription(id)?, floor);
            for (first, count) in batches.into_iter().filter(|(first, _)| first.deliver_at <= now) {
                for offset in first.offset.0..first.offset.0 + u64::from(count) {
                    let place = Place { offset: Offset(offset), ..first };
                    if place >= floor && !view.is_settled(place) {
                        return Some(reached);
                    }
                    reached = reached.max(Place { offset: Offset(offset + 1), ..first });
                }
            }
            Some(reached)
        });
        Ok(reached.flatten().filter(|reached| *reached > floor))
    }
}

fn within_both(set: &OffsetRanges, range: OffsetRange) -> Vec<OffsetRange> {
    let both =
        set.touching(range).map(|known| OffsetRange::new(known.from.max(range.from), known.to.min(range.to)));
    both.filter(|range| !range.is_empty()).collect()
}
