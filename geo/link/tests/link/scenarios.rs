//! Scenarios of links with operator actions, retention and diverging histories.

use std::time::Duration;

use crate::world::region::{of, place};
use crate::world::{World, region, until};
use meridian_api::{Origins, ReadCommitted};
use meridian_geo_protocol::link::LinkState;
use meridian_model::link::{NamespaceRegions, ShipFrom};
use meridian_model::{Offset, RegionSet, UnixMs};

pub(crate) fn two() -> World {
    let mut world = World::new(1, &["a", "b"], 2, None);
    world.create(&place(0));
    world
}

pub(crate) async fn publish(world: &mut World, count: u64) -> Vec<String> {
    let everywhere = world.everywhere();
    let mut texts = Vec::new();
    for _ in 0..count {
        texts.extend(world.at("a").publish(&place(0), 1, 100, &everywhere).await);
    }
    texts
}

pub(crate) fn change_link(world: &mut World, change: impl FnOnce(&mut meridian_model::link::Link)) {
    world.at("a").direct(|regions| {
        let link = regions.links.get_mut(&region("b")).expect("a link");
        change(link);
        link.version += 1;
    });
}

pub(crate) fn covered(world: &World) -> u64 {
    world.covered("b", "a", &place(0))
}

#[tokio::test(start_paused = true)]
async fn a_paused_link_ships_nothing_and_a_resumed_one_everything() {
    let mut world = two();
    publish(&mut world, 3).await;
    until("it is there", || covered(&world) == 3).await;
    change_link(&mut world, |link| link.paused = true);
    tokio::time::sleep(Duration::from_millis(1)).await;
    publish(&mut world, 5).await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!(covered(&world), 3);
    let status = world.regions["a"].status(0, "b");
    assert_eq!((status.state, status.healthy, status.logs[0].end), (LinkState::Paused, false, Offset(8)));
    change_link(&mut world, |link| link.paused = false);
    until("it is there", || covered(&world) == 8).await;
}

#[tokio::test(start_paused = true)]
async fn a_link_that_is_removed_ships_nothing_more_and_added_again_goes_on() {
    let mut world = two();
    let before = publish(&mut world, 3).await;
    until("it is there", || covered(&world) == 3).await;
    let link = world.regions["a"].directory.borrow().links[&region("b")].clone();
    world.at("a").direct(|regions| regions.links.clear());
    tokio::time::sleep(Duration::from_millis(1)).await;
    let after = publish(&mut world, 2).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(covered(&world), 3);
    world.at("a").direct(|regions| drop(regions.links.insert(region("b"), link)));
    until("it is there", || covered(&world) == 5).await;
    assert_eq!(world.regions["b"].texts(&place(0)).await, [before, after].concat());
}

#[tokio::test(start_paused = true)]
async fn trimmed_messages_are_skipped_without_a_stall() {
    let mut world = two();
    change_link(&mut world, |link| link.paused = true);
    let texts = publish(&mut world, 10).await;
    let a = &world.regions["a"];
    a.shared.log.trim(a.group(&place(0)), Offset(6));
    change_link(&mut world, |link| link.paused = false);
    until("it is there", || covered(&world) == 10).await;
    assert_eq!(world.regions["b"].texts(&place(0)).await, texts[6..]);
    until("the link is healthy", || world.regions["a"].status(0, "b").healthy).await;
}

#[tokio::test(start_paused = true)]
async fn a_link_from_a_time_on_ships_nothing_older() {
    let mut world = two();
    change_link(&mut world, |link| link.paused = true);
    let old = publish(&mut world, 4).await;
    world.regions["a"].shared.log.pass(60_000);
    let new = publish(&mut world, 4).await;
    change_link(&mut world, |link| {
        (link.paused, link.ship_from) = (false, ShipFrom::Time(UnixMs(1_030_000)));
    });
    until("it is there", || covered(&world) == 8).await;
    assert_eq!(world.regions["b"].texts(&place(0)).await, new);
    let carried = world.wire.carried.lock().clone();
    let all: Vec<u8> = carried[&(region("a"), region("b"))].iter().flatten().copied().collect();
    let travelled = |text: &String| all.windows(text.len()).any(|window| window == text.as_bytes());
    assert!(new.iter().all(travelled) && !old.iter().any(travelled));
}

#[tokio::test(start_paused = true)]
async fn rolled_back_log_halts_the_link() {
    let mut world = two();
    publish(&mut world, 5).await;
    until("it is there", || covered(&world) == 5).await;
    // Simulate a rolled-back disk: the same log id with a lower end.
    let everywhere = world.everywhere();
    let a = world.at("a");
    a.lead(&place(0), None);
    tokio::time::sleep(Duration::from_secs(1)).await;
    a.next_group -= 1;
    a.create(&place(0), &everywhere);
    publish(&mut world, 2).await;
    let diverged = || world.regions["a"].status(0, "b").state == LinkState::Diverged;
    until("the link halts", diverged).await;
    let status = world.regions["a"].status(0, "b");
    assert_eq!(status.stalled.as_ref().map(|(place, _)| place), Some(&place(0)));
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(covered(&world), 5);
    // When resumed, the link finds the same divergence.
    change_link(&mut world, |_| {});
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(world.regions["a"].status(0, "b").state, LinkState::Diverged);
}

#[tokio::test(start_paused = true)]
async fn another_history_of_the_same_length_halts_the_link() {
    let mut world = two();
    publish(&mut world, 5).await;
    until("it is there", || covered(&world) == 5).await;
    let everywhere = world.everywhere();
    let a = world.at("a");
    a.lead(&place(0), None);
    tokio::time::sleep(Duration::from_secs(1)).await;
    a.next_group -= 1;
    a.create(&place(0), &everywhere);
    publish(&mut world, 7).await;
    until("the link halts", || world.regions["a"].status(0, "b").state == LinkState::Diverged).await;
    assert_eq!(covered(&world), 5);
}

