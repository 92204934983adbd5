//! Tests of the partition state machine: scenarios, and a comparison with a simple model.

mod check;
mod coverage;
mod model;
mod mutants;
mod operation;
mod stories;

use meridian_random::until_met;
use proptest::prelude::*;

use self::coverage::Coverage;
use super::Bounds;

/// Commands in the longest run.
const STEPS_MAX: usize = 150;
/// How often each precondition must have occurred for the check to count.
const OCCURRENCES_MIN: u64 = 2_500;
const CASES_MAX: u32 = 200_000;

/// Of no consequence here: nothing of these tests has a subscription.
const BOUNDS: Bounds = super::subscription::SMALL_BOUNDS;

/// Bounds so small that random runs meet every one of them.
const SMALL: Bounds = Bounds {
    producers_max: 5,
    window_batches: 4,
    horizon_ms: 45,
    segment_age_ms: 60,
    forgotten_per_trim_max: 1,
    ..BOUNDS
};

fn tapes() -> impl Strategy<Value = Vec<[u8; 12]>> {
    prop::collection::vec(any::<[u8; 12]>(), 1..STEPS_MAX)
}

/// LOG-3, LOG-4, LOG-5, LOG-6, LOG-9 in one replica: whatever is proposed, outcomes, offsets, chain, segments
/// and log start are those of the model, and the machine restored from its rows is the machine.
#[test]
fn the_machine_does_what_the_model_does() {
    until_met(tapes, OCCURRENCES_MIN, CASES_MAX, |tape, met: &mut Coverage| check::run(tape, met));
}
