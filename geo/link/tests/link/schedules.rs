//! Random fault schedules, checked for order, duplicates and residency.
//!
//! Each message must reach each of its regions exactly once and in order (GEO-1, GEO-3), and no other region, even in
//! transit (GEO-5).

use std::collections::BTreeMap;
use std::time::Duration;

use crate::world::dice::Dice;
use crate::world::region::place;
use crate::world::wire::Faults;
use crate::world::{World, until};
use meridian_geo_link::PartitionName;
use meridian_geo_protocol::{RouteEpoch, Routes};
use meridian_model::{Region, RegionSet};

/// The published messages and their region sets, in order, by origin and partition.
type Published = BTreeMap<(String, PartitionName), Vec<(String, RegionSet)>>;

#[derive(Debug, Default)]
struct Counts {
    batches: u64,
    narrowed: u64,
    moves: u64,
    pauses: u64,
    walls: u64,
    leaderless: u64,
    rerouted: u64,
}

/// The route topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Topology {
    Mesh,
    Star,
    /// `a`, `b` and `c` in a row.
    Chain,
    /// `a` and `b` ship to `c`, which ships to nobody.
    Aggregation,
    /// Switches between mesh and star under load. Each region learns of it at a different time.
    Changing,
}

fn star() -> Routes {
    Routes::star(&crate::world::region("a"), &[crate::world::region("b"), crate::world::region("c")])
        .expect("a star")
}

impl Topology {
    /// Returns the initial routes.
    fn first(self, seed: u64) -> Option<Routes> {
        let [a, b, c] = ["a", "b", "c"].map(crate::world::region);
        match self {
            Topology::Mesh => None,
            Topology::Star => Some(star()),
            Topology::Chain => Some(Routes::chain(&[a, b, c]).expect("a chain")),
            Topology::Aggregation => Some(Routes::aggregation(&[a, b], &c).expect("an aggregation")),
            Topology::Changing => seed.is_multiple_of(2).then(star),
        }
    }
}

/// Returns a region set that publishing admits, by adding an omitted hop.
fn admitted(world: &World, here: &Region, named: &[&Region]) -> RegionSet {
    let (set, routes) = (RegionSet::only(named.iter().copied()), &world.regions[here.name()].directory);
    let omits = routes.borrow().routes.as_ref().and_then(|(_, routes)| routes.check_set(here, &set).err());
    match omits {
        Some(omits) => RegionSet::only(named.iter().copied().chain([&omits.hop])),
        None => set,
    }
}

fn reroute(world: &World, here: &str, counts: &mut Counts) {
    let Some((epoch, routes)) = world.next_routes.clone() else { return };
    let told = &world.regions[here];
    if told.directory.borrow().epoch() < epoch {
        counts.rerouted += 1;
        told.direct(|regions| regions.routes = Some((epoch, routes)));
    }
}

async fn one_step(world: &mut World, dice: &mut Dice, published: &mut Published, counts: &mut Counts) {
    let names = world.names.clone();
    let one = |dice: &mut Dice| names[dice.below(names.len() as u64) as usize].clone();
    let (here, at) = (one(dice), place(dice.below(2) as u32));
    match dice.below(100) {
        0..60 => {
            let other = one(dice);
            let narrowed = dice.once_in(4);
            let to = if narrowed { admitted(world, &here, &[&here, &other]) } else { world.everywhere() };
            let filler = if dice.once_in(8) { 50_000 } else { dice.below(2_000) as usize };
            let count = 1 + dice.below(4);
            let texts = world.at(here.name()).publish(&at, count, filler, &to).await;
            let log = published.entry((here.name().to_owned(), at)).or_default();
            log.extend(texts.into_iter().map(|text| (text, to.clone())));
            counts.batches += 1;
            counts.narrowed += u64::from(narrowed);
        }
        60..70 => {
            counts.moves += 1;
            world.at(here.name()).lead(&at, Some(dice.below(2) as usize));
        }
        70..73 => {
            counts.leaderless += 1;
            world.at(here.name()).lead(&at, None);
        }
        73..80 => {
            counts.pauses += 1;
            let (other, paused) = (one(dice), dice.once_in(2));
            let change = |regions: &mut meridian_geo_link::Regions| {
                if let Some(link) = regions.links.get_mut(&other) {
                    (link.paused, link.version) = (paused, link.version + 1);
                }
            };
            world.at(here.name()).direct(change);
        }
        80..85 => {
            counts.walls += 1;
            let (other, closed) = (one(dice), dice.once_in(2));
            world.wire.faults(|faults| match closed {
                true => drop(faults.closed.insert((here, other))),
                false => faults.closed.clear(),
            });
        }
        85..88 => reroute(world, here.name(), counts),
        _ => tokio::time::sleep(Duration::from_millis(dice.below(3_000))).await,
    }
}

async fn heal(world: &mut World, places: &[PartitionName], counts: &mut Counts) {
    world.regions.keys().for_each(|name| reroute(world, name, counts));
    world.wire.faults(|faults| *faults = Faults { delay_ms: 20, ..Faults::default() });
    for region in world.regions.values() {
        *region.shared.fails_one_in.lock() = 0;
        region.direct(|regions| {
            for link in regions.links.values_mut() {
                (link.paused, link.version) = (false, link.version + 1);
            }
        });
        places.iter().for_each(|place| region.lead(place, Some(0)));
    }
    until("every region has everything", || world.is_even(places)).await;
}

