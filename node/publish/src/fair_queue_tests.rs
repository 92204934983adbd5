//! Tests the fair queue in front of a model of a node that serves batches in order at a fixed rate.

use super::*;

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;
/// The model's capacity, about 200 MB/s.
const BYTES_PER_MS: u64 = 200 * KIB;
/// What a flooding tenant may have in flight by its own limits.
const CREDIT: u64 = 64 * MIB;

fn claim(tenant: &str, cost: u64) -> Claim {
    Claim { tenant: tenant.into(), cost }
}

/// A tenant whose streams each offer one batch at a time.
#[derive(Default)]
struct Load {
    weight: u32,
    cost: u64,
    streams: usize,
    /// If set, one batch is offered at this interval. Otherwise the tenant floods.
    every_ms: Option<u64>,
    waiting: usize,
    in_flight: u64,
    /// These three leave out the first two seconds.
    served: u64,
    waits: u64,
    latency_ms_max: u64,
}

fn flood(weight: u32, cost: u64, streams: usize) -> Load {
    Load { weight, cost, streams, ..Load::default() }
}

/// Runs the loads for seven seconds.
fn run(loads: &mut [Load]) {
    let (mut queue, mut node, mut capacity) = (FairQueue::new(), VecDeque::new(), 0);
    for ms in 0..7_000 {
        let (now, is_measured) = (Duration::from_millis(ms), ms >= 2_000);
        for (number, load) in loads.iter_mut().enumerate() {
            let mut batches = load.every_ms.map_or(u64::MAX, |every| u64::from(ms.is_multiple_of(every)));
            while batches > 0 && load.waiting < load.streams && load.in_flight < CREDIT {
                batches -= 1;
                load.in_flight += load.cost;
                if queue.offer(&claim(&number.to_string(), load.cost), load.weight, now, || (number, ms)) {
                    node.push_back((number, ms));
                } else {
                    load.waiting += 1;
                    load.waits += u64::from(is_measured);
                }
            }
        }
        capacity = if node.is_empty() { 0 } else { capacity + BYTES_PER_MS };
        while let Some((number, since)) = node.front().copied().filter(|(of, _)| loads[*of].cost <= capacity)
        {
            node.pop_front();
            let load = &mut loads[number];
            capacity -= load.cost;
            load.in_flight -= load.cost;
            if is_measured {
                load.served += load.cost;
                load.latency_ms_max = load.latency_ms_max.max(ms - since);
            }
            for (_, (started, since)) in queue.release(&claim(&number.to_string(), load.cost), now) {
                loads[started].waiting -= 1;
                node.push_back((started, since));
            }
        }
    }
}

#[test]
fn backlogged_tenants_share_by_weight_whatever_their_batches_and_streams() {
    let cases = [
        [flood(1, 64 * KIB, 1), flood(3, 64 * KIB, 1)],
        [flood(1, 64 * KIB, 50), flood(3, 16 * KIB, 1)],
        [flood(1, MIB, 8), flood(1, 9 * KIB, 1)],
        [flood(4, MIB, 1), flood(1, 9 * KIB, 100)],
    ];
    for (case, mut loads) in cases.into_iter().enumerate() {
        run(&mut loads);
        let weights: u64 = loads.iter().map(|load| u64::from(load.weight)).sum();
        for load in &loads {
            let share = 5_000 * BYTES_PER_MS * u64::from(load.weight) / weights;
            assert!(load.served >= share * 95 / 100, "case {case}: {} of {share}", load.served);
        }
    }
}

#[test]
fn light_tenant_never_waits_and_meets_a_short_queue() {
    for cost in [9 * KIB, MIB] {
        let mut loads = [flood(1, cost, 16), Load { every_ms: Some(2), ..flood(1, 40 * KIB, 1) }];
        run(&mut loads);
        let [heavy, light] = loads;
        assert_eq!(light.waits, 0);
        assert!(light.latency_ms_max <= 40, "{} ms beside batches of {cost}", light.latency_ms_max);
        assert!(heavy.served + light.served >= 5_000 * BYTES_PER_MS * 98 / 100, "the node stays busy");
    }
}

#[test]
fn only_tenant_never_waits() {
    let mut loads = [flood(1, MIB, 1)];
    run(&mut loads);
    assert_eq!(loads[0].waits, 0);
    assert!(loads[0].latency_ms_max > 300, "its whole credit is in flight");
}

#[test]
fn stalled_tenant_does_not_stop_another() {
    let (mut queue, now) = (FairQueue::new(), Duration::ZERO);
    assert!(queue.offer(&claim("stalled", 100 * MIB), 1, now, || 0));
    let large = claim("other", 2 * MIB);
    assert!(queue.offer(&large, 1, now, || 0));
    for number in 1..20 {
        assert!(!queue.offer(&large, 1, now, || number));
    }
    for number in 1..20 {
        let started: Vec<_> = queue.release(&large, now).into_iter().map(|(_, waiter)| waiter).collect();
        assert_eq!(started, [number]);
    }
}

#[test]
fn waiters_proceed_once_the_other_tenant_is_inactive() {
    let (mut queue, batch) = (FairQueue::new(), claim("busy", MIB));
    assert!(!queue.touch(&"reader".into(), 1, Duration::ZERO));
    let passed = (0..10).filter(|_| queue.offer(&batch, 1, Duration::ZERO, || ())).count();
    assert_eq!(passed, 1);
    assert_eq!(queue.release(&batch, ACTIVE_FOR).len(), 9);
    assert_eq!((queue.tenants.len(), queue.total_weight), (1, 1));
}
