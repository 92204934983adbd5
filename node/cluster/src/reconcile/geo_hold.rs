//! Decides which data retention keeps because another region lacks it.
//!
//! A trim gives either a cutoff time or a number of bytes to keep. The log grows until the trim is applied, so a trim
//! by size could remove more than was examined. Partitions with destination regions therefore trim by time only: the
//! set of messages older than a given time does not change.

use meridian_machine::partition::PartitionMachine;
use meridian_model::{Offset, UnixMs};

/// The data that the topic's retention policy allows to be removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Due {
    /// Messages appended before this time (exclusive).
    pub(super) before: Option<UnixMs>,
    /// The oldest messages, as long as at least this many bytes remain.
    pub(super) keep_bytes: Option<u64>,
}

/// How much of the due data may be removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Decision {
    /// Only messages appended before this time (exclusive) may be removed. `None` if nothing may.
    pub(super) before: Option<UnixMs>,
    /// Bytes that are due but kept.
    pub(super) held_bytes: u64,
}

/// The unit of removal: a closed segment, or the open one.
struct SegmentSpan {
    end: Offset,
    bytes: u64,
    last_stamp: UnixMs,
    closed: bool,
}

fn spans(machine: &PartitionMachine) -> Vec<SegmentSpan> {
    let closed = machine.segments().map(|segment| SegmentSpan {
        end: segment.end,
        bytes: segment.bytes,
        last_stamp: segment.last_stamp,
        closed: true,
    });
    let mut spans: Vec<SegmentSpan> = closed.collect();
    let bytes = machine.log_bytes() - spans.iter().map(|span| span.bytes).sum::<u64>();
    let open = machine.open_last_stamp();
    spans.extend(open.map(|last_stamp| SegmentSpan { end: machine.end(), bytes, last_stamp, closed: false }));
    spans
}

/// The partition size in bytes up to which retention waits for other regions. A full disk under any replica blocks
/// publishing, so in that case due data is removed anyway, one segment at a time from the oldest.
pub(super) fn hold_limit(machine: &PartitionMachine, wait_bytes_max: u64, is_full: bool) -> u64 {
    match is_full {
        true => wait_bytes_max.min(machine.log_bytes().saturating_sub(1)),
        false => wait_bytes_max,
    }
}

/// Decides what may be removed, given that every other region has all offsets below `covered`. Retention waits for the
/// regions while the partition holds at most `wait_bytes_max` bytes.
pub(super) fn decide(machine: &PartitionMachine, due: Due, covered: Offset, wait_bytes_max: u64) -> Decision {
    let (spans, mut left, mut begin) = (spans(machine), machine.log_bytes(), machine.start());
    let is_old = |span: &&SegmentSpan| due.before.is_some_and(|before| span.last_stamp < before);
    let (mut removable, mut held, mut held_bytes) = (0, false, 0);
    for span in &spans {
        let after = left.saturating_sub(span.bytes);
        let too_much = span.closed && due.keep_bytes.is_some_and(|keep| after >= keep);
        if !is_old(&span) && !too_much {
            break;
        }
        // Only a prefix can be removed, so every segment after a held one is held too.
        held |= span.end > covered.max(begin) && left <= wait_bytes_max;
        match held {
            true => held_bytes += span.bytes,
            false => removable += 1,
        }
        (left, begin) = (after, span.end);
    }
    let old = spans.iter().take_while(is_old).count();
    let by_age = due.before.filter(|_| 0 < old && old <= removable);
    let next = |removable: usize| spans.get(removable).map_or(machine.last_stamp(), |next| next.last_stamp);
    // Segments that end in the same millisecond are removed or kept together.
    let apart = (1..=removable).rev().find(|removable| next(*removable) > spans[removable - 1].last_stamp);
    let by_time = apart.map(|removable| spans[removable - 1].last_stamp.plus_ms(1));
    Decision { before: by_age.max(by_time), held_bytes }
}

#[cfg(test)]
mod tests {
    use meridian_machine::EntryId;
    use meridian_machine::command::{AppendItem, PartitionCommand, PartitionPolicy};
    use meridian_model::{BatchBuilder, Codec, LogId, Message};

    use super::*;

    const NEVER: u64 = u64::MAX;

    fn apply(machine: &mut PartitionMachine, command: PartitionCommand) {
        let at = EntryId { term: 1, index: machine.last_applied().index + 1 };
        machine.apply(at, 100, &command, &mut Vec::new());
    }

    /// Two entries make a segment.
    fn partition() -> PartitionMachine {
        let mut machine = PartitionMachine::new(LogId::from_u128(1));
        let policy = PartitionPolicy { segment_entries: 2, ..PartitionPolicy::default() };
        apply(&mut machine, PartitionCommand::SetPolicy { stamp: UnixMs(0), control_index: 1, policy });
        machine
    }