/// Checks that each region has exactly its messages from each origin, in order.
async fn check(world: &World, published: &Published, seed: u64) {
    for ((origin, at), messages) in published {
        for (name, region) in &world.regions {
            let texts = region.texts(at).await;
            let prefix = format!("<{origin}:");
            let got: Vec<&String> = texts.iter().filter(|text| text.starts_with(&prefix)).collect();
            let comes = region.gets(&crate::world::region(origin));
            let for_it = |set: &RegionSet| name == origin || (comes && set.contains(&region.name));
            let expected: Vec<&String> =
                messages.iter().filter(|(_, set)| for_it(set)).map(|(text, _)| text).collect();
            assert_eq!(got, expected, "seed {seed}: {at} of {origin} in {name}");
        }
    }
    for ((from, to), frames) in world.wire.carried.lock().iter() {
        let barred = published.values().flatten().filter(|(_, set)| !set.contains(to));
        let barred: Vec<&[u8]> = barred.map(|(text, _)| text.as_bytes()).collect();
        for frame in frames {
            let found = barred.iter().find(|text| frame.windows(text.len()).any(|window| window == **text));
            assert_eq!(found, None, "seed {seed}: it travelled from {from} to {to}");
        }
    }
}

async fn schedule(seed: u64, topology: Topology, counts: &mut Counts) -> crate::world::wire::Met {
    let mut dice = Dice::new(seed);
    let first = topology.first(seed);
    let begins_as_star = first.is_some();
    let mut world = World::new(seed, &["a", "b", "c"], 2, first);
    let places = [place(0), place(1)];
    places.iter().for_each(|place| world.create(place));
    let mut published = Published::new();
    if topology == Topology::Changing {
        let mesh = Routes::full_mesh(&world.names).expect("a mesh");
        world.next_routes = Some((RouteEpoch(3), if begins_as_star { mesh } else { star() }));
        let everywhere = world.everywhere();
        for (name, at) in ["a", "b", "c"].into_iter().flat_map(|name| places.iter().map(move |at| (name, at)))
        {
            let texts = world.at(name).publish(at, 1, 10, &everywhere).await;
            let texts = texts.into_iter().map(|text| (text, everywhere.clone())).collect();
            published.insert((name.to_owned(), at.clone()), texts);
        }
        until("every log is known everywhere", || world.is_even(&places)).await;
    }
    world.wire.faults(|faults| {
        *faults = Faults {
            cut_one_in: 10 + dice.below(100),
            repeat_one_in: 6,
            delay_ms: dice.below(60),
            ..Faults::default()
        };
    });
    for region in world.regions.values() {
        *region.shared.fails_one_in.lock() = 10;
    }
    for _ in 0..150 {
        one_step(&mut world, &mut dice, &mut published, counts).await;
        tokio::time::sleep(Duration::from_millis(dice.below(200))).await;
    }
    heal(&mut world, &places, counts).await;
    check(&world, &published, seed).await;
    world.wire.met.lock().clone()
}

async fn schedules(seeds: std::ops::Range<u64>, topology: Topology) -> Counts {
    let (mut counts, mut all) = (Counts::default(), crate::world::wire::Met::default());
    for seed in seeds {
        let met = schedule(seed, topology, &mut counts).await;
        all.streams += met.streams;
        all.messages += met.messages;
        all.frames += met.frames;
        all.cuts += met.cuts;
        all.repeats += met.repeats;
        all.refused += met.refused;
        all.compressed += met.compressed;
    }
    println!("{counts:?}\n{all:?}");
    let rare =
        [all.cuts, all.repeats, all.refused, all.compressed, counts.narrowed, counts.moves, counts.pauses];
    assert!(rare.iter().all(|count| *count >= 50), "something hardly happened");
    counts
}

#[tokio::test(start_paused = true)]
async fn a_mesh_of_three_regions_has_everything_once_and_in_order() {
    schedules(0..15, Topology::Mesh).await;
}

#[tokio::test(start_paused = true)]
async fn a_star_relays_everything_once_and_in_order() {
    schedules(100..115, Topology::Star).await;
}

#[tokio::test(start_paused = true)]
async fn a_chain_passes_everything_on_once_and_in_order() {
    schedules(300..315, Topology::Chain).await;
}

#[tokio::test(start_paused = true)]
async fn an_aggregation_has_everything_of_its_sources_and_they_have_nothing_of_others() {
    schedules(400..430, Topology::Aggregation).await;
}

#[tokio::test(start_paused = true)]
async fn routes_that_change_under_way_lose_and_repeat_nothing() {
    let counts = schedules(200..220, Topology::Changing).await;
    assert_eq!(counts.rerouted, 60, "each region once in each schedule");
}

/// The schedules detect a residency violation. Faults in handling gaps and stale sessions do not show here, because
/// links keep order and drop stale replies; the protocol's own schedules cover them.
#[cfg(debug_assertions)]
#[test]
fn residency_violation_is_detected() {
    use meridian_geo_protocol::{Mutant, with_mutant};
    let fails = |seed: u64| {
        let run = move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
            let mut counts = Counts::default();
            runtime.expect("a runtime").block_on(schedule(seed, Topology::Mesh, &mut counts));
        };
        with_mutant(Mutant::ShipsNarrowed, || std::panic::catch_unwind(run)).is_err()
    };
    assert!((0..15).any(fails), "nothing sees it");
}
