//! Transfers leadership away while this node's disk is stalled, because a stalled leader cannot answer requests.

use std::time::Duration;

use super::{Reconciler, leadership};

/// How often to check whether the disk has recovered.
const POLL_EVERY: Duration = Duration::from_millis(50);
/// Timeout for transferring all leaderships.
const SHED_MAX: Duration = Duration::from_secs(1);

pub(super) async fn run(reconciler: Reconciler) {
    // Half the election timeout, so that the groups have new leaders before an election would start.
    let stall = Duration::from_millis(reconciler.parts.config.election_ms_max / 2);
    loop {
        reconciler.parts.writer.stalled(stall).await;
        tracing::warn!(?stall, "a disk write is stalled; giving up leadership until the disk recovers");
        reconciler.parts.clocks.set_disk_stalled(true);
        let (registry, clocks) = (&reconciler.registry, &reconciler.parts.clocks);
        leadership::hand_over_all(registry, clocks, "this node's disk is stalled", SHED_MAX).await;
        reconciler.parts.writer.moved_on(POLL_EVERY).await;
        reconciler.parts.clocks.set_disk_stalled(false);
        tracing::info!("the disk recovered from a stall");
    }
}
