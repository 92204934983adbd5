//! Repeats runs until every condition has been reached.

use std::cell::RefCell;
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use proptest::strategy::Strategy;
use proptest::test_runner::{Config, TestCaseError, TestRunner};

use crate::Counts;

/// Cases after which a thread looks whether it is enough.
const ROUND: u32 = 250;

struct Progress<C> {
    begun: u32,
    counts: C,
    failure: Option<String>,
}

/// Runs random tapes on every core until each thing that can be met was met `least` times, and prints the counts.
///
/// `MERIDIAN_MODEL_LEAST` says how often instead, for a longer run; `MERIDIAN_MODEL_CASES` how many cases at most, whatever
/// they meet.
///
/// # Panics
/// With the shortest tape found on which `run` fails; or if something is still rarer after `cases_max`.
pub fn until_met<S, C>(
    tapes: impl Fn() -> S + Sync,
    least: u64,
    cases_max: u32,
    run: impl Fn(&S::Value, &mut C) -> Result<(), String> + Sync,
) where
    S: Strategy,
    C: Counts,
{
    let asked = |name: &str| std::env::var(name).ok().and_then(|n| n.parse::<u32>().ok());
    let (least, cases) =
        (asked("MERIDIAN_MODEL_LEAST").map_or(least, u64::from), asked("MERIDIAN_MODEL_CASES"));
    let cases_max = cases.unwrap_or(cases_max);
    let progress = Mutex::new(Progress { begun: 0, counts: C::default(), failure: None });
    let lock = || progress.lock().unwrap_or_else(PoisonError::into_inner);
    let next_round = || {
        let mut progress = lock();
        let is_enough = progress.counts.rarer_than(least).is_empty();
        let cases = ROUND.min(cases_max - progress.begun);
        let goes_on = cases > 0 && !is_enough && progress.failure.is_none();
        progress.begun += if goes_on { cases } else { 0 };
        goes_on.then_some(cases)
    };
    let started = Instant::now();
    let work = || {
        while let Some(cases) = next_round() {
            let met = RefCell::new(C::default());
            let config =
                Config { cases, failure_persistence: None, max_shrink_iters: 20_000, ..Config::default() };
            let ran = TestRunner::new(config)
                .run(&tapes(), |tape| run(&tape, &mut met.borrow_mut()).map_err(TestCaseError::fail));
            let mut progress = lock();
            progress.counts.add(&met.borrow());
            progress.failure = progress.failure.take().or(ran.err().map(|failure| failure.to_string()));
        }
    };
    thread::scope(|scope| {
        (0..thread::available_parallelism().map_or(1, usize::from)).for_each(|_| {
            scope.spawn(work);
        });
    });
    let Progress { begun, counts, failure } = progress.into_inner().unwrap_or_else(PoisonError::into_inner);
    if let Some(failure) = failure {
        panic!("{failure}");
    }
    println!("{begun} cases in {:.1} s\n{counts}", started.elapsed().as_secs_f64());
    let rare = counts.rarer_than(least);
    assert!(cases.is_some() || rare.is_empty(), "met less than {least} times: {rare:?}");
}
