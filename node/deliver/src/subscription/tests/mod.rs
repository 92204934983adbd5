//! The dispatcher in random circumstances, judged by its promises; and stories of what it refuses.

mod answers;
mod bad;
mod client;
mod coverage;
mod inside;
mod judge;
mod mutants;
mod operation;
mod replica;
mod run;
mod speech;
mod world;

use meridian_random::until_met;
use proptest::prelude::*;

use self::coverage::Coverage;
use self::run::Cell;

/// What happens in the longest run.
const STEPS_MAX: usize = 240;
/// How often each operation and each circumstance must have occurred for the check to count.
const OCCURRENCES_MIN: u64 = 10_000;
const CASES_MAX: u32 = 200_000;

fn tapes() -> impl Strategy<Value = Vec<Cell>> {
    prop::collection::vec(any::<Cell>(), 1..STEPS_MAX)
}

/// SUB-1 to SUB-6 in one partition: whatever consumers say, whatever fails, however often leaders change.
#[test]
fn the_dispatcher_keeps_its_promises() {
    until_met(tapes, OCCURRENCES_MIN, CASES_MAX, |tape, met: &mut Coverage| run::run(tape, met));
}

/// Found by a random run, one of some hundred thousand: the rest of a batch goes beyond the credit of whoever got its
/// beginning, not of the owner that follows.
#[test]
fn a_new_owner_gets_no_rest_of_a_batch_without_credit() {
    let told: [&[u8]; 15] = [
        &[61, 0, 0, 0, 9, 0, 0, 0, 0, 56, 86],
        &[0, 190, 0, 6, 0, 148, 0, 0, 4],
        &[217, 0, 44, 0, 37],
        &[0, 11, 0, 0, 0, 0, 0, 0, 0, 0, 3],
        &[26, 12],
        &[229, 6, 95],
        &[217, 14, 1, 0, 69],
        &[149, 1],
        &[181, 152],
        &[26, 76, 0, 1],
        &[149, 110],
        &[149, 1],
        &[43, 44],
        &[61],
        &[61],
    ];
    assert_eq!(run_told(&told), Ok(()));
}

/// Found by a random run, one of some hundred thousand: delayed messages are acked while it is committed that they failed, and
/// until their acks are committed others take their places among those with attempts.
#[test]
fn attempts_count_until_the_acks_of_their_messages_are_committed() {
    let told: [&[u8]; 22] = [
        &[3, 0, 0, 4, 102, 106, 0, 0, 0, 0, 2],
        &[229],
        &[0],
        &[149, 1],
        &[149, 1],
        &[149, 1],
        &[229, 196, 115],
        &[0, 34, 105, 0, 43, 0, 105, 0, 91],
        &[181, 76],
        &[181, 138],
        &[181],
        &[61, 55, 120, 90, 77],
        &[181, 116],
        &[149, 1],
        &[0],
        &[0],
        &[229, 49],
        &[0],
        &[0],
        &[0],
        &[181, 8],
        &[0],
    ];
    assert_eq!(run_told(&told), Ok(()));
}

/// Found by a random run, one of some hundred thousand: a consumer that comes back twice after a change of leaders was told the
/// second time that its messages are not its own any more, and yet waited for.
#[test]
fn what_a_consumer_claims_stays_its_own_when_it_comes_back_once_more() {
    let told: [&[u8]; 27] = [
        &[3, 0, 29, 0, 92, 18, 0, 0, 0, 0, 10, 0, 0, 0, 0, 35],
        &[26, 12],
        &[149, 1],
        &[149, 1],
        &[38],
        &[0, 190, 0, 0, 0, 0, 0, 0, 104],
        &[229],
        &[43],
        &[0],
        &[0, 11, 0, 0, 0, 0, 0, 0, 0, 0, 3],
        &[43, 55, 1],
        &[149, 1],
        &[0],
        &[0],
        &[149, 1],
        &[217, 0, 0, 0, 1],
        &[229, 126, 95],
        &[26, 232, 57],
        &[0],
        &[0],
        &[38, 0, 1],
        &[149],
        &[0],
        &[149, 1],
        &[0],
        &[229, 86, 8],
        &[0],
    ];
    assert_eq!(run_told(&told), Ok(()));
}