#[tokio::test(start_paused = true)]
async fn lagging_leader_is_not_mistaken_for_divergence() {
    let mut world = two();
    publish(&mut world, 5).await;
    until("it is there", || covered(&world) == 5).await;
    for round in 0..20 {
        world.at("a").lead(&place(0), Some(round % 2));
        publish(&mut world, 1).await;
        tokio::time::sleep(Duration::from_millis(30)).await;
    }
    until("it is there", || covered(&world) == 25).await;
    let states = (0..2).map(|node| world.regions["a"].status(node, "b").state);
    assert!(states.into_iter().all(|state| state == LinkState::Shipping));
}

/// After `unsafe-recover` the destination has more of the old log than the recovered partition.
#[tokio::test(start_paused = true)]
async fn recovered_leader_that_still_lists_its_old_log_does_not_diverge() {
    let mut world = two();
    publish(&mut world, 5).await;
    until("it is there", || covered(&world) == 5).await;
    let (everywhere, a) = (world.everywhere(), world.at("a"));
    let old = a.shared.log.bounds(a.group(&place(0))).expect("it is here").log;
    a.create(&place(0), &everywhere);
    a.list_log(old);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_ne!(a.status(0, "b").state, LinkState::Diverged);
    a.lead(&place(0), Some(0));
    until("the link ships", || world.regions["a"].status(0, "b").state == LinkState::Shipping).await;
}

/// The cap is per region, so each node's share grows when fewer nodes send, without a change to the link.
#[tokio::test(start_paused = true)]
async fn cap_is_redistributed_when_fewer_nodes_send() {
    let mut world = two();
    world.at("a").direct(|regions| regions.nodes = 10);
    change_link(&mut world, |link| link.bytes_per_second = Some(40_000));
    let everywhere = world.everywhere();
    for _ in 0..20 {
        world.at("a").publish(&place(0), 1, 20_000, &everywhere).await;
    }
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(covered(&world) < 10, "{} went by a tenth of the cap", covered(&world));
    world.at("a").direct(|regions| regions.nodes = 1);
    let began = tokio::time::Instant::now();
    until("everything is there", || covered(&world) == 20).await;
    assert!(began.elapsed() < Duration::from_secs(15), "{:?} by all of it", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_late_namespace_is_not_starved_by_a_busy_one() {
    let mut world = two();
    let (busy, late) = (place(0), of("late", 0));
    let everywhere = world.everywhere();
    let said = NamespaceRegions { regions: everywhere.clone(), allowed: RegionSet::Everywhere, version: 1 };
    for region in world.regions.values_mut() {
        region.create(&late, &everywhere);
        let key = ("default".to_owned(), "late".to_owned());
        region.direct(|regions| drop(regions.namespaces.insert(key, said.clone())));
    }
    change_link(&mut world, |link| link.bytes_per_second = Some(40_000));
    for _ in 0..200 {
        world.at("a").publish(&busy, 1, 20_000, &everywhere).await;
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    world.at("a").publish(&late, 1, 20_000, &everywhere).await;
    let began = tokio::time::Instant::now();
    until("the late one is there", || world.covered("b", "a", &late) == 1).await;
    let (took, busy) = (began.elapsed(), covered(&world));
    assert!(took < Duration::from_secs(5) && busy < 150, "{took:?}, {busy} of the busy one");
}

#[tokio::test(start_paused = true)]
async fn destination_reports_its_lag() {
    let mut world = two();
    publish(&mut world, 5).await;
    until("it is there", || covered(&world) == 5).await;
    world.at("b").set_full(true);
    publish(&mut world, 3).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    let sessions = world.regions["b"].receivers[0].sessions();
    let log = sessions.iter().flat_map(|session| &session.logs).find(|log| log.place == place(0));
    let log = log.expect("it is shipped").clone();
    let lag = log.lag.expect("it beats");
    assert_eq!((log.watermark, lag.messages), (Offset(5), 3));
    assert!((8_000..=12_000).contains(&lag.ms), "{lag:?}");
    let here = world.regions["a"].status(0, "b").logs[0].clone();
    assert_eq!(here.lag.messages, 3);
    assert!((8_000..=12_000).contains(&here.lag.ms), "{here:?}");
}

#[tokio::test(start_paused = true)]
async fn relay_skips_messages_older_than_its_link() {
    let around = [region("b"), region("c")];
    let star = meridian_geo_protocol::Routes::star(&region("a"), &around).expect("a star");
    let mut world = World::new(1, &["a", "b", "c"], 1, Some(star));
    world.create(&place(0));
    world.at("a").direct(|regions| {
        regions.links.get_mut(&region("c")).expect("a link").ship_from = ShipFrom::Time(UnixMs(1_030_000));
    });
    let everywhere = world.everywhere();
    world.at("b").publish(&place(0), 2, 10, &everywhere).await;
    world.regions["b"].shared.log.pass(60_000);
    let new = world.at("b").publish(&place(0), 2, 10, &everywhere).await;
    until("it is there", || world.covered("c", "b", &place(0)) == 4).await;
    assert_eq!(world.regions["c"].texts(&place(0)).await, new);
    let (b, c) = (&world.regions["b"], &world.regions["c"]);
    let log = b.shared.log.bounds(b.group(&place(0))).expect("here").log;
    let row = c.shared.log.origin(c.group(&place(0)), log).expect("let in").coverage;
    assert_eq!((row.upstream, row.origin), (region("a"), region("b")));
}
