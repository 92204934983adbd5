//! Reproduces known replication failures of other systems, and checks that Meridian does not have them.
//!
//! Each test is named after the report, and its comment describes the other system's behaviour.

use std::time::Duration;

use crate::world::region::place;
use crate::world::subscriptions::born_in;
use crate::world::{World, region, until};
use meridian_geo_protocol::Routes;
use meridian_geo_protocol::link::LinkState;
use meridian_model::link::NamespaceRegions;
use meridian_model::{Offset, RegionSet};

fn regions(names: &[&str], routes: Option<Routes>) -> World {
    let mut world = World::new(1, names, 2, routes);
    world.create(&place(0));
    world
}

async fn publish(world: &mut World, at: &str, batches: u64, bytes: usize) -> Vec<String> {
    let everywhere = world.everywhere();
    let mut texts = Vec::new();
    for _ in 0..batches {
        texts.extend(world.at(at).publish(&place(0), 1, bytes, &everywhere).await);
    }
    texts
}

/// Deduplication by the highest sequence seen mistakes a failed message at the head of a pipeline for a duplicate once
/// later messages are stored, and silently loses it.
#[tokio::test(start_paused = true)]
async fn pulsar_26113_the_head_of_a_pipeline_fails_after_later_entries_are_stored() {
    let mut world = regions(&["a", "b"], None);
    *world.at("b").shared.fails_one_in.lock() = 3;
    let texts = publish(&mut world, "a", 300, 20_000).await;
    until("everything is there", || world.is_even(&[place(0)])).await;
    assert_eq!(world.regions["b"].texts(&place(0)).await, texts);
    let met = world.wire.met.lock().clone();
    println!("{} of {} frames refused", met.refused, met.frames);
    assert!(met.refused >= 10, "{met:?}");
}

/// A topic's rate jumps from a few messages per second to thousands, and the destination cannot accept them for a
/// while. Replication of that topic stalls until a restart.
#[tokio::test(start_paused = true)]
async fn pulsar_25097_a_burst_and_then_a_stall() {
    let mut world = regions(&["a", "b"], None);
    let mut texts = publish(&mut world, "a", 5, 100).await;
    until("the calm before it", || world.is_even(&[place(0)])).await;
    for round in 0..5 {
        world.at("b").set_full(true);
        texts.extend(publish(&mut world, "a", 400, 5_000).await);
        tokio::time::sleep(Duration::from_secs(20)).await;
        let status = world.regions["a"].status(0, "b");
        assert!(matches!(status.state, LinkState::Stalled(_)), "round {round}: {status:?}");
        world.at("b").set_full(false);
        until("the backlog is gone", || world.is_even(&[place(0)])).await;
    }
    assert_eq!(world.regions["b"].texts(&place(0)).await, texts);
}

/// A rate limit leaves the replicator waiting for a read that was never started.
#[tokio::test(start_paused = true)]
async fn pulsar_26005_a_link_that_is_throttled_goes_on() {
    let mut world = regions(&["a", "b"], None);
    world.at("a").direct(|regions| {
        let link = regions.links.get_mut(&region("b")).expect("a link");
        (link.bytes_per_second, link.version) = (Some(50_000), 2);
    });
    tokio::time::sleep(Duration::from_millis(1)).await;
    let began = tokio::time::Instant::now();
    let texts = publish(&mut world, "a", 200, 10_000).await;
    until("it comes, slowly", || world.is_even(&[place(0)])).await;
    assert!(began.elapsed() > Duration::from_secs(30), "nothing was throttled: {:?}", began.elapsed());
    assert_eq!(world.regions["b"].texts(&place(0)).await, texts);
}

/// Cursor positions are replicated as markers between messages. Without publishes they do not advance, and if markers
/// are written anyway, an idle topic grows without bound.
#[tokio::test(start_paused = true)]
async fn pulsar_6437_the_cursor_of_an_idle_topic() {
    let mut world = regions(&["a", "b"], None);
    publish(&mut world, "a", 10, 100).await;
    let of = born_in("a");
    world.at("a").shared.subscriptions.create(&of);
    until("everything is there", || world.is_even(&[place(0)])).await;
    let ends = |world: &World| [world.end("a", &place(0)), world.end("b", &place(0))];
    let before = ends(&world);
    world.at("a").shared.subscriptions.ack(&of, 0, 10);
    let acked = || {
        let there = world.regions["b"].shared.subscriptions.state(&of);
        there.is_some_and(|state| state.digest() == state_at(&world, "a").digest())
    };
    until("the acks are there", acked).await;
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    assert_eq!(ends(&world), before, "an hour at rest writes nothing");
}

fn state_at(world: &World, at: &str) -> meridian_geo_protocol::AckState {
    world.regions[at].shared.subscriptions.state(&born_in("a")).expect("it is here")
}

