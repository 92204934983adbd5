//! Induces each stall reason, and checks that the link reports it and recovers once the cause is gone.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::world::region::{of, place};
use crate::world::{World, region, until};
use meridian_api::Origins;
use meridian_geo_link::LinkStatus;
use meridian_geo_protocol::link::LinkState;
use meridian_geo_protocol::{RouteEpoch, Routes, StallReason};
use meridian_model::{LogId, RegionSet};

/// Two regions with a partition in each, and everything there.
async fn two() -> World {
    let mut world = World::new(1, &["a", "b"], 1, None);
    world.create(&place(0));
    let everywhere = world.everywhere();
    world.at("a").publish(&place(0), 3, 10, &everywhere).await;
    recovers(&world).await;
    world
}

async fn publish(world: &mut World, at: &meridian_geo_link::PartitionName) {
    let everywhere = world.everywhere();
    world.at("a").publish(at, 1, 10, &everywhere).await;
}

async fn says(world: &World, reason: StallReason) -> LinkStatus {
    tokio::time::sleep(Duration::from_millis(1)).await;
    let stalled = || world.regions["a"].status(0, "b").state == LinkState::Stalled(reason);
    until(&format!("the link says {reason:?}"), stalled).await;
    let status = world.regions["a"].status(0, "b");
    assert!(!status.healthy, "{status:?}");
    (*status).clone()
}

async fn recovers(world: &World) {
    tokio::time::sleep(Duration::from_millis(1)).await;
    let fine = || {
        let status = world.regions["a"].status(0, "b");
        status.healthy && world.is_even(&[place(0)])
    };
    until("the link is healthy, and all is there", fine).await;
}

