//! Simulates an origin, a hop and a destination, with faults between them.

mod coverage;
mod image;
mod operation;
mod oracle;
mod receiver;
mod world;

use meridian_random::until_met;
use proptest::prelude::*;

pub(super) use self::coverage::Coverage as Counts;
use self::world::World;

/// Random bytes for one step.
pub(super) const TAPE: usize = 14;
/// Steps in the longest schedule.
const STEPS_MAX: usize = 220;
/// How often each operation and precondition must have occurred for the check to count.
const OCCURRENCES_MIN: u64 = 10_000;
const CASES_MAX: u32 = 200_000;

pub(super) fn tapes() -> impl Strategy<Value = Vec<[u8; TAPE]>> {
    prop::collection::vec(any::<[u8; TAPE]>(), 20..STEPS_MAX)
}

/// One schedule: faults first, then everything heals and must arrive.
pub(super) fn run(tape: &[[u8; TAPE]], counts: &mut Counts) -> Result<(), String> {
    let mut world = World::new();
    for bytes in tape {
        operation::step(&mut world, bytes, counts)?;
        world.check()?;
    }
    world.heal(counts)?;
    world.check_complete(counts)
}

/// GEO-1, GEO-2, GEO-3, GEO-5: whatever is dropped, repeated, reordered, cut, lost by a crash, narrowed, trimmed,
/// rerouted, restored or rolled back, a destination has a true prefix, says what it skipped, and ends complete.
#[test]
fn every_schedule_ships_exactly_once() {
    until_met(tapes, OCCURRENCES_MIN, CASES_MAX, |tape, met: &mut Counts| run(tape, met));
}
