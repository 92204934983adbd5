//! Replicated subscriptions in three regions, checked against simple sets of messages (GEO-4).

mod region;
mod stories;
mod world;

use meridian_random::{all_seen, until_met};
use proptest::prelude::*;

use self::world::{Coverage, World};
use crate::{Mutant, with_mutant};

const STEPS_MAX: usize = 160;
const CASES_MAX: u32 = 200_000;
/// How often each operation and condition must have occurred for the check to count.
const OCCURRENCES_MIN: u64 = 300;
/// Random bytes for one step.
const CELL: usize = 12;

fn tapes() -> impl Strategy<Value = Vec<[u8; CELL]>> {
    prop::collection::vec(any::<[u8; CELL]>(), 1..STEPS_MAX)
}

fn run(tape: &[[u8; CELL]], met: &mut Coverage) -> Result<(), String> {
    let mut world = World::new();
    for cell in tape {
        world.step(cell, met)?;
        world.check()?;
    }
    world.settle_down(met)
}

/// GEO-4: whatever is published, shipped, acked, told, lost, taken over and moved, in whatever order: no region knows a
/// message as acked that no consumer acked in that epoch, the active one delivers everything else and nothing acked,
/// and once all is told all regions know the same.
#[test]
fn what_is_acked_in_one_region_is_acked_in_all_and_nothing_else_is() {
    until_met(tapes, OCCURRENCES_MIN, CASES_MAX, |tape, met: &mut Coverage| run(tape, met));
}

#[test]
fn every_planted_fault_of_sharing_is_seen() {
    let run = |tape: &Vec<_>| run(tape, &mut Coverage::default());
    all_seen(&Mutant::SHARING, |fault, search| with_mutant(fault, search), &tapes(), 400, run);
}
