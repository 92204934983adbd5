//! The state of one held message, shared by the application and the stream task.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use meridian_proto::v1::{DeliveryEpochs, ErrorReason, Failure};

use crate::Error;

/// A partition's index in order of discovery. It stays the same across streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot(pub(super) u32);

/// The epochs under which a message was delivered. Acks, nacks and extensions carry them back to the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epochs {
    /// The log index at which the leader began to dispatch. Leases end when it changes.
    pub dispatch: u64,
    /// Increases with each new owner of an exclusive or failover partition. It is 0 for the other kinds.
    pub owner: u64,
    /// Increases with each seek.
    pub seek: u64,
}

impl Epochs {
    pub(super) fn from_wire(epochs: Option<DeliveryEpochs>) -> Self {
        let DeliveryEpochs { dispatch, owner, seek } = epochs.unwrap_or_default();
        Self { dispatch, owner, seek }
    }

    pub(super) fn to_wire(self) -> DeliveryEpochs {
        DeliveryEpochs { dispatch: self.dispatch, owner: self.owner, seek: self.seek }
    }
}

/// Why a consumer no longer holds a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Revoked {
    /// The lease expired, which counts as a failed attempt.
    LeaseEnded = 1,
    /// The message is settled.
    Settled = 2,
    /// A seek moved the subscription.
    Sought = 3,
    /// Retention removed the message.
    Trimmed = 4,
    /// The message was released for redelivery, for example because the partition has a new owner.
    NotKept = 5,
}

impl Revoked {
    fn of(number: u8) -> Option<Self> {
        let all = [Self::LeaseEnded, Self::Settled, Self::Sought, Self::Trimmed, Self::NotKept];
        all.into_iter().find(|why| *why as u8 == number)
    }

    /// The error that a node would return for an ack of this message.
    pub(super) fn refusal(self) -> Error {
        let (reason, why) = match self {
            Self::LeaseEnded => (ErrorReason::LeaseEnded, "the lease on the message has expired"),
            Self::Settled => (ErrorReason::NotHeld, "the message is already settled"),
            Self::Sought => (ErrorReason::StaleDelivery, "the message was revoked by a seek"),
            Self::Trimmed => (ErrorReason::NotHeld, "the message was removed by retention"),
            Self::NotKept => (ErrorReason::NotHeld, "this consumer no longer holds the message"),
        };
        Failure::new(reason, why).into()
    }

    /// The revocation that a rejection implies, if any.
    pub(super) fn implied_by(reason: ErrorReason) -> Option<Self> {
        match reason {
            ErrorReason::LeaseEnded => Some(Self::LeaseEnded),
            ErrorReason::StaleDelivery => Some(Self::Sought),
            ErrorReason::NotHeld => Some(Self::NotKept),
            _ => None,
        }
    }
}

/// One held message.
#[derive(Debug)]
pub(super) struct Hold {
    pub(super) slot: Slot,
    pub(super) offset: u64,
    /// 0 if the message was not delayed.
    pub(super) deliver_at_ms: u64,
    pub(super) epochs: Epochs,
    /// Whether the application has received it.
    given: AtomicBool,
    /// 0 while it is held, and the [`Revoked`] discriminant afterwards.
    lost: AtomicU8,
}

impl Hold {
    pub(super) fn new(slot: Slot, offset: u64, deliver_at_ms: u64, epochs: Epochs) -> Self {
        let (given, lost) = (AtomicBool::new(false), AtomicU8::new(0));
        Self { slot, offset, deliver_at_ms, epochs, given, lost }
    }

    pub(super) fn position(&self) -> (Slot, u64) {
        (self.slot, self.offset)
    }

    /// Marks the message as received by the application. Returns `false` if it has been revoked.
    pub(super) fn give(&self) -> bool {
        self.given.store(true, Ordering::Release);
        self.revoked().is_none()
    }

    pub(super) fn is_given(&self) -> bool {
        self.given.load(Ordering::Acquire)
    }

    /// Revokes the message. The first reason is kept.
    pub(super) fn revoke(&self, why: Revoked) {
        let _ = self.lost.compare_exchange(0, why as u8, Ordering::AcqRel, Ordering::Acquire);
    }

    pub(super) fn revoked(&self) -> Option<Revoked> {
        Revoked::of(self.lost.load(Ordering::Acquire))
    }
}
