//! A package without code that `cargo xtask check` selects beside the package under test.
//!
//! Cargo unifies the features of dependencies over the selected packages only, so `cargo test -p one` would compile
//! many dependencies again with fewer features. Selecting this package too keeps the features of the whole workspace.
//! It has no library and no tests, so nothing is built for it.

fn main() {}
