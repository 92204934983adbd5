//! The shares of a global limit never sum to more than the whole, and follow the demand.

mod world;

use std::time::Duration;

use meridian_control::{ControlChange, HomeAction, RouteEpoch, Routes};
use meridian_model::quota::{QuotaScope, Share};
use proptest::prelude::*;

use self::world::{AP, EU, US, World, act_on_home, key, region, replicate, set_limit};
use super::Report;
use super::lender::{QUANTUM, RESERVE};
use super::service::may_report;

const WHOLE: u32 = Share::WHOLE.0;
/// Enough for any change to take effect without faults, in seconds.
const SETTLED: u32 = 30;

/// Regions whose shares have followed `demands`.
fn settled(demands: [u32; 3]) -> World {
    let mut world = World::new();
    world.set_demands(demands);
    world.run(SETTLED);
    world
}

#[derive(Clone, Debug)]
enum Event {
    Demand(u32),
    Cut(bool),
    LeaderChange,
    MoveHome(usize),
    Promote,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        6 => prop_oneof![Just(0), Just(WHOLE), 0..WHOLE].prop_map(Event::Demand),
        3 => prop::bool::weighted(0.3).prop_map(Event::Cut),
        2 => Just(Event::LeaderChange),
        2 => (0..3_usize).prop_map(Event::MoveHome),
        1 => Just(Event::Promote),
    ]
}

fn assert_follows_demand(world: &World) {
    let (shares, demands) = (world.shares(), world.clusters.each_ref().map(|cluster| cluster.demand.0));
    let context = format!("shares {shares:?} for demands {demands:?}");
    assert_eq!(shares.iter().sum::<u32>(), WHOLE, "{context}");
    let mut served = 0;
    for (share, demand) in shares.into_iter().zip(demands) {
        let fair = demand.clamp(RESERVE.0 / 3, WHOLE / 3);
        assert!(share + 3 * QUANTUM >= fair / 10 * 9, "{context}");
        served += demand.min(share + 3 * QUANTUM);
    }
    assert!(served >= demands.iter().sum::<u32>().min(WHOLE) / 10 * 9, "{context}");
}

/// Runs events under faults, each in a region and followed by some seconds, and then heals everything.
fn converges(seed: u64, schedule: Vec<(usize, Event, u32)>) {
    let mut world = World::new();
    world.faults = Some(seed);
    for (at, event, seconds) in schedule {
        match event {
            Event::Demand(demand) => world.clusters[at].demand = Share(demand),
            Event::Cut(is_cut_off) => world.clusters[at].is_cut_off = is_cut_off,
            Event::LeaderChange => world.change_leader(at),
            // Refused unless the region is the home.
            Event::MoveHome(to) => drop(world.apply(at, act_on_home(HomeAction::HandTo(region(to))))),
            Event::Promote => world.ok(at, act_on_home(HomeAction::Promote)),
        }
        world.run(seconds);
    }
    world.faults = None;
    world.clusters.iter_mut().for_each(|cluster| cluster.is_cut_off = false);
    world.run(2 * SETTLED);
    assert!(world.peak <= WHOLE, "the regions could use {} millionths", world.peak);
    assert_follows_demand(&world);
    let entries = world.entries;
    world.run(10);
    assert_eq!(world.entries, entries, "a steady state writes nothing");
}

proptest! {
    #[test]
    fn shares_stay_within_the_limit_and_converge(
        seed in any::<u64>(),
        schedule in prop::collection::vec((0..3_usize, event(), 0..12_u32), 1..30),
    ) {
        converges(seed, schedule);
    }
}

/// The new home lowers its own share, and is entitled to more again before that has taken effect.
#[test]
fn home_regains_its_share_at_once_after_a_brief_decrease() {
    use Event::{Cut, Demand, LeaderChange, MoveHome};
    let schedule = vec![
        (EU, Demand(0), 8),
        (EU, Demand(0), 6),
        (EU, Demand(0), 2),
        (EU, Demand(WHOLE), 4),
        (EU, Demand(WHOLE), 3),
        (EU, LeaderChange, 1),
        (US, Demand(WHOLE), 10),
        (AP, Demand(WHOLE), 7),
        (US, Cut(true), 9),
        (AP, Demand(0), 1),
        (AP, Demand(WHOLE), 4),
        (EU, MoveHome(US), 0),
    ];
    converges(15_075_466_238_162_792_787, schedule);
}

