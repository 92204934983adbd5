//! Simulates several linked regions on one thread, while links are cut and leaders and whole regions die.
//!
//! In the end every replica of every region must have every message once and in order (GEO-1 to GEO-3).

mod nemesis;
mod operated;
mod people;
mod plan;
mod reading;
mod scene;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use meridian_checker::{DeliveryFault, DeliveryReport, check_delivery};
use turmoil::Sim;

use crate::course::drive;
use crate::node::Machine;
use crate::outcome::Outcome;
use crate::plant::Plant;
use crate::run::{LOOK_EVERY, Spec, look_who_leads, world};
use crate::trace::Trace;
use nemesis::Nemesis;
pub(crate) use operated::operate;
use plan::Plan;
use scene::Scene;

/// What is known when the virtual time is over.
pub(crate) struct Seen {
    hash: String,
    records: u64,
    report: DeliveryReport,
    faults: BTreeMap<&'static str, u64>,
    elections: u64,
    virtual_time: Duration,
    problems: Vec<String>,
}

pub(crate) fn simulate(spec: &Spec, trace: Arc<Trace>) -> Result<Seen> {
    let scene = Scene::new(Plan::of(spec.seed, spec.regions as usize, spec.seconds * 1_000), trace);
    let plan = &scene.plan;
    let mut sim = world(plan.seed, plan.near_ms, plan.random_order);
    let machine =
        |place| Machine::new(plan.site(place, spec.plant == Plant::LyingDisks), Arc::clone(&scene.trace));
    let machines: Vec<Arc<Machine>> = plan.nodes().map(machine).collect();
    let hosts = plan.hosts();
    for (machine, host) in machines.iter().zip(&hosts) {
        let machine = Arc::clone(machine);
        sim.host(host.as_str(), move || Arc::clone(&machine).run());
    }
    for region in 0..plan.regions {
        sim.client(plan.people(region), people::publish(Arc::clone(&scene), region));
    }
    sim.client(plan::BOSS, people::supervise(Arc::clone(&scene)));
    part(&sim, plan);

    let (mut nemesis, mut elections) = (Nemesis::new(&scene, machines.clone()), BTreeSet::new());
    drive(&mut sim, &scene.course, plan.work_ms, |sim, step, at_ms| {
        if at_ms == Some(0) && spec.plant == Plant::LyingDisks {
            machines.iter().for_each(|machine| machine.begin_lying());
        }
        if let Some(at_ms) = at_ms {
            nemesis.act(sim, at_ms);
        }
        if step % LOOK_EVERY == 0 {
            look_who_leads(&machines, &mut elections);
        }
    });
    let virtual_time = sim.elapsed();
    machines.iter().for_each(|machine| machine.stopped());
    drop(sim);
    let (hash, records) = scene.trace.finish();
    let report = check_delivery(&scene.acked(), &scene.read());
    let (faults, elections) = (nemesis.installed().clone(), elections.len() as u64);
    Ok(Seen { hash, records, report, faults, elections, virtual_time, problems: scene.course.problems() })
}

/// Regions are far from each other.
fn part(sim: &Sim<'_>, plan: &Plan) {
    let hosts = plan.hosts();
    for a in plan.nodes() {
        for b in plan.nodes().filter(|b| *b > a && plan.region_of(a) != plan.region_of(*b)) {
            let far = Duration::from_millis(plan.far_ms);
            sim.set_link_latency(hosts[a].as_str(), hosts[b].as_str(), far);
            sim.set_link_max_message_latency(hosts[a].as_str(), hosts[b].as_str(), far);
        }
    }
}

fn name(fault: &DeliveryFault) -> &'static str {
    match fault {
        DeliveryFault::Lost { .. } => "lost",
        DeliveryFault::Doubled { .. } => "duplicate",
        DeliveryFault::OutOfOrder { .. } => "out-of-order",
        DeliveryFault::Unexpected { .. } => "unexpected",
        DeliveryFault::Ambiguous { .. } => "ambiguous",
    }
}

impl Seen {
    pub(crate) fn judge(self, spec: &Spec, begun: Instant) -> Outcome {
        let pass = self.report.is_pass() && self.problems.is_empty();
        let mut anomalies = BTreeMap::new();
        for fault in &self.report.faults {
            *anomalies.entry(name(fault).to_owned()).or_default() += 1;
        }
        let mut reasons = self.problems;
        reasons.extend(self.report.faults.iter().take(5).map(ToString::to_string));
        Outcome {
            seed: spec.seed,
            regions: spec.regions,
            plant: spec.plant,
            events: Vec::new(),
            tenants: None,
            pass,
            reasons,
            anomalies,
            hash: self.hash,
            records: self.records,
            faults: self.faults.into_iter().map(|(name, count)| (name.to_owned(), count)).collect(),
            acked: self.report.published,
            delivered: 0,
            searched: 0,
            trimmed: 0,
            elections: self.elections,
            virtual_time: self.virtual_time,
            wall_time: begun.elapsed(),
            report: self.report.to_string(),
        }
    }
}
