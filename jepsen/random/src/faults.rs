//! Planted faults, which show that a check can fail.

use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

/// The case that failed, from 1, and why.
pub type Failure = (u32, String);

/// The first of so many tapes on which `run` fails or panics. They are the same in every run.
pub fn first_failure<S: Strategy>(
    tapes: &S,
    cases: u32,
    run: impl Fn(&S::Value) -> Result<(), String>,
) -> Option<Failure> {
    let mut runner = TestRunner::deterministic();
    (1..=cases).find_map(|case| {
        let tape = tapes.new_tree(&mut runner).expect("a tape").current();
        let ran = catch_unwind(AssertUnwindSafe(|| run(&tape)));
        ran.unwrap_or_else(|_| Err("panicked".into())).err().map(|why| (case, why))
    })
}

/// Sees every fault within so many tapes, and none of those without a fault. `with_fault` plants one while it calls what
/// it is given.
///
/// # Panics
/// If a fault is not seen, or one is seen that was not planted.
pub fn all_seen<F: Copy + Debug, S: Strategy>(
    faults: &[F],
    with_fault: impl Fn(F, &dyn Fn() -> Option<Failure>) -> Option<Failure>,
    tapes: &S,
    cases_max: u32,
    run: impl Fn(&S::Value) -> Result<(), String>,
) {
    let mut unseen = Vec::new();
    let mut latest = 0;
    for fault in faults {
        let started = Instant::now();
        match with_fault(*fault, &|| first_failure(tapes, cases_max, &run)) {
            Some((case, why)) => {
                latest = latest.max(case);
                let end: Vec<char> = why.chars().rev().take(90).collect();
                let (took_ms, end) =
                    (started.elapsed().as_secs_f64() * 1e3, end.iter().rev().collect::<String>());
                println!("{fault:?}: case {case}, {took_ms:.1} ms: {end:?}");
            }
            None => unseen.push(fault),
        }
    }
    assert!(unseen.is_empty(), "not seen within {cases_max} cases: {unseen:?}");
    assert_eq!(first_failure(tapes, latest, run), None, "no fault was planted");
}
