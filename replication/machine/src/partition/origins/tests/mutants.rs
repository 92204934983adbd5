//! The model check detects every mutant of a partition's geo-replication state.

use meridian_random::all_seen;

use super::coverage::Coverage;
use super::{check, tapes};
use crate::{Mutant, with_mutant};

#[test]
fn every_planted_fault_is_seen() {
    let run = |tape: &Vec<_>| check::run(tape, &mut Coverage::default());
    all_seen(&Mutant::ORIGINS, |fault, search| with_mutant(fault, search), &tapes(), 400, run);
}
