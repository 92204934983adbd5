//! Acks in one region reach the others despite lost messages (GEO-4).

use std::time::Duration;

use crate::world::region::place;
use crate::world::subscriptions::born_in;
use crate::world::{World, region, until};
use meridian_geo_link::SharedSubscriptionKey;

fn regions(names: &[&str]) -> (World, SharedSubscriptionKey) {
    let mut world = World::new(1, names, 2, None);
    world.create(&place(0));
    let of = born_in("a");
    world.at("a").shared.subscriptions.create(&of);
    (world, of)
}

/// Whether all regions have the subscription, with equal ack states.
fn agree(world: &World, of: &SharedSubscriptionKey) -> bool {
    let digests = world.regions.values().map(|region| {
        let state = region.shared.subscriptions.state(of);
        state.map(|state| state.digest())
    });
    let digests: Vec<_> = digests.collect();
    digests[0].is_some() && digests.iter().all(|digest| *digest == digests[0])
}

#[tokio::test(start_paused = true)]
async fn acks_arrive_promptly_and_after_a_partition_heals() {
    let (mut world, of) = regions(&["a", "b"]);
    world.at("a").shared.subscriptions.ack(&of, 0, 3);
    until("the first acks are there", || agree(&world, &of)).await;
    world.at("a").shared.subscriptions.ack(&of, 5, 6);
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(agree(&world, &of), "told soon, holes included");
    let way = (region("a"), region("b"));
    world.wire.faults(|faults| faults.closed = [way.clone()].into());
    for offset in 10..60 {
        world.at("a").shared.subscriptions.ack(&of, 2 * offset, 2 * offset + 1);
    }
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(!agree(&world, &of));
    world.wire.faults(|faults| faults.closed.clear());
    until("everything is there", || agree(&world, &of)).await;
}

#[tokio::test(start_paused = true)]
async fn streams_that_break_and_repeat_lose_no_ack() {
    let (mut world, of) = regions(&["a", "b", "c"]);
    world.wire.faults(|faults| (faults.cut_one_in, faults.delay_ms) = (20, 50));
    for offset in 0..200 {
        world.at("a").shared.subscriptions.ack(&of, 3 * offset, 3 * offset + 2);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(world.wire.met.lock().cuts > 20, "{:?}", world.wire.met.lock());
    world.wire.faults(|faults| faults.cut_one_in = 0);
    until("all know the same", || agree(&world, &of)).await;
    let known = world.regions["c"].shared.subscriptions.state(&of).expect("here");
    assert_eq!(known.acked().ranges(), 200);
}

#[tokio::test(start_paused = true)]
async fn takeover_reaches_the_previously_active_region() {
    let (mut world, of) = regions(&["a", "b"]);
    world.at("a").shared.subscriptions.ack(&of, 0, 3);
    until("the first acks are there", || agree(&world, &of)).await;
    world.at("b").shared.subscriptions.take_over(&of);
    until("the old one knows", || {
        let state = world.regions["a"].shared.subscriptions.state(&of);
        state.is_some_and(|state| !state.is_active())
    })
    .await;
    world.at("b").shared.subscriptions.ack(&of, 3, 4);
    until("its acks count", || agree(&world, &of)).await;
}

/// The two outer regions have no link, so the middle one forwards their acks.
#[tokio::test(start_paused = true)]
async fn acks_are_forwarded_by_an_intermediate_region() {
    let (mut world, of) = regions(&["a", "b", "c"]);
    for (here, there) in [("a", "c"), ("c", "a")] {
        world.at(here).direct(|regions| drop(regions.links.remove(&region(there))));
    }
    world.at("a").shared.subscriptions.ack(&of, 4, 9);
    until("all know the same", || agree(&world, &of)).await;
}

#[tokio::test(start_paused = true)]
async fn subscription_deletion_propagates() {
    let (mut world, of) = regions(&["a", "b"]);
    until("both have it", || agree(&world, &of)).await;
    world.at("b").shared.subscriptions.delete(&of);
    until("it ends", || world.regions["a"].shared.subscriptions.state(&of).is_none()).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(world.regions["b"].shared.subscriptions.state(&of).is_none(), "and does not come back");
}
