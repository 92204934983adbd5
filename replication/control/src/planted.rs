//! Mutants: faults planted on purpose, to show that the tests detect them.
//!
//! A release build compiles none of this: `planted!` is the constant `false`.

#[cfg(any(test, debug_assertions))]
mod switch {
    use std::cell::Cell;

    /// A fault in the control machine.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Mutant {
        /// A group id is given twice.
        ReusesGroup,
        /// A deleted topic's epochs are given again.
        ForgetsFloor,
        /// An opening gives the last epoch again.
        EpochStays,
        /// The oldest request is forgotten one too early.
        ForgetsRequestEarly,
        /// A repeated request is carried out again.
        RepeatActsAgain,
        /// A tenant is answered with another one's request.
        RequestsCrossTenants,
        /// Control: "Not formed" is remembered as the answer.
        RemembersNotFormed,
        /// The expected version is not compared.
        VersionIgnored,
        /// A namespace with topics is deleted.
        DropsNamespaceInUse,
        /// A node with a new disk keeps its control replica id.
        WipedKeepsReplica,
        /// The replicas on a lost disk keep their ids.
        WipedKeepsReplicas,
        /// A replica that is rebuilt on a new disk counts as a founder.
        ReplacedFounds,
        /// A topic that is not being deleted is removed.
        FinishesLive,
        /// A changed topic is not written.
        LosesTopicRow,
        /// A stamp of the control group may go back.
        ControlStampGoesBack,
        /// A trim of the log that came late trims again.
        TrimsLogTwice,
        /// A trim of the log leaves no segment for lagging replicas.
        TrimsWholeLog,
        /// A decommissioned incarnation may rejoin.
        GoneLifeReturns,
        /// A refused node loses its `Gone` state.
        RefusedNodeBegins,
        /// More nodes leave than the replication factor allows.
        LeavesTooFew,
        /// The last node that serves is drained.
        DrainsTheLast,
        /// A partition's last serving node is drained.
        DrainsLastReplica,
        /// A node is removed while it has a leaving replica.
        ForgetsReplicaOnItsWay,
        /// New replicas go to draining nodes although enough others serve.
        PlacesOnDrained,
        /// More replicas of a partition move at once than the limit allows.
        MovesTooMany,
        /// A replica moves to a node that has a leaving replica of the partition.
        MovesBack,
        /// The row of a leaving replica is not written.
        LosesMoveRow,
        /// A moved replica counts as a founder.
        MovedFounds,
        /// A move is finished for a replica that is not leaving.
        FinishesOtherMove,
        /// The moves of a deleted topic stay on the disk.
        KeepsMoveOfDeleted,
        /// An id of a subscription is given again.
        SubscriptionIdByCount,
        /// The kind of a subscription changes.
        KindChanges,
        /// A changed subscription is not written.
        LosesSubscriptionRow,
        /// The subscriptions of a deleted topic stay.
        KeepsSubscriptionOfDeleted,
        /// The expected version of a subscription is not compared.
        SubscriptionVersionIgnored,
        /// Dead letters go to another tenant's topic.
        LettersCrossTenants,
        /// A subscription may have zero attempts.
        NoAttempts,
        /// A retry topic that hands nothing on.
        RetriesNowhere,
        /// A topic has one subscription more than it may.
        OneSubscriptionTooMany,
        /// The row of a deleted topic's delivery stays.
        KeepsDeliveryOfDeleted,
        /// A topic may have a TTL of zero.
        TtlOfNothing,
        /// The cluster's region gets another name.
        RegionRenamed,
        /// A link is not written.
        LosesLinkRow,
        /// The expected version of a link is not compared.
        LinkVersionIgnored,
        /// There is one link more than there may be.
        OneLinkTooMany,
        /// A link leads to the own region.
        LinksToItself,
        /// A link's start position can be changed.
        ShipsFromElsewhere,
        /// A link is removed that a namespace needs.
        CutsNamespaceOff,
        /// The expected version of a namespace's regions is not compared.
        RegionsVersionIgnored,
        /// The row of a deleted namespace's regions stays.
        KeepsRegionsOfDeleted,
        /// A namespace replicates to where its messages may not be.
        ReplicatesForbidden,
        /// A namespace replicates to a region without a route.
        RegionOutOfReach,
        /// A namespace leaves out a region on the way.
        SetOmitsHop,
        /// A route table may reuse an epoch.
        RouteEpochStays,
        /// A route table may cut off a namespace.
        RoutesStrand,
        /// A namespace's delivery settings override a topic's own.
        NamespaceOverrules,
        /// A namespace's policy is changed whatever version was expected.
        PolicyVersionIgnored,
        /// The policy of a deleted namespace stays.
        KeepsPolicyOfDeleted,
        /// Homes: an old version replaces a newer one.
        HomeBelievesOld,
        /// Homes: metadata is accepted from any linked region.
        HomeBelievesAnyone,
        /// Homes: a home accepts changes after it has handed over.
        HomeChangesAfterHandover,
        /// Homes: a change keeps the version.
        HomeVersionStays,
        /// Homes: a region forwards metadata that it applied only in part.
        HomeTellsHalf,
        /// Homes: a relay passes its own topics on as the home's.
        HomeTellsStrays,
        /// Homes: what the new home never knew is deleted.
        HomeDeletesUnknown,
        /// Homes: a topic that was deleted and created again is taken for the old one.
        HomeForgetsBirth,
        /// Homes: an offer from before a deletion is taken.
        HomeTakesOldOffers,
        /// Homes: a home lets messages go where they were forbidden here.
        HomeWidensResidency,
        /// Another region recreates a deleted replicated subscription.
        EndedComesBack,
    }

    impl Mutant {
        /// Every fault in the control machine.
        pub const CONTROL: [Mutant; 58] = [
            Mutant::ReusesGroup,
            Mutant::ForgetsFloor,
            Mutant::EpochStays,
            Mutant::ForgetsRequestEarly,
            Mutant::RepeatActsAgain,
            Mutant::RequestsCrossTenants,
            Mutant::RemembersNotFormed,
            Mutant::VersionIgnored,
            Mutant::DropsNamespaceInUse,
            Mutant::WipedKeepsReplica,
            Mutant::WipedKeepsReplicas,
            Mutant::ReplacedFounds,
            Mutant::FinishesLive,
            Mutant::LosesTopicRow,
            Mutant::ControlStampGoesBack,
            Mutant::TrimsLogTwice,
            Mutant::TrimsWholeLog,
            Mutant::GoneLifeReturns,
            Mutant::RefusedNodeBegins,
            Mutant::LeavesTooFew,
            Mutant::DrainsTheLast,
            Mutant::DrainsLastReplica,
            Mutant::ForgetsReplicaOnItsWay,
            Mutant::PlacesOnDrained,
            Mutant::MovesTooMany,
            Mutant::MovesBack,
            Mutant::LosesMoveRow,
            Mutant::MovedFounds,
            Mutant::FinishesOtherMove,
            Mutant::KeepsMoveOfDeleted,
            Mutant::SubscriptionIdByCount,
            Mutant::KindChanges,
            Mutant::LosesSubscriptionRow,
            Mutant::KeepsSubscriptionOfDeleted,
            Mutant::SubscriptionVersionIgnored,
            Mutant::LettersCrossTenants,
            Mutant::NoAttempts,
            Mutant::RetriesNowhere,
            Mutant::OneSubscriptionTooMany,
            Mutant::KeepsDeliveryOfDeleted,
            Mutant::TtlOfNothing,
            Mutant::RegionRenamed,
            Mutant::LosesLinkRow,
            Mutant::LinkVersionIgnored,
            Mutant::OneLinkTooMany,
            Mutant::LinksToItself,
            Mutant::ShipsFromElsewhere,
            Mutant::CutsNamespaceOff,
            Mutant::RegionsVersionIgnored,
            Mutant::KeepsRegionsOfDeleted,
            Mutant::ReplicatesForbidden,
            Mutant::RegionOutOfReach,
            Mutant::SetOmitsHop,
            Mutant::RouteEpochStays,
            Mutant::RoutesStrand,
            Mutant::NamespaceOverrules,
            Mutant::PolicyVersionIgnored,
            Mutant::KeepsPolicyOfDeleted,
        ];

        /// Every fault in the replication of tenant metadata.
        pub const HOMES: [Mutant; 10] = [
            Mutant::HomeBelievesOld,
            Mutant::HomeBelievesAnyone,
            Mutant::HomeChangesAfterHandover,
            Mutant::HomeVersionStays,
            Mutant::HomeTellsHalf,
            Mutant::HomeTellsStrays,
            Mutant::HomeDeletesUnknown,
            Mutant::HomeForgetsBirth,
            Mutant::HomeTakesOldOffers,
            Mutant::HomeWidensResidency,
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
