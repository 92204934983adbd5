//! Model tests of the protocol, with random schedules, coverage counts and planted faults.

mod acks;
mod dice;
mod mutants;
mod shipping;
