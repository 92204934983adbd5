//! Whole regions in one thread, every seed repeatable.

mod asked;
mod determinism;
mod linked_regions;
mod operators;
mod planted;
mod seeds;
mod tenants;
