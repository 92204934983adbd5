//! Tests of a partition's geo-replication state: scenarios, and a comparison with a simple model.

mod check;
mod coverage;
pub(in crate::partition) mod dice;
mod model;
mod mutants;
mod operation;
mod ship;
mod source;
mod stories;

use meridian_random::until_met;
use proptest::prelude::*;

use self::coverage::Coverage;
use crate::partition::Bounds;
use crate::partition::subscription::SMALL_BOUNDS;

/// Commands in the longest run.
const STEPS_MAX: usize = 130;
/// How often each operation and condition must have occurred for the check to count.
const OCCURRENCES_MIN: u64 = 2_500;
const CASES_MAX: u32 = 200_000;
/// Random bytes for one command.
const CELL: usize = 24;

/// Segments are closed by entries alone here.
const SMALL: Bounds = Bounds { segment_age_ms: 1 << 40, stamps_max: 3, origins_max: 3, ..SMALL_BOUNDS };

fn tapes() -> impl Strategy<Value = Vec<[u8; CELL]>> {
    prop::collection::vec(any::<[u8; CELL]>(), 1..STEPS_MAX)
}

/// GEO-1, GEO-3, GEO-5, LOG-4, LOG-5, LOG-9 in one replica: whatever frames come, in whatever order, between whatever
/// is published, trimmed and changed, each foreign log is here as a true prefix, once, its skips are told, what is
/// shipped is what was published or came, and the machine restored from its rows is the machine.
#[test]
fn other_regions_do_what_the_model_does() {
    until_met(tapes, OCCURRENCES_MIN, CASES_MAX, |tape, met: &mut Coverage| check::run(tape, met));
}
