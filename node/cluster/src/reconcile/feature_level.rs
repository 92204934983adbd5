//! Follows the cluster's feature level: raises the storage format, then lets this node use the level.

use super::Reconciler;

pub(super) async fn run(reconciler: Reconciler) {
    let mut seen = None;
    loop {
        seen = reconciler.control_moved(seen).await;
        let Some(level) = reconciler.control.with_state(|machine| machine.feature_level()) else { continue };
        if level <= reconciler.parts.links.feature_level() {
            continue;
        }
        match reconciler.format.raise(level).await {
            Ok(()) => {
                reconciler.parts.links.raise_feature_level(level);
                tracing::info!(%level, "the cluster's feature level is in use");
            }
            Err(error) => tracing::warn!(%level, %error, "cannot raise the storage format yet"),
        }
    }
}
