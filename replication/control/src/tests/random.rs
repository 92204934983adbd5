//! Random operations match the model in every reply and state, and every mutant is detected (CTL-1).

use meridian_random::{all_seen, until_met};
use proptest::prelude::*;

use super::check;
use super::coverage::Coverage;
use crate::{Mutant, with_mutant};

/// Commands in the longest run.
const STEPS_MAX: usize = 400;
const CASES_MAX: u32 = 200_000;
/// How often each operation and each condition must have occurred for the check to count. There are almost three
/// hundred, and the rarest decides how long it takes.
const OCCURRENCES_MIN: u64 = 2_500;

/// One number for each command: its bytes are the dice.
fn tapes() -> impl Strategy<Value = Vec<u128>> {
    prop::collection::vec(any::<u128>(), 1..STEPS_MAX)
}

/// CTL-1 in one replica: whatever is proposed, reply and state are those of the model, and the machine
/// restored from its rows goes on as the machine.
#[test]
fn random_operations_are_judged_as_the_model_judges_them() {
    until_met(tapes, OCCURRENCES_MIN, CASES_MAX, |tape, met: &mut Coverage| check::run(tape, met));
}

#[test]
fn every_fault_planted_in_the_control_machine_is_seen() {
    let run = |tape: &Vec<_>| check::run(tape, &mut Coverage::default());
    all_seen(&Mutant::CONTROL, |fault, search| with_mutant(fault, search), &tapes(), 400, run);
}
