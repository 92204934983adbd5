//! Changed link settings take effect on a stream that is already open.

use std::time::Duration;

use meridian_geo_protocol::StallReason;
use meridian_geo_protocol::link::LinkState;

use crate::scenarios::{change_link, covered, publish, two};
use crate::world::region::place;
use crate::world::{World, region, until};

/// Two regions whose streams from `a` are all open at node 0 of `b`.
async fn connected() -> World {
    let mut world = two();
    publish(&mut world, 3).await;
    until("the messages arrive", || covered(&world) == 3).await;
    until("both nodes are connected", || streams(&world) == [2, 0]).await;
    world
}

/// Open streams at each node of `b`.
fn streams(world: &World) -> [usize; 2] {
    [0, 1].map(|node| world.regions["b"].receivers[node].sessions().len())
}

#[tokio::test(start_paused = true)]
async fn stream_leaves_an_endpoint_that_was_removed() {
    let mut world = connected().await;
    change_link(&mut world, |link| link.endpoints = vec!["1".into()]);
    until("the streams move", || streams(&world) == [0, 2]).await;
    publish(&mut world, 2).await;
    until("shipping goes on", || covered(&world) == 5).await;
    until("the status names it", || world.regions["a"].status(0, "b").endpoint.as_deref() == Some("1")).await;
}

#[tokio::test(start_paused = true)]
async fn stream_stays_on_an_endpoint_that_is_still_listed() {
    let mut world = connected().await;
    let opened = world.wire.met.lock().streams;
    change_link(&mut world, |link| link.endpoints = vec!["1".into(), "0".into()]);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!((streams(&world), world.wire.met.lock().streams), ([2, 0], opened));
}

#[tokio::test(start_paused = true)]
async fn changed_token_is_presented_at_once() {
    let mut world = connected().await;
    change_link(&mut world, |link| link.tokens.shown = "mistyped".into());
    let refused = LinkState::Stalled(StallReason::Unauthorized);
    until("the new token is refused", || world.regions["a"].status(0, "b").state == refused).await;
}

#[tokio::test(start_paused = true)]
async fn lowered_cap_shrinks_the_frames_of_running_logs() {
    let mut world = connected().await;
    change_link(&mut world, |link| link.bytes_per_second = Some(20_000));
    tokio::time::sleep(Duration::from_millis(1)).await;
    let everywhere = world.everywhere();
    for _ in 0..40 {
        world.at("a").publish(&place(0), 1, 4_000, &everywhere).await;
    }
    until("the messages arrive", || covered(&world) == 43).await;
    let carried = world.wire.carried.lock();
    let largest = carried[&(region("a"), region("b"))].iter().map(|frame| frame.len()).max();
    assert!(largest <= Some(20_000), "a frame of {largest:?} bytes");
}
