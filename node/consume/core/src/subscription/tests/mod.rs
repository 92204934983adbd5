//! The model test, which checks the dispatcher against its guarantees on random histories, and its regressions.

mod accessors;
mod client;
mod coverage;
mod invalid_requests;
mod judge;
mod mutants;
mod operation;
mod replica;
mod results;
mod run;
mod valid_requests;
mod world;

use meridian_random::until_met;
use proptest::prelude::*;

use self::coverage::Coverage;
use self::run::Cell;

/// Steps in the longest run.
const STEPS_MAX: usize = 240;
/// How often each operation and condition must occur for the test to pass.
const OCCURRENCES_MIN: u64 = 10_000;
const CASES_MAX: u32 = 200_000;

fn tapes() -> impl Strategy<Value = Vec<Cell>> {
    prop::collection::vec(any::<Cell>(), 1..STEPS_MAX)
}

/// SUB-1 to SUB-6 in one partition, under arbitrary requests, failures and leader changes.
#[test]
fn dispatcher_keeps_its_guarantees() {
    until_met(tapes, OCCURRENCES_MIN, CASES_MAX, |tape, met: &mut Coverage| run::run(tape, met));
}

/// Regression from a rare random run: the rest of a batch may overdraw the credit of the owner that received its
/// beginning, but not that of the next owner.
#[test]
fn new_owner_needs_credit_for_the_rest_of_a_batch() {
    let cells: [&[u8]; 15] = [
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
    assert_eq!(run_cells(&cells), Ok(()));
}

/// Regression from a rare random run: delayed messages were acked while their nacks were being committed, and other
/// messages took their entries in the attempt table before the acks were committed.
#[test]
fn attempts_count_until_the_acks_of_their_messages_are_committed() {
    let cells: [&[u8]; 22] = [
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
    assert_eq!(run_cells(&cells), Ok(()));
}

/// Regression from a rare random run: a consumer that reconnected twice after a leader change had its messages
/// revoked the second time, but the dispatcher kept waiting for it.
#[test]
fn claims_survive_a_second_reconnect() {
    let cells: [&[u8]; 27] = [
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
    assert_eq!(run_cells(&cells), Ok(()));
}

/// Regression from a rare random run: the next leader's dispatcher read messages with exhausted attempts while it
/// was at the limit on acked ranges.
#[test]
fn exhausted_messages_of_an_earlier_leader_respect_the_range_limit() {
    let cells: [&[u8]; 26] = [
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
    assert_eq!(run_cells(&cells), Ok(()));
}

/// Regression from a rare random run: a message claimed after a leader change was read while the dispatcher was at
/// the limit on acked ranges.
#[test]
fn claimed_messages_respect_the_range_limit() {
    let cells: [&[u8]; 31] = [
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
    assert_eq!(run_cells(&cells), Ok(()));
}

/// Regression from a random run: a cumulative ack was confirmed although a claimed message below it exceeded the
/// limit on acked ranges.
#[test]
fn cumulative_ack_is_refused_beyond_the_range_limit() {
    let cells: [&[u8]; 34] = [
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
    assert_eq!(run_cells(&cells), Ok(()));
}

/// Runs a tape whose cells are written without their trailing zeros.
fn run_cells(cells: &[&[u8]]) -> Result<(), String> {
    let cell = |cells: &&[u8]| std::array::from_fn(|at| cells.get(at).copied().unwrap_or(0));
    let tape: Vec<Cell> = cells.iter().map(cell).collect();
    run::run(&tape, &mut Coverage::default())
}
