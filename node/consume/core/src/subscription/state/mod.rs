//! The data structures of a dispatcher's in-memory state.

mod ack_tracker;
mod claims;
mod consumers;
mod credit;
mod delayed;
mod delayed_ack_tracker;
mod lease;
mod pending;
mod position_set;
mod recent_acks;
mod redelivery;
mod window;

pub(super) use ack_tracker::AckTracker;
pub(super) use claims::Claims;
pub(super) use consumers::{Consumers, MemberId};
pub(super) use credit::Credit;
pub(super) use delayed::DelayedReader;
pub(super) use delayed_ack_tracker::DelayedAckTracker;
pub(super) use lease::{Lease, Leases};
pub(super) use pending::{DELAYED_FIRST, InFlight, PendingRequest, PendingSettlement};
pub(super) use position_set::{PositionSet, main, one};
pub(super) use recent_acks::RecentAcks;
pub(super) use redelivery::{Redelivery, WaitingFor};
pub(super) use window::ReadWindow;
