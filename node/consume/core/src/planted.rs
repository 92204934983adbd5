//! Planted faults, which prove that the tests detect a broken dispatcher.
//!
//! Release builds contain none of this: there `planted!` is the constant `false`.

#[cfg(any(test, debug_assertions))]
mod switch {
    use std::cell::Cell;

    /// A fault that can be planted in the dispatcher.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Mutant {
        /// Some acks are confirmed but never settled.
        AckForgotten,
        /// An ack is confirmed before it is committed.
        ConfirmsEarly,
        /// An unknown commit outcome is treated as success.
        UnknownIsCommitted,
        /// Settled messages are read and delivered again.
        RedeliversSettled,
        /// Acks are accepted without checking the owner epoch.
        AcksUnfenced,
        /// An owner gets messages while its ownership is being committed.
        DeliversBeforeOwned,
        /// A new owner's deliveries carry the epoch of the one before.
        OwnerEpochKept,
        /// Deliveries carry a stale dispatch epoch.
        DeliversOldEpoch,
        /// A message is redelivered while its lease is still running.
        DeliversTwice,
        /// A consumer can ack a message that another consumer holds.
        AcksForeign,
        /// The limit on unacked messages per consumer is ignored.
        UnackedUnbounded,
        /// Credit is never used up.
        CreditNotSpent,
        /// The limit on individually acked ranges is ignored.
        AckRangesUnbounded,
        /// A new message of a key goes to another consumer before the earlier ones are settled.
        KeyMovesEarly,
        /// Some messages that are parked behind their key are lost.
        ParkedLost,
        /// Delayed messages are delivered a moment early.
        DelayedEarly,
        /// Messages are delivered a moment after they expire.
        ExpiresLate,
        /// A message is dead-lettered one attempt early.
        DeadEarly,
        /// A failed attempt is not committed.
        AttemptNotCounted,
        /// A message is delivered again before its backoff is over.
        BackoffIgnored,
        /// A new dispatcher ignores committed backoffs.
        BackoffForgotten,
        /// A new dispatcher skips the grace period for consumers of its predecessor.
        NoGrace,
        /// A drain completes while the consumer still holds messages.
        DrainsEarly,
        /// Delayed messages are passed in offset order without committing that.
        PassNotCommitted,
        /// The delayed floor moves past messages that the same settlement does not settle.
        FloorTooHigh,
        /// After an unknown outcome a nack is proposed again even if it was committed.
        NackCountedTwice,
        /// The parts of a split settlement are not committed in ascending order.
        SettlesOutOfOrder,
        /// Delayed messages are acked as if they were ordinary ones.
        AcksDelayedAsOrdinary,
    }

    impl Mutant {
        /// Every fault.
        pub const ALL: [Mutant; 28] = [
            Mutant::AckForgotten,
            Mutant::ConfirmsEarly,
            Mutant::UnknownIsCommitted,
            Mutant::RedeliversSettled,
            Mutant::AcksUnfenced,
            Mutant::DeliversBeforeOwned,
            Mutant::OwnerEpochKept,
            Mutant::DeliversOldEpoch,
            Mutant::DeliversTwice,
            Mutant::AcksForeign,
            Mutant::UnackedUnbounded,
            Mutant::CreditNotSpent,
            Mutant::AckRangesUnbounded,
            Mutant::KeyMovesEarly,
            Mutant::ParkedLost,
            Mutant::DelayedEarly,
            Mutant::ExpiresLate,
            Mutant::DeadEarly,
            Mutant::AttemptNotCounted,
            Mutant::BackoffIgnored,
            Mutant::BackoffForgotten,
            Mutant::NoGrace,
            Mutant::DrainsEarly,
            Mutant::PassNotCommitted,
            Mutant::FloorTooHigh,
            Mutant::NackCountedTwice,
            Mutant::SettlesOutOfOrder,
            Mutant::AcksDelayedAsOrdinary,
        ];
    }

    thread_local! {
        static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Runs `work` on this thread with the fault planted, and removes the fault afterwards.
    pub fn with_mutant<T>(mutant: Mutant, work: impl FnOnce() -> T) -> T {
        struct Reset;
        impl Drop for Reset {
            fn drop(&mut self) {
                PLANTED.set(None);
            }
        }
        PLANTED.set(Some(mutant));
        let _reset = Reset;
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
