//! Finds the messages that a partition's subscriptions still need, before retention proposes a trim.

use std::collections::BTreeSet;

use meridian_machine::command::LiveDelayed;
use meridian_machine::partition::{DelayedBatch, PartitionMachine, TrimHold, TrimHolds};
use meridian_model::{Offset, Place, SubscriptionId};
use meridian_raft::Group;
use meridian_replica::AsPartition;

use super::relocation::DueSegment;

/// Maximum delayed batches examined for one trim. Any further ones are assumed to be live.
const BATCHES_MAX: usize = 1_024;

/// The subscription state that a trim depends on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Backlog {
    /// The bound below which no durable subscription needs a delayed message that has not been relocated.
    pub(super) live_delayed: LiveDelayed,
    /// The partition's non-durable subscriptions, which retention does not wait for.
    pub(super) non_durable: Vec<SubscriptionId>,
    /// What would hold the trim back.
    holds: TrimHolds,
}

impl Backlog {
    /// What prevents the removal of a segment, assuming that the earlier segments are gone.
    pub(super) fn holds(&self, segment: &DueSegment) -> Option<TrimHold> {
        let in_place = self.holds.in_place.filter(|hold| hold.offset < segment.range.to);
        let in_segment = |index: u64| segment.through.is_none_or(|through| index <= through);
        let further_up = self.holds.further_up.filter(|(index, _)| in_segment(*index));
        in_place.or(further_up.map(|(_, hold)| hold))
    }

    /// Reads the backlog of a partition. Retention does not wait for the `non_durable` subscriptions, nor for any with
    /// `drops_backlog`. Returns `None` if there is no subscription or the rows cannot be read at the moment.
    pub(super) async fn read(
        group: &Group,
        non_durable: &BTreeSet<SubscriptionId>,
        drops_backlog: bool,
    ) -> Option<Self> {
        // Read the applied index first: the bound is valid only for entries applied before the scan.
        let (as_of, start, end, any_delayed) = group.view().partition(|machine| {
            let as_of = machine.last_applied().index;
            (as_of, machine.start(), machine.end(), machine.delayed_messages() > 0)
        })?;
        let from = match any_delayed {
            true => first_live(group, start, end, non_durable).await?,
            false => end,
        };
        let live = LiveDelayed { as_of, from };
        group.view().partition(|machine| Self::of(machine, live, non_durable, drops_backlog)).flatten()
    }

    fn of(
        machine: &PartitionMachine,
        live_delayed: LiveDelayed,
        non_durable: &BTreeSet<SubscriptionId>,
        drops_backlog: bool,
    ) -> Option<Self> {
        let here: Vec<SubscriptionId> = machine.subscriptions().map(|view| view.id()).collect();
        let non_durable: Vec<_> = here.iter().copied().filter(|id| non_durable.contains(id)).collect();
        let holds = machine.holds(Some(live_delayed), drops_backlog, &non_durable);
        (!here.is_empty()).then_some(Self { live_delayed, non_durable, holds })
    }
}

/// The offset of the first delayed message that a durable subscription needs and that has not been relocated.
async fn first_live(
    group: &Group,
    start: Offset,
    end: Offset,
    non_durable: &BTreeSet<SubscriptionId>,
) -> Option<Offset> {
    let batches = group.partition().delayed_batches(start, end, BATCHES_MAX).await;
    let batches = batches
        .inspect_err(|error| tracing::debug!(group = %group.id(), %error, "cannot read delayed batches"))
        .ok()?;
    for batch in &batches {
        // Lock the state once per batch, because the lock blocks the apply loop.
        let live = group.view().partition(|machine| first_live_in(machine, batch, non_durable)).flatten();
        if live.is_some() {
            return live;
        }
    }
    match batches.last() {
        Some(last) if batches.len() == BATCHES_MAX => {
            Some(last.first.offset.plus(u64::from(last.count)).min(end))
        }
        _ => Some(end),
    }
}

pub(super) fn first_live_in(
    machine: &PartitionMachine,
    batch: &DelayedBatch,
    non_durable: &BTreeSet<SubscriptionId>,
) -> Option<Offset> {
    let Place { deliver_at, offset } = batch.first;
    let waits = |offset: &Offset| {
        let mut durable = machine.subscriptions().filter(|view| !non_durable.contains(&view.id()));
        durable.any(|view| {
            *offset >= view.delayed_from() && !view.is_settled(Place { deliver_at, offset: *offset })
        })
    };
    let in_place = !machine.is_relocated(offset);
    (0..u64::from(batch.count)).map(|nth| offset.plus(nth)).filter(|_| in_place).find(waits)
}

