//! Meters on paused time, with reporters that call a coordinator directly.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meridian_model::quota::QuotaKind::{
    self, Backlog, Connections, DeliverBytes, Producers, PublishBytes, PublishMessages, Storage,
};
use meridian_model::{GroupId, NodeId, ProducerId};
use meridian_proto::v1::ErrorReason;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{State, key, topic};
use crate::Direction::Publish;
use crate::coordinator::Coordinator;
use crate::measurement::Sizes;
use crate::protocol::{Holder, PartitionSize};
use crate::reporter::Reporter;
use crate::{Cost, Meter, Quotas};

fn seconds(seconds: f64) -> Duration {
    Duration::from_secs_f64(seconds)
}

fn bytes(bytes: u64) -> Cost {
    Cost { bytes, messages: 1 }
}

struct Node {
    quotas: Arc<Quotas>,
    sizes: Arc<Sizes>,
    reporter: JoinHandle<()>,
}

struct Region {
    nodes: Vec<Node>,
    shared: Arc<Mutex<(Coordinator, State)>>,
}

async fn report(quotas: Arc<Quotas>, sizes: Arc<Sizes>, shared: Arc<Mutex<(Coordinator, State)>>) {
    let mut reporter = Reporter::new(Holder { node: quotas.own, run: 0 }, Instant::now());
    loop {
        let now = Instant::now();
        let report = reporter.report(&quotas, &sizes, now);
        let grants = {
            let mut shared = shared.lock();
            let (coordinator, state) = &mut *shared;
            coordinator.report(report, &*state, now)
        };
        let due = reporter.finish(&quotas, grants, now, now);
        sleep(seconds(0.005)).await;
        let _ = timeout_at(due, quotas.reporter.notified()).await;
    }
}

impl Region {
    /// Three nodes whose coordinator has been in office for a while.
    async fn start(quotas: &[(&str, QuotaKind, u64)]) -> Self {
        let shared = Arc::new(Mutex::new((Coordinator::new(1, Instant::now()), State::new(3, &[]))));
        let node = |id| {
            let (quotas, sizes) = (Quotas::with(NodeId(id), None), Arc::<Sizes>::default());
            let reporter = tokio::spawn(report(Arc::clone(&quotas), Arc::clone(&sizes), Arc::clone(&shared)));
            Node { quotas, sizes, reporter }
        };
        let nodes = (0..3).map(node).collect();
        let region = Self { nodes, shared };
        region.set(quotas);
        sleep(seconds(2.0)).await;
        region
    }

    fn set(&self, quotas: &[(&str, QuotaKind, u64)]) {
        let state = State::new(3, quotas);
        self.nodes.iter().for_each(|node| node.quotas.set_limits(state.limits.clone(), true));
        self.shared.lock().1 = state;
    }

    fn meter(&self, node: usize, name: &str) -> Meter {
        self.nodes[node].quotas.meter(&topic(name))
    }

    /// Publishes batches of `size` bytes as fast as they are admitted, and counts their bytes.
    fn flood(&self, node: usize, name: &str, size: u64) -> Arc<AtomicU64> {
        let (meter, admitted) = (self.meter(node, name), Arc::<AtomicU64>::default());
        let counter = Arc::clone(&admitted);
        tokio::spawn(async move {
            loop {
                meter.charge(Publish, bytes(size)).await;
                counter.fetch_add(size, Ordering::Relaxed);
            }
        });
        admitted
    }

    fn set_size(&self, node: usize, group: u64, storage: u64, backlog: Option<u64>) {
        self.nodes[node].sizes.lock().insert(GroupId(group), PartitionSize { storage, backlog });
    }

    fn usage(&self, resource: &str, kind: QuotaKind) -> Option<u64> {
        self.shared.lock().0.usage(&key(resource, kind), Instant::now())
    }
}

/// What a counter gains in the next `time` seconds.
async fn gain(counter: &AtomicU64, time: f64) -> u64 {
    let before = counter.load(Ordering::Relaxed);
    sleep(seconds(time)).await;
    counter.load(Ordering::Relaxed) - before
}

