//! A global limit holds for a tenant's regions together, and its shares follow the demand.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use meridian_control::ControlMachine;
use meridian_model::GroupId;
use meridian_model::quota::{QuotaKey, QuotaKind, Share};
use meridian_sdk::admin::{LinkChange, RouteShape};
use meridian_sdk::{Message, QuotaChanges};
use tokio::task::JoinSet;

use crate::cluster::{Region, Settings};
use crate::homes::{appears, create, link, linked, name, share};
use crate::wait::until;

/// Messages per second.
const LIMIT: u64 = 40;
/// The number of messages that a flood has in flight.
const SENDERS: u64 = 8;
const TOPIC: &str = "shop/orders";

fn key() -> QuotaKey {
    QuotaKey { resource: "default".parse().expect("a resource"), kind: QuotaKind::PublishMessages }
}

/// The region's share in percent, once all of its nodes know the limit and agree.
fn percent(region: &Region) -> Option<u32> {
    let held = |node: u64| {
        let held = |machine: &ControlMachine| machine.divided_limit(&key()).map(|state| state.held);
        region.registry(node).get(GroupId::CONTROL)?.view().control(held)?
    };
    let shares: Vec<Share> = region.running().into_iter().map(held).collect::<Option<_>>()?;
    shares.iter().all(|share| *share == shares[0]).then(|| shares[0].0 / 10_000)
}

async fn holds(region: &Region, range: std::ops::RangeInclusive<u32>) -> u32 {
    let what = format!("a region holds {range:?} percent");
    until(&what, async || percent(region).filter(|percent| range.contains(percent))).await
}

async fn set_limit(home: &Region) {
    let changes = QuotaChanges::new().set_global(QuotaKind::PublishMessages, LIMIT);
    home.client().admin().set_quotas("default", changes).await.expect("set");
}

/// The home `eu` and `us`, which have split a limit evenly.
async fn limited() -> (Region, Region) {
    let (eu, us) = linked().await;
    share(&eu).await;
    create(&eu, TOPIC, 1).await.expect("created");
    set_limit(&eu).await;
    appears(&us, TOPIC, 1).await;
    holds(&us, 50..=50).await;
    (eu, us)
}

/// Publishes as fast as it may, until it is dropped.
struct Flood {
    acked: Arc<AtomicU64>,
    _senders: JoinSet<()>,
}

impl Flood {
    async fn start(region: &Region) -> Self {
        let producer = region.client().producer(TOPIC).batch_messages_max(1).build().await.expect("opened");
        let (acked, mut senders) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
        for _ in 0..SENDERS {
            let (producer, acked) = (producer.clone(), Arc::clone(&acked));
            senders.spawn(async move {
                loop {
                    producer.send(Message::new("an order")).await.expect("taken").await.expect("stored");
                    acked.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        Self { acked, _senders: senders }
    }

    fn acked(&self) -> u64 {
        self.acked.load(Ordering::Relaxed)
    }
}

/// TEN-1 across regions.
#[tokio::test(flavor = "multi_thread")]
async fn global_limit_follows_the_demand_and_holds_for_the_sum() {
    let (eu, us) = limited().await;
    let in_us = Flood::start(&us).await;
    holds(&us, 90..=98).await;
    let quotas = us.client().admin().quotas("default").await.expect("shown");
    assert!(quotas.iter().any(|quota| quota.region_limit > Some(LIMIT / 2)), "{quotas:?}");

    let (begun, before) = (Instant::now(), in_us.acked());
    let in_eu = Flood::start(&eu).await;
    let assert_within_limit = || {
        let acked = in_eu.acked() + in_us.acked() - before;
        // The burst, and the messages that were admitted but not yet acked at the start.
        let allowed = 1.05 * LIMIT as f64 * begun.elapsed().as_secs_f64() + (LIMIT + 2 * SENDERS) as f64;
        assert!(acked as f64 <= allowed, "{acked} messages in {:?}", begun.elapsed());
    };
    until("both regions have used an equal share", async || {
        assert_within_limit();
        let is_even = [&eu, &us].into_iter().all(|region| percent(region).is_some_and(|share| share >= 45));
        (is_even && in_eu.acked() >= 5 * LIMIT).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn region_that_is_cut_off_keeps_its_lease_until_it_is_lost() {
    let (eu, us) = limited().await;
    let in_us = Flood::start(&us).await;
    let held = holds(&us, 90..=98).await;
    for (region, other) in [(&us, "eu"), (&eu, "us")] {
        let pause = LinkChange { paused: Some(true), ..LinkChange::default() };
        region.client().admin().update_link(&name(other), pause).await.expect("paused");
    }
    let (in_eu, before) = (Flood::start(&eu).await, in_us.acked());
    // At the home's small share this takes longer than the home waits for a silent region.
    until("the home has published with what it has", async || {
        assert!(percent(&us).is_none_or(|share| share >= held), "{:?}", percent(&us));
        assert!(percent(&eu).is_none_or(|share| share <= 100 - held), "{:?}", percent(&eu));
        (in_eu.acked() >= 20).then_some(())
    })
    .await;
    assert!(in_us.acked() - before > in_eu.acked(), "the region that is cut off goes on");

    eu.client().admin().fail_over(&name("us")).await.expect("marked as lost");
    holds(&eu, 100..=100).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_pass_through_a_relay_and_follow_the_home() {
    let (eu, us) = linked().await;
    let ap = Region::start_with(Settings { geo: Some("ap"), ..Settings::default() }).await;
    link(&us, &ap, "ap").await;
    link(&ap, &us, "us").await;
    let all = ["eu", "us", "ap"].map(name);
    for region in [&eu, &us, &ap] {
        region.client().admin().set_routes(&RouteShape::Chain(all.to_vec()), 2).await.expect("set");
    }
    let admin = eu.client().admin();
    admin.create_namespace("default", "shop").await.expect("created");
    admin.set_namespace_regions("", "shop", &all, None, None).await.expect("replicated");
    create(&eu, TOPIC, 1).await.expect("created");
    set_limit(&eu).await;
    holds(&ap, 33..=33).await;

    admin.move_home("default", &name("ap")).await.expect("handed over");
    until("the old home follows the new one", async || {
        let homes = admin.list_homes().await.ok()?.homes;
        (homes.first()?.home == name("ap")).then_some(())
    })
    .await;
    let _flood = Flood::start(&eu).await;
    holds(&eu, 90..=97).await;
}
