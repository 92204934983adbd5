//! Shows that the model test detects every planted fault.

use meridian_random::all_seen;

use super::coverage::Coverage;
use super::{run, tapes};
use crate::{Mutant, with_mutant};

#[test]
fn model_test_detects_every_planted_fault() {
    let run = |tape: &Vec<_>| run::run(tape, &mut Coverage::default());
    all_seen(&Mutant::ALL, |fault, search| with_mutant(fault, search), &tapes(), 24_000, run);
}