#[tokio::test(start_paused = true)]
async fn a_link_at_work_is_healthy_and_without_lag() {
    let world = two().await;
    recovers(&world).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    let status = world.regions["a"].status(0, "b");
    assert!(status.healthy && status.stalled.is_none(), "{status:?}");
    assert_eq!((status.logs.len(), status.logs[0].lag.messages, status.logs[0].lag.ms), (1, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn no_answer() {
    let world = World::new(1, &["a", "b"], 1, None);
    let way = (region("a"), region("b"));
    world.wire.faults(|faults| faults.mute = BTreeSet::from([way]));
    says(&world, StallReason::NoAnswer).await;
    world.wire.faults(|faults| faults.mute.clear());
    until("the link is healthy", || world.regions["a"].status(0, "b").healthy).await;
}

#[tokio::test(start_paused = true)]
async fn no_progress() {
    let mut world = two().await;
    let way = (region("a"), region("b"));
    world.wire.faults(|faults| faults.mute = BTreeSet::from([way]));
    publish(&mut world, &place(0)).await;
    let status = says(&world, StallReason::NoProgress).await;
    assert_eq!(status.stalled.map(|(place, _)| place), Some(place(0)));
    world.wire.faults(|faults| faults.mute.clear());
    recovers(&world).await;
}

#[tokio::test(start_paused = true)]
async fn probe_lost() {
    let world = two().await;
    let way = (region("a"), region("b"));
    world.wire.faults(|faults| faults.probeless = BTreeSet::from([way]));
    says(&world, StallReason::ProbeLost).await;
    world.wire.faults(|faults| faults.probeless.clear());
    recovers(&world).await;
}

#[tokio::test(start_paused = true)]
async fn destination_no_leader() {
    let mut world = two().await;
    world.at("b").lead(&place(0), None);
    publish(&mut world, &place(0)).await;
    let status = says(&world, StallReason::DestinationNoLeader).await;
    assert_eq!(status.stalled.map(|(place, _)| place), Some(place(0)));
    assert_eq!(status.logs[0].lag.messages, 1);
    world.at("b").lead(&place(0), Some(0));
    recovers(&world).await;
}

#[tokio::test(start_paused = true)]
async fn destination_full() {
    let mut world = two().await;
    world.at("b").set_full(true);
    publish(&mut world, &place(0)).await;
    says(&world, StallReason::DestinationFull).await;
    assert!(!world.is_even(&[place(0)]));
    world.at("b").set_full(false);
    recovers(&world).await;
}

#[tokio::test(start_paused = true)]
async fn destination_partition_missing() {
    let mut world = two().await;
    let everywhere = world.everywhere();
    world.at("a").create(&place(1), &everywhere);
    publish(&mut world, &place(1)).await;
    let status = says(&world, StallReason::DestinationPartitionMissing).await;
    assert_eq!(status.stalled.map(|(place, _)| place), Some(place(1)));
    // Other partitions are replicated meanwhile.
    publish(&mut world, &place(0)).await;
    until("the other partition is shipped", || world.is_even(&[place(0)])).await;
    world.at("b").create(&place(1), &everywhere);
    recovers(&world).await;
    until("the partition is shipped", || world.is_even(&[place(1)])).await;
}

#[tokio::test(start_paused = true)]
async fn destination_topic_missing() {
    let mut world = World::new(1, &["a", "b"], 1, None);
    let everywhere = world.everywhere();
    world.at("a").create(&place(0), &everywhere);
    publish(&mut world, &place(0)).await;
    says(&world, StallReason::DestinationTopicMissing).await;
    world.at("b").create(&place(0), &everywhere);
    recovers(&world).await;
}

#[tokio::test(start_paused = true)]
async fn throttled() {
    let mut world = two().await;
    world.at("a").direct(|regions| {
        for link in regions.links.values_mut() {
            (link.bytes_per_second, link.version) = (Some(1_000), 2);
        }
    });
    let everywhere = world.everywhere();
    for number in 0..40 {
        world.at("a").publish(&place(0), 10, 50 + number, &everywhere).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let began = tokio::time::Instant::now();
    let status = says(&world, StallReason::Throttled).await;
    assert!(status.throttled);
    let before = status.shipped_bytes;
    tokio::time::sleep(Duration::from_secs(2)).await;
    recovers(&world).await;
    let shipped = world.regions["a"].status(0, "b").shipped_bytes - before;
    let most = began.elapsed().as_millis() as u64 + 16 * 1024;
    assert!(shipped <= most, "{shipped} bytes in {:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn wrong_route() {
    let mut world = two().await;
    let star = Routes::star(&region("a"), &[region("b")]).expect("a star");
    world.at("a").direct(|regions| regions.routes = Some((RouteEpoch(2), star.clone())));
    publish(&mut world, &place(0)).await;
    says(&world, StallReason::WrongRoute).await;
    world.at("b").direct(|regions| regions.routes = Some((RouteEpoch(2), star.clone())));
    recovers(&world).await;
}

#[tokio::test(start_paused = true)]
async fn foreign_origin() {
    let mut world = two().await;
    let key = ("default".to_owned(), "n".to_owned());
    let said = world.regions["b"].directory.borrow().namespaces[&key].clone();
    world.at("b").direct(|regions| drop(regions.namespaces.remove(&key)));
    publish(&mut world, &place(0)).await;
    says(&world, StallReason::ForeignOrigin).await;
    assert!(!world.is_even(&[place(0)]));
    world.at("b").direct(|regions| drop(regions.namespaces.insert(key, said)));
    recovers(&world).await;
}

#[tokio::test(start_paused = true)]
async fn residency() {
    let mut world = two().await;
    let key = ("default".to_owned(), "n".to_owned());
    let only_a = RegionSet::only([&region("a")]);
    let set = |world: &mut World, allowed: RegionSet| {
        world.at("b").direct(|regions| {
            if let Some(said) = regions.namespaces.get_mut(&key) {
                said.allowed = allowed;
            }
        });
    };
    set(&mut world, only_a);
    publish(&mut world, &place(0)).await;
    says(&world, StallReason::Residency).await;
    assert!(!world.is_even(&[place(0)]));
    set(&mut world, RegionSet::Everywhere);
    recovers(&world).await;
}

#[tokio::test(start_paused = true)]
async fn oversized() {
    let mut world = two().await;
    world.at("b").set_narrow(true);
    publish(&mut world, &place(0)).await;
    says(&world, StallReason::Oversized).await;
    assert!(!world.is_even(&[place(0)]));
    world.at("b").set_narrow(false);
    recovers(&world).await;
}

#[tokio::test(start_paused = true)]
async fn source_unreadable() {
    let mut world = two().await;
    // The next leader cannot confirm its end.
    *world.regions["a"].shared.unconfirmed.lock() = true;
    world.at("a").lead(&place(0), None);
    tokio::time::sleep(Duration::from_secs(1)).await;
    world.at("a").lead(&place(0), Some(0));
    publish(&mut world, &place(0)).await;
    says(&world, StallReason::SourceUnreadable).await;
    *world.regions["a"].shared.unconfirmed.lock() = false;
    recovers(&world).await;
}

#[tokio::test(start_paused = true)]
async fn unauthorized() {
    let mut world = two().await;
    let way = (region("a"), region("b"));
    world.wire.faults(|faults| {
        faults.uncertified = BTreeSet::from([way.clone()]);
        faults.closed = BTreeSet::from([way.clone()]);
    });
    publish(&mut world, &place(0)).await;
    until("the stream broke", || world.regions["a"].status(0, "b").state == LinkState::Connecting).await;
    world.wire.faults(|faults| faults.closed.clear());
    says(&world, StallReason::Unauthorized).await;
    world.wire.faults(|faults| faults.uncertified.clear());
    recovers(&world).await;
}

#[tokio::test(start_paused = true)]
async fn unshared_namespace_is_not_replicated() {
    let mut world = two().await;
    world.at("a").create(&of("private", 0), &RegionSet::Everywhere);
    publish(&mut world, &of("private", 0)).await;
    recovers(&world).await;
    assert_eq!(world.regions["a"].status(0, "b").logs.len(), 1);
    let log = LogId::default();
    assert!(world.regions["b"].shared.log.origin(world.regions["b"].group(&place(0)), log).is_err());
}
