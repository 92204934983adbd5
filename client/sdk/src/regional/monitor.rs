//! Detects the loss of the current region and fails over to another.

use std::sync::Weak;
use std::time::Duration;

use tokio::time::Instant;

use super::Inner;

/// Probes the current region for as long as the client lives.
pub(super) async fn run(client: Weak<Inner>, after: Duration) {
    let (mut worked_at, mut here) = (Instant::now(), None);
    loop {
        tokio::time::sleep(after / 4).await;
        let Some(client) = client.upgrade() else { return };
        let now = *client.now.borrow();
        // The timer restarts when the client has just moved to this region.
        // A region that rejects the token is not lost.
        if here.replace(now) != Some(now) || client.probe(now, after / 2).await.is_some() {
            worked_at = Instant::now();
        }
        if worked_at.elapsed() >= after
            && let Some(other) = client.first_available(now).await
        {
            let (region, silent_for) = (&client.regions[now].0, worked_at.elapsed());
            tracing::warn!(%region, ?silent_for, "region lost, failing over");
            client.go(other);
        }
    }
}
