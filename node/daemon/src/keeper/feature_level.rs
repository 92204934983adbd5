//! Follows the cluster's feature level: raises the storage format, then lets this node use the level.

use super::Keeper;

pub(super) async fn keep(keeper: Keeper) {
    let mut seen = None;
    loop {
        seen = keeper.control_moved(seen).await;
        let Some(level) = keeper.control.look(|machine| machine.feature_level()) else { continue };
        if level <= keeper.parts.links.feature_level() {
            continue;
        }
        match keeper.format.raise(level).await {
            Ok(()) => {
                keeper.parts.links.raise_feature_level(level);
                tracing::info!(%level, "the cluster's feature level is in use");
            }
            Err(error) => tracing::warn!(%level, %error, "the storage format could not be raised yet"),
        }
    }
}