/// A lagging consumer that moves to another region restarts from the beginning or misses messages, because a position
/// is replicated only near a marker. Out-of-order acks, as with delayed messages, are lost (#24380).
#[tokio::test(start_paused = true)]
async fn pulsar_13823_a_slow_consumer_that_moves() {
    let mut world = regions(&["a", "b"], None);
    let of = born_in("a");
    world.at("a").shared.subscriptions.create(&of);
    for offset in 0..100 {
        publish(&mut world, "a", 10, 100).await;
        // One in ten stays unacked.
        if offset % 10 != 7 {
            world.at("a").shared.subscriptions.ack(&of, offset, offset + 1);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let there = || world.regions["b"].shared.subscriptions.state(&of);
    until("all acks are there", || {
        there().is_some_and(|state| state.digest() == state_at(&world, "a").digest())
    })
    .await;
    world.at("b").shared.subscriptions.take_over(&of);
    let known = state_at(&world, "b");
    assert!(known.is_active());
    let log = meridian_model::LogId([9; 16]);
    let acked = |offset: u64| known.acked().contains(log, Offset(offset));
    for offset in 0..1_000 {
        assert_eq!(acked(offset), offset < 100 && offset % 10 != 7, "{offset}");
    }
}

/// Messages from another region are not relayed, so the spokes of a star get nothing from each other.
#[tokio::test(start_paused = true)]
async fn pulsar_23694_regions_around_a_centre() {
    let star = Routes::star(&region("a"), &[region("b"), region("c")]).expect("a star");
    let mut world = regions(&["a", "b", "c"], Some(star));
    for (here, there) in [("b", "c"), ("c", "b")] {
        world.at(here).direct(|regions| drop(regions.links.remove(&region(there))));
    }
    let texts = publish(&mut world, "b", 50, 100).await;
    until("it went through the centre", || world.covered("c", "b", &place(0)) == 50).await;
    assert_eq!(world.regions["c"].texts(&place(0)).await, texts);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(world.regions["b"].texts(&place(0)).await, texts, "and nothing came home");
}

/// A region added to a namespace later is not replicated to until another setting changes.
#[tokio::test(start_paused = true)]
async fn pulsar_7512_a_region_that_a_namespace_gets_later() {
    let mut world = regions(&["a", "b", "c"], None);
    let says = |world: &mut World, names: &[&str], version: u64| {
        let only = RegionSet::only(&names.iter().map(|name| region(name)).collect::<Vec<_>>());
        let said = NamespaceRegions { regions: only.clone(), allowed: RegionSet::Everywhere, version };
        for region in world.regions.values_mut() {
            let key = ("default".to_owned(), "n".to_owned());
            region.direct(|regions| drop(regions.namespaces.insert(key, said.clone())));
        }
        only
    };
    let two = says(&mut world, &["a", "b"], 2);
    let mut texts = world.at("a").publish(&place(0), 10, 100, &two).await;
    until("it is in the second", || world.covered("b", "a", &place(0)) == 10).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(world.regions["c"].texts(&place(0)).await.is_empty());
    let three = says(&mut world, &["a", "b", "c"], 3);
    texts.extend(world.at("a").publish(&place(0), 10, 100, &three).await);
    until("it is in the third", || world.covered("c", "a", &place(0)) == 20).await;
    assert_eq!(world.regions["c"].texts(&place(0)).await, texts);
}

/// A link is reported as running while the other end is gone: the connection exists, but nothing answers.
#[tokio::test(start_paused = true)]
async fn rabbitmq_federation_10_a_link_that_runs_to_nowhere() {
    let mut world = regions(&["a", "b"], None);
    publish(&mut world, "a", 1, 100).await;
    until("it is there", || world.is_even(&[place(0)])).await;
    until("it is healthy", || world.regions["a"].status(0, "b").healthy).await;
    world.wire.faults(|faults| faults.mute = [(region("a"), region("b"))].into());
    until("it is not healthy", || !world.regions["a"].status(0, "b").healthy).await;
}

/// Failing back to a lost region truncates the messages that only it had (Kafka's KIP-1279 and Cluster Linking).
#[tokio::test(start_paused = true)]
async fn kip_1279_going_back_truncates_nothing() {
    let mut world = regions(&["a", "b"], None);
    world
        .wire
        .faults(|faults| faults.closed = [(region("a"), region("b")), (region("b"), region("a"))].into());
    let tail = publish(&mut world, "a", 20, 100).await;
    let meanwhile = publish(&mut world, "b", 30, 100).await;
    world.wire.faults(|faults| faults.closed.clear());
    until("both have everything", || world.is_even(&[place(0)])).await;
    assert_eq!(world.regions["a"].texts(&place(0)).await, [tail.clone(), meanwhile.clone()].concat());
    assert_eq!(world.regions["b"].texts(&place(0)).await, [meanwhile, tail].concat());
}
