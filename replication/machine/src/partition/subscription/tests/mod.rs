//! Tests of subscriptions: scenarios, and a comparison with a simple model.

mod check;
mod coverage;
mod delayed_rows;
mod model;
mod mutants;
mod operation;
mod recovering;
mod relocating;
mod stories;

use meridian_random::until_met;
use proptest::prelude::*;

use self::coverage::Coverage;
use super::SMALL_BOUNDS;
use crate::partition::Bounds;

/// Commands in the longest run.
const STEPS_MAX: usize = 155;
/// How often each operation and precondition must have occurred for the check to count.
const OCCURRENCES_MIN: u64 = 2_500;
const CASES_MAX: u32 = 200_000;
/// Random bytes for one command.
const CELL: usize = 40;

/// Segments are closed by entries alone here.
const SMALL: Bounds = Bounds { segment_age_ms: 1 << 40, ..SMALL_BOUNDS };

/// Every run has one of these: many subscriptions, one that is always at a bound, one that comes far.
const ROOMS: [Bounds; 3] = [
    SMALL,
    Bounds {
        subscriptions_max: 1,
        dropped_max: 1,
        settled_ranges_max: 1,
        settled_delayed_max: 1,
        attempts_max: 1,
        dead_letters_max: 2,
        destinations_max: 1,
        ..SMALL
    },
    Bounds {
        subscriptions_max: 1,
        dropped_max: 1,
        settled_ranges_max: 9,
        settled_delayed_max: 9,
        attempts_max: 9,
        dead_letters_max: 9,
        ..SMALL
    },
];

fn tapes() -> impl Strategy<Value = Vec<[u8; CELL]>> {
    prop::collection::vec(any::<[u8; CELL]>(), 1..STEPS_MAX)
}

/// SUB-1, SUB-2, SUB-3, SUB-6 as far as one replica decides them: whatever is proposed, what is settled, tried, owned,
/// on its way and trimmed is what the model says, and the machine restored from its rows is the machine.
#[test]
fn subscriptions_do_what_the_model_does() {
    until_met(tapes, OCCURRENCES_MIN, CASES_MAX, |tape, met: &mut Coverage| check::run(tape, met));
}
