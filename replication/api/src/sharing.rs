//! The trait for subscriptions shared between regions: their acks in all regions, and their active region.

use async_trait::async_trait;
use meridian_geo_protocol::{AckState, AckUpdate, Joined};
use meridian_model::{GroupId, SubscriptionId};

use crate::CursorError;

/// The state of subscriptions that are shared between regions.
///
/// - `Ok` from a call that changes state means committed by a quorum and applied.
/// - Updates from other regions may arrive late, twice or out of order without harm.
/// - When another region begins an epoch, consumers here can no longer settle messages, and local settlements that
///   were not sent to it count as unsettled.
#[async_trait]
pub trait SharedCursors: Send + Sync + 'static {
    /// The applied state on this replica, which may lag. Fails if the subscription is missing or not shared.
    fn shared(&self, group: GroupId, subscription: SubscriptionId) -> Result<AckState, CursorError>;

    /// Merges an update from another region.
    async fn join(
        &self,
        group: GroupId,
        subscription: SubscriptionId,
        told: AckUpdate,
    ) -> Result<Joined, CursorError>;

    /// Makes this region the active one, under an epoch whose counter is above `above`. Returns the counter.
    async fn take_over(
        &self,
        group: GroupId,
        subscription: SubscriptionId,
        above: u64,
    ) -> Result<u64, CursorError>;
}
