//! Mutants: faults planted on purpose, to show that the tests detect them.
//!
//! A release build compiles none of this: `planted!` is the constant `false`.

#[cfg(any(test, debug_assertions))]
mod switch {
    use std::cell::Cell;

    /// A fault in the partition machine.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Mutant {
        /// A resent batch is stored a second time.
        StoresDuplicate,
        /// A batch that leaves a gap is stored.
        StoresAfterGap,
        /// The oldest batch of the window is forgotten one too early.
        WindowOneShort,
        /// A fence raises the epoch but keeps counting where the old one stopped.
        FenceKeepsSequence,
        /// A fence leaves the old epoch's batches in the window.
        FenceKeepsWindow,
        /// A named producer raises its epoch without a fence.
        AppendRaisesNamedEpoch,
        /// A fenced epoch still writes.
        StoresStaleEpoch,
        /// An expired token is accepted.
        TokenNeverExpires,
        /// A duplicate consumes offsets.
        DuplicateTakesOffsets,
        /// The chain does not cover the offset.
        ChainWithoutOffset,
        /// Age trim removes what is exactly as old as the cutoff.
        TrimsAtCutoff,
        /// Size trim removes one segment too many.
        TrimsBelowKeptBytes,
        /// A sealed partition stores.
        SealStores,
        /// A stamp may go back.
        StampGoesBack,
        /// Forgetting forgets named producers too.
        ForgetsNamed,
        /// An old policy replaces a newer one.
        OldPolicyWins,
        /// Of two batches of one producer in one entry only the first reaches the window's rows.
        LosesSecondRow,
        /// Subscriptions: the floor of the main lane stays where it is.
        FloorStays,
        /// Subscriptions: a settled range is not written now and then.
        LosesSettledRow,
        /// Subscriptions: a seek keeps what was settled behind it.
        SeekKeepsSettled,
        /// Subscriptions: a seek does not raise its epoch.
        SeekEpochStays,
        /// Subscriptions: an ack from before a seek is applied.
        SeekEpochIgnored,
        /// Subscriptions: an ack of an earlier owner is applied.
        OwnerEpochIgnored,
        /// Subscriptions: a new owner does not raise the epoch.
        OwnerEpochStays,
        /// Subscriptions: a cumulative ack takes one message too many.
        CumulativeOneTooFar,
        /// Subscriptions: what was never delivered is settled.
        AcksBeyondEnd,
        /// Subscriptions: a delayed message is settled before its time.
        AcksBeforeDue,
        /// Subscriptions: a message becomes a dead letter before its last attempt.
        DiesEarly,
        /// Subscriptions: a message that is settled becomes a dead letter again.
        BuriesTwice,
        /// Subscriptions: a message that is settled is said to have failed.
        NackRevivesAttempts,
        /// Subscriptions: only the first failed attempt is written.
        LosesSecondAttempt,
        /// Subscriptions: a settlement passes the bounds.
        BoundsIgnored,
        /// Subscriptions: a stored dead letter stays in flight.
        MovesOneTooFew,
        /// Subscriptions: an empty outbox begins to count anew.
        MovedForgetsSequence,
        /// Subscriptions: old rules replace newer ones.
        OldRulesWin,
        /// Subscriptions: a trim takes what a subscription waits for.
        TrimsUnsettled,
        /// Subscriptions: a trim removes dead letters in flight.
        TrimsDeadLetters,
        /// Subscriptions: a scan of delayed messages from before a seek is trusted.
        BelievesOldBound,
        /// Subscriptions: a backlog that was dropped is not recorded.
        DropNotRecorded,
        /// Subscriptions: rows of delayed batches go that are not below the start.
        SweepsLive,
        /// Subscriptions: a message is stored that is due later than the topic allows.
        DelaysForEver,
        /// Subscriptions: a trim waits for one that is not durable.
        FleetingHolds,
        /// Subscriptions: a trim removes the entry of a relocated batch that is still needed.
        TrimsRelocated,
        /// Subscriptions: a batch that was already trimmed is relocated.
        RelocatesWhatIsGone,
        /// Subscriptions: an `Expire` command also acks, without an owner.
        LeaderAcks,
        /// Origins: a sealed partition takes frames.
        SealIngests,
        /// Origins: a skip is recorded nowhere.
        LosesSkipRow,
        /// Origins: the coverage of a frame without batches is not written.
        LosesCoverageRow,
        /// Origins: a restart reopens a log that diverged.
        LosesHalt,
        /// Origins: ingested batches update the local producer state.
        IngestCountsForProducers,
        /// Origins: the index row of what came from elsewhere names the offset here.
        IndexNamesOwnOffset,
        /// Origins: rows of what a trim removed stay.
        TrimKeepsOriginRows,
        /// Origins: a trim forgets an unverified skip.
        TrimForgetsUnverified,
        /// Origins: a stamp is forgotten while batches have it.
        ForgetsStampEarly,
        /// Origins: old regions replace newer ones.
        OldRegionsWin,
        /// Origins: a log that is closed is forgotten, and begins anew.
        CloseForgetsWatermark,
        /// Origins: batches from elsewhere are stamped as if published here.
        ShipsElsewhereAsOwn,
        /// Origins: a batch's own regions do not narrow its stamp.
        StampNotNarrowed,
        /// Sharing: consumers of a region that is not the active one settle messages.
        PassiveSettles,
        /// Sharing: refused acks are sent to other regions.
        TellsRefusedAcks,
        /// Sharing: a range of acks is not written now and then.
        LosesAckedRow,
        /// Sharing: a seek keeps what was acked.
        SeekKeepsAcks,
        /// Sharing: a higher epoch is adopted, and what was settled here before stays so.
        AdoptsWithoutMoving,
        /// Sharing: acks of ingested messages are sent with local offsets.
        TellsOwnOffsets,
    }

    impl Mutant {
        /// Every fault in the partition machine.
        pub const ALL: [Mutant; 17] = [
            Mutant::StoresDuplicate,
            Mutant::StoresAfterGap,
            Mutant::WindowOneShort,
            Mutant::FenceKeepsSequence,
            Mutant::FenceKeepsWindow,
            Mutant::AppendRaisesNamedEpoch,
            Mutant::StoresStaleEpoch,
            Mutant::TokenNeverExpires,
            Mutant::DuplicateTakesOffsets,
            Mutant::ChainWithoutOffset,
            Mutant::TrimsAtCutoff,
            Mutant::TrimsBelowKeptBytes,
            Mutant::SealStores,
            Mutant::StampGoesBack,
            Mutant::ForgetsNamed,
            Mutant::OldPolicyWins,
            Mutant::LosesSecondRow,
        ];

        /// Every fault in a partition's subscriptions.
        pub const SUBSCRIPTION: [Mutant; 28] = [
            Mutant::FloorStays,
            Mutant::LosesSettledRow,
            Mutant::SeekKeepsSettled,
            Mutant::SeekEpochStays,
            Mutant::SeekEpochIgnored,
            Mutant::OwnerEpochIgnored,
            Mutant::OwnerEpochStays,
            Mutant::CumulativeOneTooFar,
            Mutant::AcksBeyondEnd,
            Mutant::AcksBeforeDue,
            Mutant::DiesEarly,
            Mutant::BuriesTwice,
            Mutant::NackRevivesAttempts,
            Mutant::LosesSecondAttempt,
            Mutant::BoundsIgnored,
            Mutant::MovesOneTooFew,
            Mutant::MovedForgetsSequence,
            Mutant::OldRulesWin,
            Mutant::TrimsUnsettled,
            Mutant::TrimsDeadLetters,
            Mutant::BelievesOldBound,
            Mutant::DropNotRecorded,
            Mutant::SweepsLive,
            Mutant::DelaysForEver,
            Mutant::FleetingHolds,
            Mutant::TrimsRelocated,
            Mutant::RelocatesWhatIsGone,
            Mutant::LeaderAcks,
        ];

        /// Every fault in a partition's geo-replication state.
        pub const ORIGINS: [Mutant; 13] = [
            Mutant::SealIngests,
            Mutant::LosesSkipRow,
            Mutant::LosesCoverageRow,
            Mutant::LosesHalt,
            Mutant::IngestCountsForProducers,
            Mutant::IndexNamesOwnOffset,
            Mutant::TrimKeepsOriginRows,
            Mutant::TrimForgetsUnverified,
            Mutant::ForgetsStampEarly,
            Mutant::OldRegionsWin,
            Mutant::CloseForgetsWatermark,
            Mutant::ShipsElsewhereAsOwn,
            Mutant::StampNotNarrowed,
        ];

        /// Every fault in a partition's replicated subscriptions.
        pub const SHARING: [Mutant; 6] = [
            Mutant::PassiveSettles,
            Mutant::TellsRefusedAcks,
            Mutant::LosesAckedRow,
            Mutant::SeekKeepsAcks,
            Mutant::AdoptsWithoutMoving,
            Mutant::TellsOwnOffsets,
        ];
    }

    thread_local! {
        static PLANTED: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    /// Runs `work` on this thread with the fault planted, and takes it out again.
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