    fn append(machine: &mut PartitionMachine, stamp: u64) {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&Message::new("m"));
        let batch = builder.build().expect("a batch").into_bytes();
        let (stamp, items) = (UnixMs(stamp), vec![AppendItem::new(batch, UnixMs(0))]);
        apply(machine, PartitionCommand::Append { stamp, items });
    }

    fn trim(machine: &mut PartitionMachine, due: Due) {
        let (Due { before, keep_bytes }, stamp) = (due, machine.last_stamp());
        let forget_producers_before = None;
        apply(machine, PartitionCommand::Trim { stamp, before, keep_bytes, forget_producers_before });
    }

    fn of(stamps: &[u64]) -> PartitionMachine {
        let mut machine = partition();
        stamps.iter().for_each(|stamp| append(&mut machine, *stamp));
        machine
    }

    fn start_after_trim(machine: &PartitionMachine, decision: Decision) -> u64 {
        let mut machine = machine.clone();
        trim(&mut machine, Due { before: decision.before, keep_bytes: None });
        machine.start().0
    }

    const ALL: Due = Due { before: None, keep_bytes: Some(0) };

    #[test]
    fn segments_that_a_region_lacks_are_held_and_counted() {
        // Segments end at 1, 3, 5.
        let machine = of(&[10, 20, 30, 40, 50, 60]);
        let segment = machine.segments().nth(1).expect("a segment").bytes;
        let decided = |covered| {
            let decision = decide(&machine, ALL, Offset(covered), NEVER);
            (start_after_trim(&machine, decision), decision.held_bytes / segment)
        };
        assert_eq!((decided(0), decided(2)), ((0, 2), (1, 2)), "the first has half as many bytes");
        assert_eq!((decided(3), decided(4)), ((3, 1), (3, 1)));
        assert_eq!((decided(5), decided(6)), ((5, 0), (5, 0)));
        let by_age = Due { before: Some(UnixMs(45)), keep_bytes: None };
        assert_eq!(start_after_trim(&machine, decide(&machine, by_age, Offset(6), NEVER)), 3);
        assert_eq!(start_after_trim(&machine, decide(&machine, by_age, Offset(2), NEVER)), 1);
        assert_eq!(decide(&machine, Due::default(), Offset(0), NEVER), Decision::default(), "nothing is due");
    }

    #[test]
    fn open_segment_is_removed_only_when_fully_replicated() {
        let (machine, due) = (of(&[10, 20, 30, 40]), Due { before: Some(UnixMs(50)), keep_bytes: None });
        assert_eq!(start_after_trim(&machine, decide(&machine, due, Offset(4), NEVER)), 4);
        assert_eq!(start_after_trim(&machine, decide(&machine, due, Offset(3), NEVER)), 3);
    }

    #[test]
    fn hold_limit_removes_only_the_excess() {
        let machine = of(&[10, 20, 30, 40, 50, 60]);
        let bytes = machine.log_bytes();
        let start = |wait| start_after_trim(&machine, decide(&machine, ALL, Offset(0), wait));
        assert_eq!((start(bytes), start(bytes - 1), start(bytes / 2), start(0)), (0, 1, 3, 5));
    }

    #[test]
    fn full_disk_removes_only_the_oldest_segment() {
        let machine = of(&[10, 20, 30, 40, 50, 60]);
        let start = |is_full| {
            let wait = hold_limit(&machine, NEVER, is_full);
            start_after_trim(&machine, decide(&machine, ALL, Offset(0), wait))
        };
        assert_eq!((start(false), start(true)), (0, 1));
    }

    #[test]
    fn segments_of_one_millisecond_stay_together() {
        // Segments end at 1, 3, 5; the first two and the last two end within the same millisecond.
        let machine = of(&[10, 10, 10, 20, 20, 20]);
        let before = |covered| decide(&machine, ALL, Offset(covered), NEVER).before;
        assert_eq!((before(1), before(3), before(6)), (None, Some(UnixMs(11)), Some(UnixMs(11))));
    }

    /// GEO-2: a trim never removes a message that a region lacks, whatever is appended before the trim is applied.
    #[test]
    fn trim_keeps_unreplicated_messages_despite_concurrent_appends() {
        let (mut held, mut trimmed, mut dice) = (0, 0, 7u64);
        let mut roll = |below: u64| {
            dice ^= dice << 13;
            dice ^= dice >> 7;
            dice ^= dice << 17;
            dice % below
        };
        for _ in 0..3_000 {
            let (mut machine, mut stamp) = (partition(), 10);
            for _ in 0..1 + roll(20) {
                stamp += roll(3);
                append(&mut machine, stamp);
            }
            let due = Due {
                before: (roll(2) == 0).then(|| UnixMs(stamp.saturating_sub(roll(8)))),
                keep_bytes: (roll(2) == 0).then(|| roll(machine.log_bytes())),
            };
            let covered = Offset(roll(machine.end().0 + 1));
            let decision = decide(&machine, due, covered, NEVER);
            let mut ordinary = machine.clone();
            for _ in 0..roll(4) {
                stamp += roll(3);
                append(&mut machine, stamp);
            }
            if decision.before.is_some() {
                trim(&mut machine, Due { before: decision.before, keep_bytes: None });
            }
            assert!(machine.start() <= covered, "{} of {covered}: {due:?} {decision:?}", machine.start());
            trim(&mut ordinary, due);
            assert!(machine.start() <= ordinary.start() || due.before.is_some(), "no more than is due");
            held += u64::from(decision.held_bytes > 0);
            trimmed += u64::from(machine.start().0 > 0);
        }
        println!("held back {held} times, trimmed {trimmed} times of 3000");
        assert!(held > 500 && trimmed > 500);
    }
}
