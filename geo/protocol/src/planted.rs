//! Planted faults, which show that the tests can detect protocol bugs.
//!
//! None of this is compiled into a release build, where `planted!` is the constant `false`.

#[cfg(any(test, debug_assertions))]
mod switch {
    use std::cell::Cell;

    /// A fault in the protocol.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Mutant {
        /// Any frame above the watermark is accepted, even after a gap: Apache Pulsar #26113.
        MaximumMeansDuplicate,
        /// Heads are not compared.
        HeadNotCompared,
        /// A link continues after a divergence.
        HaltForgotten,
        /// Frames of any upstream and epoch are accepted.
        RouteNotCompared,
        /// The receiver does not check residency.
        ResidencyUnchecked,
        /// Skips are passed over, but not recorded.
        SkipsNotRecorded,
        /// The sender sends batches that it should skip.
        ShipsNarrowed,
        /// A refusal does not move the shipper back.
        RefusalIgnored,
        /// Replies to an earlier session are accepted.
        OldSessionAccepted,
        /// Skips with different reasons are merged.
        MergesReasons,
        /// A shipper that no longer has the head still marks its skip as verified.
        SkipAlwaysVerified,
        /// The window limit is ignored.
        WindowUnbounded,
        /// A route epoch starts before the watermark reaches the barrier.
        BarrierIgnored,
        /// A closed log still accepts frames.
        ClosedIsOpen,
        /// Acks: a lower epoch is joined.
        JoinsLowerEpoch,
        /// Acks: a higher epoch is joined to the lower one's acks.
        KeepsLowerSet,
        /// Acks: a delta of a higher epoch is adopted as the full state.
        AdoptsPart,
        /// Acks: epochs are compared by counter alone.
        CounterOnly,
        /// Acks: a cumulative ack covers skipped offsets.
        CumulativeCoversSkips,
        /// Acks: a region that is not active acks.
        PassiveAcks,
        /// Acks: the digest covers only a prefix of the state.
        DigestOfEnds,
    }

    impl Mutant {
        /// Faults in shipping.
        pub const SHIPPING: [Mutant; 14] = [
            Mutant::MaximumMeansDuplicate,
            Mutant::HeadNotCompared,
            Mutant::HaltForgotten,
            Mutant::RouteNotCompared,
            Mutant::ResidencyUnchecked,
            Mutant::SkipsNotRecorded,
            Mutant::ShipsNarrowed,
            Mutant::RefusalIgnored,
            Mutant::OldSessionAccepted,
            Mutant::MergesReasons,
            Mutant::SkipAlwaysVerified,
            Mutant::WindowUnbounded,
            Mutant::BarrierIgnored,
            Mutant::ClosedIsOpen,
        ];

        /// Faults in acks.
        pub const ACKS: [Mutant; 7] = [
            Mutant::JoinsLowerEpoch,
            Mutant::KeepsLowerSet,
            Mutant::AdoptsPart,
            Mutant::CounterOnly,
            Mutant::CumulativeCoversSkips,
            Mutant::PassiveAcks,
            Mutant::DigestOfEnds,
        ];
    }

    thread_local! {
        static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Runs `work` on this thread with the fault planted, then removes the fault.
    pub fn with_mutant<T>(mutant: Mutant, work: impl FnOnce() -> T) -> T {
        struct TakeOut;
        impl Drop for TakeOut {
            fn drop(&mut self) {
                PLANTED.set(None);
            }
        }
        PLANTED.set(Some(mutant));
        let _take_out = TakeOut;
        work()
    }

    pub(crate) fn is_planted(mutant: Mutant) -> bool {
        PLANTED.get() == Some(mutant)
    }
}

#[cfg(any(test, debug_assertions))]
pub(crate) use switch::is_planted;
#[cfg(any(test, debug_assertions))]
pub use switch::{Mutant, with_mutant};

#[cfg(any(test, debug_assertions))]
macro_rules! planted {
    ($fault:ident) => {
        $crate::planted::is_planted($crate::planted::Mutant::$fault)
    };
}

#[cfg(not(any(test, debug_assertions)))]
macro_rules! planted {
    ($fault:ident) => {
        false
    };
}
