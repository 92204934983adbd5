//! Route changes under load lose no message, even one that a new hop never had (GEO-1).

use std::time::Duration;

use crate::world::region::place;
use crate::world::{World, region, until};
use meridian_api::{Origins, ReadCommitted};
use meridian_geo_protocol::{RouteEpoch, Routes};
use meridian_model::{Region, RegionSet};

fn star() -> Routes {
    Routes::star(&region("a"), &[region("b"), region("c")]).expect("a star")
}

fn mesh() -> Routes {
    Routes::full_mesh(&[region("a"), region("b"), region("c")]).expect("a mesh")
}

fn say(world: &mut World, at: &str, epoch: u64, routes: Routes) {
    world.at(at).direct(|regions| regions.routes = Some((RouteEpoch(epoch), routes)));
}

/// Returns the upstream of `c` for the messages of `b`.
fn upstream(world: &World) -> Region {
    let (b, c) = (&world.regions["b"], &world.regions["c"]);
    let log = b.shared.log.bounds(b.group(&place(0))).expect("here").log;
    c.shared.log.origin(c.group(&place(0)), log).expect("let in").coverage.upstream
}

async fn publish(world: &mut World, to: &RegionSet) -> Vec<String> {
    world.at("b").publish(&place(0), 3, 100, to).await
}

fn all_there(world: &World) -> bool {
    world.covered("c", "b", &place(0)) == world.end("b", &place(0))
}

#[tokio::test(start_paused = true)]
async fn mesh_to_star_first_delivers_messages_that_the_centre_lacks() {
    let mut world = World::new(1, &["a", "b", "c"], 2, None);
    world.create(&place(0));
    let (everywhere, past_a) = (world.everywhere(), RegionSet::only([&region("b"), &region("c")]));
    let mut texts = publish(&mut world, &everywhere).await;
    until("it came straight", || all_there(&world)).await;
    let straight = (region("b"), region("c"));
    world.wire.faults(|faults| faults.closed = [straight.clone()].into());
    texts.extend(publish(&mut world, &past_a).await);
    for (at, wait_s) in [("b", 3), ("c", 20), ("a", 1)] {
        say(&mut world, at, 2, star());
        tokio::time::sleep(Duration::from_secs(wait_s)).await;
        texts.extend(publish(&mut world, &everywhere).await);
    }
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert!(!all_there(&world) && upstream(&world) == region("b"), "nobody else may bring it");
    world.wire.faults(|faults| faults.closed.clear());
    until("the centre brings it", || upstream(&world) == region("a")).await;
    world.wire.faults(|faults| faults.closed = [straight].into());
    texts.extend(publish(&mut world, &everywhere).await);
    until("it is there", || all_there(&world)).await;
    assert_eq!(world.regions["c"].texts(&place(0)).await, texts);
}

/// A broken direct link may be the reason for switching to a star.
#[tokio::test(start_paused = true)]
async fn an_origin_without_a_link_is_not_waited_for() {
    let mut world = World::new(1, &["a", "b", "c"], 2, None);
    world.create(&place(0));
    let everywhere = world.everywhere();
    let mut texts = publish(&mut world, &everywhere).await;
    until("it came straight", || all_there(&world)).await;
    world.wire.faults(|faults| faults.closed = [(region("b"), region("c"))].into());
    ["a", "b", "c"].into_iter().for_each(|at| say(&mut world, at, 2, star()));
    texts.extend(publish(&mut world, &everywhere).await);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(!all_there(&world));
    world.at("c").direct(|regions| drop(regions.links.remove(&region("b"))));
    until("the centre brings it", || all_there(&world)).await;
    assert_eq!(world.regions["c"].texts(&place(0)).await, texts);
}

#[tokio::test(start_paused = true)]
async fn star_to_mesh_switches_at_once_in_any_order() {
    for last in ["a", "b", "c"] {
        let mut world = World::new(1, &["a", "b", "c"], 2, Some(star()));
        world.create(&place(0));
        let (everywhere, past_a) = (world.everywhere(), RegionSet::only([&region("b"), &region("c")]));
        let mut texts = publish(&mut world, &everywhere).await;
        until("it came by the centre", || all_there(&world)).await;
        for at in ["a", "b", "c"].into_iter().filter(|at| *at != last) {
            say(&mut world, at, 3, mesh());
        }
        // A region that has not learned of the change publishes under the old routes.
        texts.extend(publish(&mut world, if last == "b" { &everywhere } else { &past_a }).await);
        tokio::time::sleep(Duration::from_secs(20)).await;
        say(&mut world, last, 3, mesh());
        texts.extend(publish(&mut world, &past_a).await);
        until("it is there", || all_there(&world)).await;
        assert_eq!(
            (upstream(&world), world.regions["c"].texts(&place(0)).await),
            (region("b"), texts),
            "{last}"
        );
    }
}
