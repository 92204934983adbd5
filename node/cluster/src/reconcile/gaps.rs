//! Repairs replicas that lack entries at the start of their log, and advances subscriptions past lost messages.

use std::time::Duration;

use meridian_machine::command::{SettlePart, SubscriptionCommand};
use meridian_machine::partition::SubscriptionView;
use meridian_model::OffsetRange;
use meridian_model::subscription::Settlement;
use meridian_raft::Group;
use meridian_replica::AsPartition;

use super::Reconciler;

const POLL_EVERY: Duration = Duration::from_secs(1);
const PROPOSE_MAX: Duration = Duration::from_secs(5);

pub(super) async fn run(reconciler: Reconciler) {
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        for group in reconciler.registry.all() {
            if let Err(error) = group.repair_gap().await {
                tracing::warn!(group = %group.id(), %error, "cannot repair the gap at the start of the log yet");
            }
            if let Some(lost) = group.view().lost_messages().filter(|_| group.is_leader()) {
                settle(&group, lost.offsets).await;
            }
        }
    }
}

/// Settles lost messages as expired, so that they neither count as backlog nor hold retention back.
async fn settle(group: &Group, lost: OffsetRange) {
    let parts = group.view().partition(|machine| {
        machine.subscriptions().filter_map(|subscription| passed(&subscription, lost)).collect::<Vec<_>>()
    });
    for part in parts.unwrap_or_default() {
        let subscription = part.id;
        let command = SubscriptionCommand::Expire { stamp: group.stamp(), parts: vec![part] };
        match group.partition().propose_subscription(command, PROPOSE_MAX).await {
            Ok(_) => {
                tracing::warn!(group = %group.id(), %subscription, ?lost, "subscription skipped lost messages")
            }
            Err(error) => {
                tracing::debug!(group = %group.id(), %subscription, %error, "cannot settle lost messages yet")
            }
        }
    }
}

/// The settlement for a subscription whose consumers are past the lost messages. Other subscriptions still receive the
/// messages if a peer supplies them in time.
fn passed(subscription: &SubscriptionView<'_>, lost: OffsetRange) -> Option<SettlePart> {
    let settled = subscription.settled();
    if subscription.floor() >= lost.to || settled.iter().all(|range| range.to <= lost.to) {
        return None;
    }
    let expired = settled.absent_in(OffsetRange::new(lost.from.max(subscription.floor()), lost.to));
    (!expired.is_empty()).then(|| SettlePart {
        id: subscription.id(),
        seek_epoch: subscription.seek_epoch(),
        owner_epoch: None,
        settlement: Settlement { expired, ..Settlement::default() },
    })
}