#[test]
fn model_detects_nodes_that_outlast_the_settle_time() {
    let mut world = World::new();
    world.node_lease = Duration::from_secs(10);
    world.run(SETTLED);
    assert!(world.peak > WHOLE);
}

#[test]
fn fluctuating_demand_writes_nothing() {
    let mut world = settled([WHOLE, 200_000, 0]);
    let entries = world.entries;
    for demand in [205_000, 190_000, 208_000, 195_000] {
        world.clusters[US].demand = Share(demand);
        world.run(5);
    }
    assert_eq!(world.entries, entries);
}

#[test]
fn region_that_is_cut_off_keeps_its_share_until_it_is_lost() {
    let mut world = settled([0, WHOLE, 0]);
    let held = world.shares()[US];
    assert!(held > 900_000, "{held}");
    world.clusters[US].is_cut_off = true;
    world.set_demands([WHOLE, WHOLE, 0]);
    world.change_leader(EU);
    world.run(10 * SETTLED);
    assert_eq!((world.shares()[US], world.peak), (held, WHOLE));

    world.ok(EU, ControlChange::SetRegionLost { region: region(US), lost: true });
    world.run(SETTLED);
    assert!(world.shares()[EU] > 900_000, "{:?}", world.shares());

    world.clusters[US].is_cut_off = false;
    world.run(SETTLED);
    assert_follows_demand(&world);
}

#[test]
fn promoted_home_divides_only_what_it_has_accounted_for() {
    let mut world = settled([0; 3]);
    let before = world.shares();
    world.clusters[EU].is_cut_off = true;
    world.ok(US, act_on_home(HomeAction::Promote));
    world.set_demands([0, WHOLE, 0]);
    world.run(SETTLED);
    let [eu, us, ap] = world.shares();
    assert_eq!((eu, us + ap, world.peak), (before[EU], before[US] + before[AP], WHOLE));
    assert!(us > before[US] + 250_000, "{us}");

    world.ok(US, ControlChange::SetRegionLost { region: region(EU), lost: true });
    world.run(SETTLED);
    assert!(world.shares()[US] > 900_000, "{:?}", world.shares());
}

#[test]
fn limit_that_is_set_again_behind_a_cut_converges() {
    let mut world = settled([0, WHOLE, 0]);
    world.clusters[US].is_cut_off = true;
    world.ok(EU, set_limit(None));
    world.run(SETTLED);
    world.ok(EU, set_limit(Some((1_000, QuotaScope::Global))));
    assert_eq!(world.shares()[EU], WHOLE);
    world.clusters[US].is_cut_off = false;
    world.set_demands([WHOLE; 3]);
    world.run(SETTLED);
    assert_follows_demand(&world);
}

#[test]
fn region_that_leaves_the_tenant_loses_its_loan_and_gets_no_lease() {
    let mut world = settled([0, 0, WHOLE]);
    let report = Report { key: key(), epoch: 1, serial: 0, in_use: Share(0), demand: Share::WHOLE };
    let leases = |world: &mut World| {
        let (home, now) = (&mut world.clusters[EU], world.now);
        home.planner.respond(&home.machine, &region(AP), vec![report.clone()], now).len()
    };
    assert_eq!(leases(&mut world), 1);
    world.ok(EU, replicate(&[EU, US]));
    assert_eq!(leases(&mut world), 0);
    world.run(SETTLED);
    let [eu, us, _] = world.shares();
    assert_eq!(eu + us, WHOLE);
}

#[test]
fn region_reports_only_for_itself_and_those_behind_it() {
    let mut world = World::linked();
    let allows = |world: &World, at: usize, caller: usize, reporter: usize| {
        may_report(&world.clusters[at].machine, &region(caller), &region(reporter), &region(EU))
    };
    assert!(allows(&world, EU, US, US));
    assert!(!allows(&world, EU, US, AP) && !allows(&world, EU, US, EU) && !allows(&world, US, AP, AP));

    let chain = Routes::chain(&[EU, US, AP].map(region)).expect("a chain");
    for at in [EU, US] {
        let (epoch, legs) = (RouteEpoch(2), chain.legs().collect());
        world.ok(at, ControlChange::SetRoutes { epoch, legs, request_id: String::new() });
    }
    assert!(allows(&world, US, AP, AP) && allows(&world, EU, US, AP) && allows(&world, EU, US, US));
    assert!(!allows(&world, EU, AP, AP) && !allows(&world, US, AP, US) && !allows(&world, US, EU, AP));
}