#[tokio::test(start_paused = true)]
async fn backlogged_node_reaches_a_steady_fair_share_within_a_second() {
    let region = Region::start(&[("acme", PublishBytes, 10_000)]).await;
    region.flood(0, "a", 100);
    sleep(seconds(3.1)).await;
    let late = region.flood(1, "b", 100);
    sleep(seconds(1.0)).await;
    for _ in 0..10 {
        let admitted = gain(&late, 1.0).await;
        assert!((4_800..=5_200).contains(&admitted), "{admitted}");
    }
    let usage = region.usage("acme", PublishBytes).unwrap();
    assert!((9_500..=10_500).contains(&usage), "{usage}");
}

#[tokio::test(start_paused = true)]
async fn one_message_a_second_is_shared_by_three_nodes() {
    let region = Region::start(&[("acme", PublishMessages, 1)]).await;
    let counters = [0, 1, 2].map(|node| region.flood(node, "a", 1));
    sleep(seconds(90.0)).await;
    for admitted in counters.map(|counter| counter.load(Ordering::Relaxed)) {
        assert!((28..=32).contains(&admitted), "{admitted}");
    }
}

#[tokio::test(start_paused = true)]
async fn oversized_batches_pass_several_limits_at_the_full_rate() {
    let limits = ["acme", "acme/prod", "acme/prod/a"].map(|resource| (resource, PublishBytes, 1_000));
    let region = Region::start(&limits).await;
    assert_eq!(gain(&region.flood(0, "a", 5_000), 52.0).await, 50_000);
}

