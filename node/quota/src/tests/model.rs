//! TEN-1 on a model of a region, with delayed and lost messages, coordinator changes and dead nodes.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use meridian_model::NodeId;
use meridian_model::quota::QuotaKind;
use parking_lot::Mutex;
use proptest::prelude::*;
use tokio::time::Instant;

use super::{State, key, topic};
use crate::coordinator::Coordinator;
use crate::ledger::{Ledger, Waiter};
use crate::limits::Limit;
use crate::measurement::Sizes;
use crate::protocol::{CALL_MAX, Grants, Holder, Report};
use crate::reporter::Reporter;
use crate::{Cost, Direction, Quotas};

/// Bytes per second.
const LIMIT: u64 = 10_000;
const STEP: Duration = Duration::from_millis(10);
const STEPS_PER_SECOND: usize = 100;
const STEPS: usize = 20 * STEPS_PER_SECOND;
/// An offered load that no share satisfies, in bytes per step.
const FLOOD: u64 = 10 * LIMIT;

/// What a node is offered.
#[derive(Clone, Copy, Debug)]
struct Load {
    bytes_per_step: u64,
    batch: u64,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Election,
    /// The node is dead for this many steps, and then starts empty.
    Crash(usize, usize),
    /// The node's messages are lost for this many steps.
    Isolate(usize, usize),
    Offer(usize, Load),
}

/// The fate of a message: its delay in steps, or `None` if it is lost.
type Fate = Option<usize>;

enum Message {
    Report(Report),
    Grants(Holder, u64, Grants),
}

struct Node {
    holder: Holder,
    quotas: Arc<Quotas>,
    ledger: Arc<Mutex<Ledger>>,
    reporter: Reporter,
    /// The sequence number and time of the unanswered report.
    outstanding: Option<(u64, Instant)>,
    due: Instant,
    load: Load,
    offered: u64,
    waiter: Option<(Waiter, u64)>,
    dead_until: usize,
    isolated_until: usize,
}

impl Node {
    fn start(holder: Holder, state: &State, load: Load, now: Instant) -> Self {
        let quotas = Quotas::with(holder.node, None);
        quotas.set_limits(state.limits.clone(), true);
        let (ledger, reporter) = (quotas.ledger(&topic("a")), Reporter::new(holder, now));
        let (outstanding, waiter, offered, dead_until, isolated_until) = (None, None, 0, 0, 0);
        Self {
            holder,
            quotas,
            ledger,
            reporter,
            outstanding,
            due: now,
            load,
            offered,
            waiter,
            dead_until,
            isolated_until,
        }
    }

    /// Publishes like one stream, and returns the admitted bytes.
    fn publish(&mut self, now: Instant) -> u64 {
        let (topic, mut ledger, mut admitted) = (topic("a"), self.ledger.lock(), 0);
        self.offered += self.load.bytes_per_step;
        loop {
            if let Some((waiter, bytes)) = &mut self.waiter {
                if ledger.poll(&topic, waiter, now).is_some() {
                    return admitted;
                }
                admitted += *bytes;
                self.waiter = None;
            }
            let cost = Cost { bytes: self.load.batch, messages: 1 };
            let Some(left) = self.offered.checked_sub(cost.bytes) else { return admitted };
            self.offered = left;
            match ledger.admit(&topic, Direction::Publish, cost, now) {
                true => admitted += cost.bytes,
                false => self.waiter = Some((ledger.waiter(Direction::Publish, cost), cost.bytes)),
            }
        }
    }

    fn finish(&mut self, grants: Option<Grants>, now: Instant) {
        if let Some((_, sent)) = self.outstanding.take() {
            self.due = self.reporter.finish(&self.quotas, grants, sent, now);
        }
    }

