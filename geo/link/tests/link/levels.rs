//! A link runs at the lower of its two clusters' feature levels.

use meridian_model::feature::FeatureLevel;

use crate::scenarios::{covered, publish, two};
use crate::world::{World, until};

pub(crate) fn set_level(world: &mut World, name: &str, level: FeatureLevel) {
    world.at(name).direct(|regions| regions.level = level);
}

/// Waits until the streams of both directions run at `level`.
pub(crate) async fn negotiated(world: &World, level: FeatureLevel) {
    tokio::task::yield_now().await;
    let at = |from: &str, to: &str| world.regions[from].status(0, to).level;
    until("both directions agree on the level", || [at("a", "b"), at("b", "a")] == [Some(level); 2]).await;
}

#[tokio::test(start_paused = true)]
async fn link_level_rises_once_both_clusters_are_finalized() {
    for order in [["a", "b"], ["b", "a"]] {
        let mut world = two();
        order.into_iter().for_each(|name| set_level(&mut world, name, FeatureLevel::BASE));
        negotiated(&world, FeatureLevel::BASE).await;

        set_level(&mut world, order[0], FeatureLevel::LATEST);
        publish(&mut world, 3).await;
        until("the messages arrive", || covered(&world) == 3).await;
        negotiated(&world, FeatureLevel::BASE).await;

        set_level(&mut world, order[1], FeatureLevel::LATEST);
        negotiated(&world, FeatureLevel::LATEST).await;
        publish(&mut world, 2).await;
        until("the messages arrive", || covered(&world) == 5).await;
    }
}

#[tokio::test(start_paused = true)]
async fn peer_at_a_higher_level_is_accepted_at_ours() {
    let mut world = two();
    set_level(&mut world, "a", FeatureLevel(FeatureLevel::LATEST.0 + 1));
    negotiated(&world, FeatureLevel::LATEST).await;
}