/// Found by a random run, one of some hundred thousand: messages that had failed their last attempt were read by the next
/// leader's dispatcher when it had let as many others go out as there may be holes.
#[test]
fn what_failed_under_an_earlier_leader_needs_room_among_holes() {
    let told: [&[u8]; 26] = [
        &[3, 32, 66, 0, 10, 11, 0, 4, 0, 143, 20],
        &[0, 134, 37, 0, 2, 0, 4, 0, 116],
        &[0, 220, 58, 0, 3, 22],
        &[0, 58, 224, 0, 133, 0, 26, 0, 3, 22],
        &[229, 210],
        &[149, 1],
        &[0, 0, 103, 0, 3],
        &[149, 1],
        &[181, 68],
        &[181, 20],
        &[149, 31],
        &[149, 1],
        &[61, 12, 145, 115, 32],
        &[217, 20, 1, 20, 192],
        &[229, 29],
        &[43],
        &[149, 1],
        &[181, 84],
        &[149, 1],
        &[26, 67],
        &[216, 232],
        &[26, 126],
        &[43, 44, 1],
        &[61, 0, 20, 20],
        &[125],
        &[217, 19, 0, 0, 0, 0, 1],
    ];
    assert_eq!(run_told(&told), Ok(()));
}

/// Found by a random run, one of some hundred thousand: a consumer kept a message over a change of leaders, and it was read
/// when there were as many holes as there may be.
#[test]
fn what_a_consumer_kept_needs_room_among_holes() {
    let told: [&[u8]; 31] = [
        &[19, 144, 89, 0, 11, 0, 0, 0, 0, 0, 19],
        &[228, 30],
        &[0, 0, 8, 0, 27, 24],
        &[0, 194, 17, 0, 5, 0, 2, 0, 139, 110],
        &[0, 51, 0, 0, 0, 0, 40, 0, 40, 0, 96],
        &[0, 58, 2, 0, 47, 0, 72, 0, 4],
        &[26, 132],
        &[0, 11, 0, 0, 0, 0, 0, 0, 0, 0, 251, 80],
        &[213, 54],
        &[149],
        &[149],
        &[0],
        &[149, 1],
        &[61, 0, 60, 44],
        &[26, 36],
        &[38, 113, 66],
        &[149],
        &[149, 1],
        &[61],
        &[224],
        &[181, 132],
        &[61, 0, 60, 162],
        &[61],
        &[229, 0, 2],
        &[181, 204],
        &[41, 31],
        &[0],
        &[61, 0, 0, 44],
        &[61, 0, 0, 254],
        &[61, 0, 0, 66],
        &[217, 128, 1],
    ];
    assert_eq!(run_told(&told), Ok(()));
}

/// Found by a random run: a cumulative ack was confirmed, though a kept message below it had found no room among the holes.
#[test]
fn a_cumulative_ack_is_refused_for_what_has_no_room_among_holes() {
    let told: [&[u8]; 34] = [
        &[32],
        &[0],
        &[0, 37, 0, 0, 0, 0, 88],
        &[0, 32, 0, 0, 68],
        &[0, 144, 0, 0, 155],
        &[216, 66],
        &[26],
        &[0, 252, 0, 0, 136],
        &[213, 110],
        &[229],
        &[0],
        &[216, 54],
        &[181, 0, 0, 89],
        &[217, 0, 1],
        &[26],
        &[149, 1],
        &[26],
        &[149, 1],
        &[61],
        &[61],
        &[181, 9],
        &[26],
        &[181],
        &[0, 12, 0, 0, 3],
        &[43, 0, 111, 2],
        &[61, 0, 20, 103],
        &[149, 1],
        &[217, 0, 1, 32],
        &[149, 1],
        &[43],
        &[61, 0, 125, 10, 127],
        &[41],
        &[0],
        &[0],
    ];
    assert_eq!(run_told(&told), Ok(()));
}

/// Runs a tape whose cells are said without the zeros at their ends.
fn run_told(told: &[&[u8]]) -> Result<(), String> {
    let cell = |told: &&[u8]| std::array::from_fn(|at| told.get(at).copied().unwrap_or(0));
    let tape: Vec<Cell> = told.iter().map(cell).collect();
    run::run(&tape, &mut Coverage::default())
}