#[tokio::test(start_paused = true)]
async fn slow_topic_does_not_hold_up_its_tenant() {
    let region = Region::start(&[("acme", PublishBytes, 10_000), ("acme/prod/a", PublishBytes, 10)]).await;
    let (slow, fast) = (region.flood(0, "a", 5_000), region.flood(0, "b", 100));
    assert!(gain(&fast, 10.0).await >= 95_000);
    assert_eq!(slow.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn try_charge_names_the_limit_and_never_overtakes() {
    let region = Region::start(&[("acme", PublishBytes, 1_000), ("acme/prod", PublishMessages, 1_000)]).await;
    region.flood(0, "a", 5_000);
    sleep(seconds(2.0)).await;
    let meter = region.meter(0, "b");
    let throttle = meter.try_charge(Publish, bytes(1)).unwrap_err();
    assert_eq!((throttle.key, throttle.limit), (key("acme", PublishBytes), 1_000));
    assert!(throttle.wait > seconds(1.5) && throttle.wait < seconds(3.0), "{:?}", throttle.wait);
    assert_eq!(meter.rate(Publish), (Some(1_000), Some(1_000)));
    assert_eq!(region.nodes[0].quotas.counters()[0].1.throttled, 1);
}

#[tokio::test(start_paused = true)]
async fn cancelled_waiter_leaves_exactly_one_full_bucket() {
    let region = Region::start(&[("acme", PublishBytes, 1_000)]).await;
    let meter = region.meter(0, "a");
    assert!(timeout(seconds(8.0), meter.charge(Publish, bytes(100_000))).await.is_err());
    assert!(meter.try_charge(Publish, bytes(950)).is_ok());
    assert!(meter.try_charge(Publish, bytes(50)).is_err());
}

#[tokio::test(start_paused = true)]
async fn waiters_follow_changed_added_and_removed_quotas() {
    let region = Region::start(&[("acme", PublishBytes, 1)]).await;
    let wait = || {
        let meter = region.meter(0, "a");
        tokio::spawn(async move { meter.charge(Publish, bytes(1_000)).await })
    };
    let waiters = [wait(), wait(), wait()];
    sleep(seconds(2.0)).await;
    assert!(!waiters.iter().any(JoinHandle::is_finished));
    region.set(&[("acme", PublishBytes, 100_000), ("acme/prod/a", PublishBytes, 100_000)]);
    sleep(seconds(0.5)).await;
    assert!(waiters.iter().all(JoinHandle::is_finished));

    region.set(&[("acme", PublishBytes, 1)]);
    let waiter = wait();
    sleep(seconds(2.0)).await;
    assert!(!waiter.is_finished());
    region.set(&[]);
    timeout(seconds(0.01), waiter).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn idle_keys_are_dropped() {
    let region = Region::start(&[("acme", DeliverBytes, 1_000)]).await;
    region.meter(0, "a").charge(crate::Direction::Deliver, bytes(500)).await;
    assert_eq!(region.shared.lock().0.demands().len(), 1);
    sleep(seconds(11.0)).await;
    assert!(region.nodes[0].quotas.claims(Instant::now()).is_empty());
    assert!(region.shared.lock().0.demands().is_empty());
}

#[tokio::test(start_paused = true)]
async fn storage_overshoots_by_at_most_one_batch_per_node() {
    let region = Region::start(&[("acme", Storage, 100_000)]).await;
    let (mut stored, mut refusals) = ([0; 3], 0);
    for node in (0..3).cycle().take(300) {
        match region.meter(node, "a").reserve_space(1_000).await {
            Ok(()) => stored[node] += 1_000,
            Err(failure) => {
                assert_eq!(failure.reason(), ErrorReason::QuotaExceeded);
                refusals += 1;
            }
        }
        region.set_size(node, node as u64 + 1, stored[node], None);
    }
    let total: u64 = stored.iter().sum();
    assert!((100_000..=103_000).contains(&total) && refusals > 0, "{total}");
}

#[tokio::test(start_paused = true)]
async fn moved_partition_counts_once_and_keeps_its_backlog() {
    let region = Region::start(&[("acme/prod", Backlog, 500)]).await;
    region.set_size(0, 1, 900, Some(500));
    sleep(seconds(1.1)).await;
    region.nodes[0].sizes.lock().clear();
    region.set_size(1, 1, 900, None);
    sleep(seconds(1.1)).await;
    assert_eq!((region.usage("acme", Storage), region.usage("acme/prod", Backlog)), (Some(900), Some(500)));
    let meter = region.meter(1, "a");
    assert_eq!(meter.reserve_space(1).await.unwrap_err().metadata["quota"], "backlog");
    region.set_size(1, 1, 900, Some(0));
    sleep(seconds(0.3)).await;
    assert!(meter.reserve_space(1).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn producer_counts_once_and_lingers() {
    let region = Region::start(&[("acme", Producers, 1)]).await;
    let (first, second) = (ProducerId::from_u128(1), ProducerId::from_u128(2));
    let meters = [0, 1, 2].map(|node| region.meter(node, "a"));
    let slots = [meters[0].producer(first).await.unwrap(), meters[1].producer(first).await.unwrap()];
    assert!(slots.iter().all(Option::is_some));
    assert_eq!(region.usage("acme", Producers), Some(1));
    drop(slots);
    sleep(seconds(1.5)).await;
    assert_eq!(meters[2].producer(second).await.unwrap_err().reason(), ErrorReason::QuotaExceeded);
    sleep(seconds(3.0)).await;
    assert!(meters[2].producer(second).await.unwrap().is_some());
    assert!(meters[2].connection(1).await.unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn connections_of_different_nodes_count_separately() {
    let region = Region::start(&[("acme", Connections, 1)]).await;
    let slot = region.meter(0, "a").connection(1).await.unwrap();
    assert_eq!(region.meter(1, "a").connection(1).await.unwrap_err().reason(), ErrorReason::QuotaExceeded);
    drop(slot);
    sleep(seconds(0.05)).await;
    assert!(region.meter(1, "a").connection(1).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn hard_limit_without_a_coordinator_is_unavailable() {
    let region = Region::start(&[("acme", Storage, 1_000)]).await;
    region.nodes[0].reporter.abort();
    assert_eq!(region.meter(0, "a").reserve_space(1).await.unwrap_err().reason(), ErrorReason::Unavailable);
}
