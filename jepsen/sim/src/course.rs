//! The stage of a run, shared by all its hosts, and the problems found so far.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use turmoil::Sim;

use crate::trace;

/// No run is longer than this, in virtual time; one that is has hung.
pub(crate) const LONGEST: Duration = Duration::from_secs(300);

/// Where a run stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Stage {
    /// The nodes become a cluster.
    Forming,
    /// Clients work under faults.
    Working,
    /// Everything is healed, and clients still work.
    Healed,
    /// Clients finish what they have begun.
    Stopping,
    /// The run is over.
    Done,
}

impl Stage {
    const ALL: [Stage; 5] = [Self::Forming, Self::Working, Self::Healed, Self::Stopping, Self::Done];
}

/// The course of a run.
#[derive(Default)]
pub(crate) struct Course {
    stage: AtomicU8,
    hosts_done: AtomicU64,
    problems: Mutex<Vec<String>>,
}

impl Course {
    /// Where the run stands.
    pub(crate) fn stage(&self) -> Stage {
        Stage::ALL[usize::from(self.stage.load(Ordering::Relaxed))]
    }

    /// Takes the run on to a later stage.
    pub(crate) fn enter(&self, stage: Stage) {
        self.stage.fetch_max(stage as u8, Ordering::Relaxed);
    }

    /// Waits until the run has come to a stage.
    pub(crate) async fn reached(&self, stage: Stage) {
        while self.stage() < stage {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// The clients of a host have finished.
    pub(crate) fn client_host_done(&self) {
        self.hosts_done.fetch_add(1, Ordering::Relaxed);
    }

    /// Hosts whose clients have finished.
    pub(crate) fn client_hosts_done(&self) -> u64 {
        self.hosts_done.load(Ordering::Relaxed)
    }

    /// Notes what should not have happened although no promise of the log is broken by it.
    pub(crate) fn problem(&self, what: impl Into<String>) {
        self.problems.lock().push(what.into());
    }

    /// What was noted.
    pub(crate) fn problems(&self) -> Vec<String> {
        self.problems.lock().clone()
    }
}

/// Steps until the run is over. Before each step `act` is told its number, and while clients work under faults also for
/// how many milliseconds they do.
pub(crate) fn drive(
    sim: &mut Sim<'_>,
    course: &Course,
    work_ms: u64,
    mut act: impl FnMut(&mut Sim<'_>, u64, Option<u64>),
) {
    let mut work_began = None;
    for step in 0_u64.. {
        let now = sim.elapsed();
        trace::begin_step(now.as_nanos() as u64);
        let stage = course.stage();
        if stage == Stage::Done {
            return;
        }
        let at_ms =
            (stage == Stage::Working).then(|| (now - *work_began.get_or_insert(now)).as_millis() as u64);
        act(sim, step, at_ms);
        if at_ms.is_some_and(|at_ms| at_ms >= work_ms) {
            course.enter(Stage::Healed);
        }
        if let Err(error) = sim.step() {
            return course.problem(format!("at {:.3} s: {error}", now.as_secs_f64()));
        }
        if now > LONGEST {
            return course.problem(format!("still {stage:?} after {} s", LONGEST.as_secs()));
        }
    }
}