    fn report(&mut self, now: Instant) -> Option<Report> {
        if self.outstanding.is_some_and(|(_, sent)| now < sent + CALL_MAX) {
            return None;
        }
        self.finish(None, now);
        let is_early = pin!(self.quotas.reporter.notified()).enable();
        if !is_early && now < self.due {
            return None;
        }
        let report = self.reporter.report(&self.quotas, &Sizes::default(), now);
        self.outstanding = Some((report.sequence, now));
        Some(report)
    }
}

struct Model {
    state: State,
    coordinator: Coordinator,
    nodes: Vec<Node>,
    /// Each message with the step at which it arrives.
    network: Vec<(usize, Message)>,
    fates: std::iter::Cycle<std::vec::IntoIter<Fate>>,
}

impl Model {
    fn send(&mut self, node: usize, message: Message, step: usize) {
        let delay = self.fates.next().flatten().filter(|_| step >= self.nodes[node].isolated_until);
        self.network.extend(delay.map(|delay| (step + delay, message)));
    }

    fn deliver(&mut self, message: Message, step: usize, now: Instant) {
        match message {
            // It reaches the current coordinator, whichever it was sent to.
            Message::Report(report) => {
                let (holder, sequence) = (report.holder, report.sequence);
                if let Some(grants) = self.coordinator.report(report, &self.state, now) {
                    self.send(holder.node.0 as usize, Message::Grants(holder, sequence, grants), step);
                }
            }
            Message::Grants(holder, sequence, grants) => {
                let node = &mut self.nodes[holder.node.0 as usize];
                if node.holder == holder && node.outstanding.is_some_and(|(awaited, _)| awaited == sequence) {
                    node.finish(Some(grants), now);
                }
            }
        }
    }

    fn apply(&mut self, event: Event, step: usize, now: Instant) {
        let count = self.nodes.len();
        match event {
            Event::Election => self.coordinator = Coordinator::new(self.coordinator.term() + 1, now),
            Event::Crash(node, steps) => {
                let node = &mut self.nodes[node % count];
                let holder = Holder { run: node.holder.run + 1, ..node.holder };
                *node = Node { dead_until: step + steps, ..Node::start(holder, &self.state, node.load, now) };
            }
            Event::Isolate(node, steps) => self.nodes[node % count].isolated_until = step + steps,
            Event::Offer(node, load) => {
                let node = &mut self.nodes[node % count];
                (node.load, node.offered) = (load, 0);
            }
        }
    }
}

/// Returns the bytes that the region admitted in each step.
fn run(state: State, loads: &[Load], events: &[(usize, Event)], fates: Vec<Fate>) -> Vec<u64> {
    // Ledgers note the real time when they are created, so the model's time must be ahead of it.
    let start = Instant::now() + Duration::from_secs(3_600);
    let node =
        |(load, id): (&Load, u64)| Node::start(Holder { node: NodeId(id), run: 0 }, &state, *load, start);
    let nodes = loads.iter().zip(0..).map(node).collect();
    let (coordinator, fates) = (Coordinator::new(1, start), fates.into_iter().cycle());
    let mut model = Model { state, coordinator, nodes, network: Vec::new(), fates };
    let mut admitted = vec![0; STEPS];
    for (step, bytes) in admitted.iter_mut().enumerate() {
        let now = start + STEP * step as u32;
        for (_, event) in events.iter().filter(|(at, _)| *at == step) {
            model.apply(*event, step, now);
        }
        for node in 0..loads.len() {
            if step >= model.nodes[node].dead_until {
                *bytes += model.nodes[node].publish(now);
                if let Some(report) = model.nodes[node].report(now) {
                    model.send(node, Message::Report(report), step);
                }
            }
        }
        while let Some(due) = model.network.iter().position(|(at, _)| *at <= step) {
            let (_, message) = model.network.remove(due);
            model.deliver(message, step, now);
        }
    }
    admitted
}

fn state(nodes: usize) -> State {
    State::new(nodes, &[("acme", QuotaKind::PublishBytes, LIMIT)])
}

