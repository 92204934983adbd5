//! Scenarios of relocated messages, with one guarantee each.

use meridian_model::subscription::{DelayedSettlement, Settlement, SubscriptionRules};
use meridian_model::{Offset, OffsetRange, UnixMs};

use super::operation::built;
use super::stories::{NOW, ORDERS, Partition};
use crate::Table;
use crate::command::{LiveDelayed, PartitionCommand, RelocateItem, StartAt, SubscriptionCommand};
use crate::partition::{HoldReason, PartitionMachine, PartitionReply};

fn acks(ranges: &[(u64, u64)]) -> Settlement {
    let acked = ranges.iter().map(|(from, to)| OffsetRange::new(Offset(*from), Offset(*to))).collect();
    Settlement { acked, ..Settlement::default() }
}

/// Carries a batch of so many messages, due then.
fn carry(partition: &mut Partition, base: u64, count: u64, deliver_at: u64) -> PartitionReply {
    let item =
        RelocateItem { base: Offset(base), appended_at: NOW, origin: None, batch: built(count, deliver_at) };
    partition.apply(PartitionCommand::Relocate { stamp: partition.now, items: vec![item] })
}

/// As the leader would: what stands further up is not held.
fn trim(partition: &mut Partition) -> PartitionReply {
    let (as_of, from) = (partition.machine.last_applied().index, partition.machine.end());
    partition.trim(Some(LiveDelayed { as_of, from }), false)
}

/// Ten batches of two messages; of the first segments only message 3 is left.
fn with_one_hole() -> Partition {
    let mut partition = Partition::subscribed(SubscriptionRules::default());
    (0..10).for_each(|_| partition.send(2, 0));
    partition.settle(acks(&[(0, 3), (4, 18)]));
    partition
}

/// SUB-1.
#[test]
fn relocated_message_outlives_its_segment() {
    let mut partition = with_one_hole();
    let held = |reply| match reply {
        PartitionReply::BacklogTrimmed { held: Some(held), .. } => held,
        other => panic!("{other:?}"),
    };
    let before = held(trim(&mut partition));
    assert_eq!((before.offset, before.by), (Offset(3), HoldReason::Unsettled(ORDERS)));
    let PartitionReply::Relocated { batches: 1, bytes } = carry(&mut partition, 2, 2, 0) else {
        panic!("it is in the log")
    };
    assert_eq!(bytes, built(2, 0).len() as u64);
    assert_eq!(held(trim(&mut partition)).offset, Offset(18), "what comes next is held");
    let start = partition.machine.start();
    let view = partition.machine.subscription(ORDERS).expect("it is there");
    assert!(start > Offset(3) && view.floor() == Offset(3) && view.kept_from() == Offset(2), "{view:?}");
    assert_eq!(view.backlog().main, 3);
    // It holds the entry that it stands in now, until it is acked.
    partition.settle(acks(&[(18, 20)]));
    (0..8).for_each(|_| partition.send(2, 0));
    partition.settle(acks(&[(20, 36)]));
    assert_eq!(held(trim(&mut partition)).offset, Offset(2));
    let counted =
        |machine: &PartitionMachine| (machine.relocated_size().0, machine.relocated_in_use(&[]).count());
    assert_eq!(counted(&partition.machine), (1, 1));
    partition.settle(acks(&[(3, 4)]));
    assert_eq!(counted(&partition.machine), (1, 0), "nobody waits for what is there until the next trim");
    trim(&mut partition);
    assert_eq!(partition.machine.relocated_size(), (0, 0));
    assert!(partition.machine.start() > start);
}

#[test]
fn relocated_batch_row_is_pinned() {
    let mut partition = with_one_hole();
    carry(&mut partition, 2, 2, 0);
    let at = partition.machine.last_applied().index;
    let rows: Vec<_> = partition.disk.rows().filter(|row| row.table == Table::Relocated).collect();
    let bytes = built(2, 0).len() as u32;
    let value = [&at.to_le_bytes()[..], &[0; 4], &2u32.to_le_bytes(), &bytes.to_le_bytes()].concat();
    let value = [value, NOW.0.to_le_bytes().to_vec(), vec![0; 20]].concat();
    assert_eq!((rows.len(), &rows[0].key, &rows[0].value), (1, &2u64.to_be_bytes().to_vec(), &value));
    let core = partition.disk.rows().find(|row| row.table == Table::Core).expect("the core row").value;
    assert_eq!((core[0], &core[core.len() - 8..]), (0x22, &1u64.to_le_bytes()[..]));
}

#[test]
fn trimmed_or_unknown_batches_are_not_relocated() {
    let mut partition = with_one_hole();
    partition.settle(acks(&[(3, 4)]));
    trim(&mut partition);
    let nothing = PartitionReply::Relocated { batches: 0, bytes: 0 };
    assert!(partition.machine.start() > Offset(3));
    assert_eq!(carry(&mut partition, 2, 2, 0), nothing, "LOG-9: it does not come back");
    assert_eq!(carry(&mut partition, 19, 2, 0), nothing, "it would end behind the log");
}

/// Whoever wants to see everything once more does not lose the oldest of it.
#[test]
fn going_back_to_the_earliest_message_keeps_what_was_pending_below_the_start() {
    let mut partition = Partition::subscribed(SubscriptionRules::default());
    let due = NOW.0 + 50;
    partition.send(2, due);
    (0..9).for_each(|_| partition.send(2, 0));
    let delayed = DelayedSettlement {
        passed: vec![OffsetRange::new(Offset(0), Offset(2))],
        ..DelayedSettlement::default()
    };
    partition.settle(Settlement { delayed, ..acks(&[(2, 5), (6, 20)]) });
    carry(&mut partition, 0, 2, due);
    carry(&mut partition, 4, 2, 0);
    trim(&mut partition);
    let start = partition.machine.start().0;
    assert!(start > 5);
    let seek = |to| SubscriptionCommand::Seek { stamp: UnixMs(0), id: ORDERS, to };
    partition.apply(seek(StartAt::Earliest));
    let view = partition.machine.subscription(ORDERS).expect("it is there");
    let backlog = view.backlog();
    assert_eq!((view.floor(), backlog.main, backlog.delayed), (Offset(5), 1 + 20 - start, 2));
    partition.apply(seek(StartAt::Latest));
    let view = partition.machine.subscription(ORDERS).expect("it is there");
    assert_eq!((view.backlog().main, view.backlog().delayed), (0, 0), "clearing clears all of it");
}
