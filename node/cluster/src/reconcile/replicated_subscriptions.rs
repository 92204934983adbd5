//! Applies other regions' acks of replicated subscriptions to the partitions led here, so that retention proceeds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_model::{GroupId, Offset, SubscriptionId};
use meridian_raft::Group;
use meridian_replica::AsPartition;

use super::Reconciler;

const POLL_EVERY: Duration = Duration::from_secs(1);
const PROPOSE_MAX: Duration = Duration::from_secs(5);
/// Batches examined per pass over all subscriptions. Each subscription gets at least `BATCHES_MIN`.
const BATCHES_MAX: usize = 65_536;
const BATCHES_MIN: usize = 256;

/// The offset at which the next pass resumes, by partition and subscription.
type ResumeOffsets = BTreeMap<(GroupId, SubscriptionId), Offset>;

pub(super) async fn run(reconciler: Reconciler) {
    let mut resume = ResumeOffsets::new();
    loop {
        tokio::time::sleep(POLL_EVERY).await;
        let led = reconciler.registry.all().into_iter().filter(|group| group.is_leader());
        let of_group =
            |group: Arc<Group>| passive(&group).into_iter().map(move |id| (Arc::clone(&group), id));
        let passive: Vec<_> = led.flat_map(of_group).collect();
        let batches_max = (BATCHES_MAX / passive.len().max(1)).max(BATCHES_MIN);
        let mut next = ResumeOffsets::new();
        for (group, id) in passive {
            let key = (group.id(), id);
            if let Some(from) = follow(&group, id, resume.get(&key).copied(), batches_max).await {
                next.insert(key, from);
            }
        }
        resume = next;
    }
}

/// The replicated subscriptions that are not active in this region.
fn passive(group: &Group) -> Vec<SubscriptionId> {
    let found = group.view().partition(|machine| {
        let shared = machine.shared_subscriptions();
        shared.filter(|(_, state)| !state.is_active()).map(|(id, _)| id).collect()
    });
    found.unwrap_or_default()
}

/// Settles the remotely acked messages, and returns the offset at which to resume.
async fn follow(
    group: &Group,
    id: SubscriptionId,
    from: Option<Offset>,
    batches_max: usize,
) -> Option<Offset> {
    let failed = |error: &dyn std::fmt::Display| {
        tracing::debug!(group = %group.id(), subscription = %id, %error, "cannot apply another region's acks");
    };
    let followed = match group.partition().follow_remote_acks(id, from, batches_max).await {
        Ok(followed) => followed?,
        Err(error) => {
            failed(&error);
            return None;
        }
    };
    if let Some(settle) = followed.settle
        && let Err(error) = group.partition().propose_subscription(settle, PROPOSE_MAX).await
    {
        failed(&error);
        return from;
    }
    followed.next
}