/// The most by which any window exceeds 105 % of the limit, in bytes.
fn largest_burst(admitted: &[u64]) -> u64 {
    let per_step = LIMIT * 105 / 100 / STEPS_PER_SECOND as u64;
    let excess = admitted.iter().scan(0_u64, |excess, bytes| {
        *excess = excess.saturating_sub(per_step) + bytes;
        Some(*excess)
    });
    excess.max().unwrap_or(0)
}

/// The fewest bytes in any ten seconds from this second on.
fn least_in_ten_seconds(admitted: &[u64], from: usize) -> u64 {
    let windows = admitted[from * STEPS_PER_SECOND..].windows(10 * STEPS_PER_SECOND).step_by(10);
    windows.map(|window| window.iter().sum::<u64>()).min().unwrap_or(0)
}

fn load(batch_max: u64) -> impl Strategy<Value = Load> {
    let bytes_per_step = prop_oneof![Just(0_u64), 1..25_u64, Just(FLOOD)];
    (bytes_per_step, 20..=batch_max).prop_map(|(bytes_per_step, batch)| Load { bytes_per_step, batch })
}

fn event(batch_max: u64) -> impl Strategy<Value = (usize, Event)> {
    let event = prop_oneof![
        Just(Event::Election),
        (0..4_usize, 100..600_usize).prop_map(|(node, steps)| Event::Crash(node, steps)),
        (0..4_usize, 10..600_usize).prop_map(|(node, steps)| Event::Isolate(node, steps)),
        (0..4_usize, load(batch_max)).prop_map(|(node, load)| Event::Offer(node, load)),
    ];
    (0..STEPS, event)
}

fn fate() -> impl Strategy<Value = Fate> {
    prop_oneof![8 => (0..5_usize).prop_map(Some), 2 => (5..400_usize).prop_map(Some), 1 => Just(None::<usize>)]
}

/// The largest batch, the loads and the events of a run with faults.
fn faulty_run() -> impl Strategy<Value = (u64, Vec<Load>, Vec<(usize, Event)>)> {
    prop_oneof![3 => Just(100_u64), 1 => Just(3 * LIMIT)].prop_flat_map(|batch_max| {
        let loads = prop::collection::vec(load(batch_max), 1..=4);
        (Just(batch_max), loads, prop::collection::vec(event(batch_max), 0..16))
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn no_window_exceeds_the_limit_under_faults(
        (batch_max, loads, events) in faulty_run(),
        fates in prop::collection::vec(fate(), 1..50),
    ) {
        let burst = largest_burst(&run(state(loads.len()), &loads, &events, fates));
        prop_assert!(burst <= LIMIT + batch_max * loads.len() as u64, "a burst of {}", burst);
    }

    #[test]
    fn backlog_gets_ninety_percent_without_faults(
        mut loads in prop::collection::vec(load(200), 1..=4),
        fates in prop::collection::vec((0..2_usize).prop_map(Some), 1..10),
    ) {
        loads[0].bytes_per_step = FLOOD;
        let least = least_in_ten_seconds(&run(state(loads.len()), &loads, &[], fates), 2);
        prop_assert!(least >= 9 * LIMIT, "only {} in ten seconds", least);
    }
}

const FLOODS: [Load; 3] = [Load { bytes_per_step: FLOOD, batch: 100 }; 3];

#[test]
fn survivors_get_the_share_of_a_dead_coordinator() {
    let events = [(200, Event::Crash(0, STEPS)), (250, Event::Election)];
    assert!(least_in_ten_seconds(&run(state(3), &FLOODS, &events, vec![Some(1)]), 6) >= 9 * LIMIT);
}

#[test]
fn limit_per_node_exceeds_the_bound() {
    let mut state = state(3);
    state
        .limits
        .insert(&key("acme", QuotaKind::PublishBytes), Limit { fallback: 1.0, ..Limit::new(LIMIT, 3) });
    assert!(largest_burst(&run(state, &FLOODS, &[], vec![Some(1)])) > 10 * LIMIT);
}