#[cfg(test)]
mod tests {
    use meridian_machine::EntryId;
    use meridian_machine::command::{AppendItem, PartitionCommand, SettlePart, StartAt, SubscriptionCommand};
    use meridian_machine::partition::HoldReason;
    use meridian_model::subscription::{Settlement, SubscriptionRules};
    use meridian_model::{BatchBuilder, Codec, LogId, Message, OffsetRange, UnixMs};

    use super::*;

    const A: SubscriptionId = SubscriptionId(5);
    const B: SubscriptionId = SubscriptionId(7);
    const LIVE: LiveDelayed = LiveDelayed { as_of: 9, from: Offset(0) };

    fn partition(of: &[SubscriptionId]) -> PartitionMachine {
        let mut machine = PartitionMachine::new(LogId::from_u128(1));
        for (id, index) in of.iter().zip(1..) {
            let set = SubscriptionCommand::SetSubscription {
                stamp: UnixMs(1),
                control_index: id.0,
                id: *id,
                rules: SubscriptionRules::default(),
                start: StartAt::Earliest,
            };
            machine.apply(
                EntryId { term: 1, index },
                100,
                &PartitionCommand::Subscription(set),
                &mut Vec::new(),
            );
        }
        machine
    }

    /// A partition with nine messages, of which each subscription has settled the given number.
    fn settled(of: &[(SubscriptionId, u64)]) -> PartitionMachine {
        let mut machine = partition(&of.iter().map(|(id, _)| *id).collect::<Vec<_>>());
        let mut builder = BatchBuilder::new(Codec::None);
        (0..9).for_each(|_| builder.push(&Message::new("m")));
        let batch = builder.build().expect("a batch").into_bytes();
        let items = vec![AppendItem::new(batch, UnixMs(1))];
        let append = PartitionCommand::Append { stamp: UnixMs(1), items };
        let parts = of.iter().map(|(id, below)| SettlePart {
            id: *id,
            seek_epoch: 0,
            owner_epoch: None,
            settlement: Settlement { cumulative: Some(Offset(*below)), ..Settlement::default() },
        });
        let settle = SubscriptionCommand::Settle { stamp: UnixMs(1), parts: parts.collect() };
        for command in [append, PartitionCommand::Subscription(settle)] {
            let index = machine.last_applied().index + 1;
            machine.apply(EntryId { term: 1, index }, 100, &command, &mut Vec::new());
        }
        machine
    }

    /// A segment that ends at this offset (exclusive).
    fn below(end: u64) -> DueSegment {
        DueSegment::of(OffsetRange::new(Offset(0), Offset(end)))
    }

    #[test]
    fn unsettled_message_holds_the_log_only_for_durable_subscriptions() {
        let (machine, live) = (settled(&[(A, 6), (B, 2)]), LiveDelayed { from: Offset(9), ..LIVE });
        let backlog = Backlog::of(&machine, live, &BTreeSet::from([B]), false).expect("subscriptions");
        assert_eq!(backlog.non_durable, [B]);
        assert_eq!(backlog.holds(&below(6)), None);
        assert_eq!(backlog.holds(&below(7)).map(|hold| hold.by), Some(HoldReason::Unsettled(A)));
        let both = Backlog::of(&machine, live, &BTreeSet::new(), false).expect("subscriptions");
        assert_eq!(both.holds(&below(3)).map(|hold| hold.by), Some(HoldReason::Unsettled(B)));
        let dropped = Backlog::of(&machine, live, &BTreeSet::new(), true).expect("subscriptions");
        assert_eq!(dropped.holds(&below(9)), None, "a policy that drops holds nothing");
    }

    #[test]
    fn non_durable_subscriptions_hold_nothing() {
        let (machine, non_durable) = (partition(&[A, B]), BTreeSet::from([A, B]));
        let backlog = Backlog::of(&machine, LIVE, &non_durable, false).expect("subscriptions");
        assert!(backlog.non_durable == [A, B] && backlog.holds(&below(9)).is_none(), "{backlog:?}");
    }

    #[test]
    fn partition_without_subscriptions_has_no_backlog() {
        assert_eq!(Backlog::of(&partition(&[]), LIVE, &BTreeSet::new(), false), None);
    }
}
