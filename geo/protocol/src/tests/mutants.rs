//! Checks that the model tests detect every planted fault.

use meridian_random::all_seen;

use super::{acks, shipping};
use crate::{Mutant, with_mutant};

const CASES_MAX: u32 = 2_000;

#[test]
fn every_fault_planted_in_shipping_is_seen() {
    let run = |tape: &Vec<_>| shipping::run(tape, &mut shipping::Counts::default());
    all_seen(
        &Mutant::SHIPPING,
        |fault, search| with_mutant(fault, search),
        &shipping::tapes(),
        CASES_MAX,
        run,
    );
}

#[test]
fn every_fault_planted_in_acks_is_seen() {
    let run = |tape: &Vec<_>| acks::run(tape, &mut acks::Coverage::default());
    all_seen(&Mutant::ACKS, |fault, search| with_mutant(fault, search), &acks::tapes(), CASES_MAX, run);
}
