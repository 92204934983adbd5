//! Planted faults, which show that the checkers can detect a broken gate.
//!
//! A debug build plants the fault that the environment variable `MERIDIAN_PLANTED` names, or the one that
//! [`with_fault`] sets for a thread. In a release build neither has any effect.

use std::cell::Cell;
use std::sync::OnceLock;

/// The environment variable that plants a fault in a whole process. It is read once.
pub const VARIABLE: &str = "MERIDIAN_PLANTED";

/// A fault in the gate, or in the isolation of tenants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Open calls are not checked again.
    StreamsOutliveRevocation,
    /// A call on a missing topic skips the permission check.
    DenialRevealsExistence,
    /// The fair queue ignores tenants. It takes effect on nodes that start while it is planted.
    FifoScheduler,
    /// Each node uses the whole of every rate quota. It takes effect on nodes that start while it is planted.
    LimitPerNode,
}

impl Fault {
    /// The value of [`VARIABLE`] that plants this fault.
    pub fn name(self) -> &'static str {
        match self {
            Fault::StreamsOutliveRevocation => "streams-outlive-revocation",
            Fault::DenialRevealsExistence => "denial-reveals-existence",
            Fault::FifoScheduler => "fifo-scheduler",
            Fault::LimitPerNode => "limit-per-node",
        }
    }
}

thread_local! {
    static PLANTED: Cell<Option<Fault>> = const { Cell::new(None) };
}

/// Runs `work` on this thread with the fault planted, then removes the fault.
pub fn with_fault<T>(fault: Fault, work: impl FnOnce() -> T) -> T {
    struct Restore(Option<Fault>);
    impl Drop for Restore {
        fn drop(&mut self) {
            PLANTED.set(self.0);
        }
    }
    let _restore = Restore(PLANTED.replace(Some(fault)));
    work()
}

/// Whether `fault` is planted. Always false in a release build.
pub fn is_planted(fault: Fault) -> bool {
    static NAMED: OnceLock<String> = OnceLock::new();
    cfg!(debug_assertions)
        && (PLANTED.get() == Some(fault)
            || *NAMED.get_or_init(|| std::env::var(VARIABLE).unwrap_or_default()) == fault.name())
}
