//! A run of two linked regions whose load, faults and checks are those of operator events.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Result, ensure};
use meridian_history::{Header, Recorder};
use meridian_sdk::Client;
use meridian_workload::Region;

use super::plan::{BOSS, Plan};
use super::scene::Scene;
use super::{part, people};
use crate::course::{Stage, drive};
use crate::node::Machine;
use crate::operators::{Executor, Setting};
use crate::outcome::Outcome;
use crate::run::{LOOK_EVERY, Spec, look_who_leads, world};
use crate::trace::{Trace, now_ns};

/// Runs the events of a spec. The outcome lacks its wall time.
pub(crate) fn operate(spec: &Spec, trace: Arc<Trace>) -> Result<Outcome> {
    ensure!(spec.regions == 2, "operator events need one region or two");
    let scene = Scene::new(Plan::of(spec.seed, 2, 0), Arc::clone(&trace));
    let plan = &scene.plan;
    let mut sim = world(plan.seed, plan.near_ms, plan.random_order);
    let machines: Vec<Arc<Machine>> =
        plan.nodes().map(|place| Machine::new(plan.site(place, false), Arc::clone(&trace))).collect();
    let hosts = plan.hosts()[plan.nodes()].to_vec();
    for (machine, host) in machines.iter().zip(&hosts) {
        let machine = Arc::clone(machine);
        sim.host(host.as_str(), move || Arc::clone(&machine).run());
    }
    sim.client(BOSS, supervise(Arc::clone(&scene)));
    part(&sim, plan);
    let setting = Setting {
        seed: spec.seed,
        events: spec.events.clone(),
        hosts,
        machines: machines.clone(),
        latency_ms: plan.near_ms,
        // The events of two regions record no operation that a checker would judge.
        recorder: Recorder::new(std::io::sink(), &Header::new(Some(spec.seed)), now_ns)?,
        trace: Arc::clone(&trace),
        course: Arc::clone(&scene.course),
    };
    let (mut operator, mut elections) = (Executor::start(&mut sim, setting), BTreeSet::new());
    drive(&mut sim, &scene.course, u64::MAX, |sim, step, _| {
        operator.act(sim);
        if step % LOOK_EVERY == 0 {
            look_who_leads(&machines, &mut elections);
        }
    });
    let virtual_time = sim.elapsed();
    machines.iter().for_each(|machine| machine.stopped());
    drop(sim);
    let ((hash, records), reasons) = (trace.finish(), scene.course.problems());
    Ok(Outcome {
        pass: reasons.is_empty(),
        reasons,
        hash,
        records,
        faults: operator.counts().into_iter().map(|(name, count)| (name.to_owned(), count)).collect(),
        acked: operator.acked(),
        elections: elections.len() as u64,
        virtual_time,
        ..Outcome::lost(spec, String::new())
    })
}

/// Links the regions, and ends the run when the events are over.
async fn supervise(scene: Arc<Scene>) -> turmoil::Result {
    let clients = (0..2).map(|region| scene.wires(BOSS, region).client(scene.chance("boss").any()));
    people::link(&scene, &clients.collect::<Result<Vec<Client>, _>>()?).await;
    scene.course.enter(Stage::Working);
    scene.course.reached(Stage::Healed).await;
    scene.course.enter(Stage::Done);
    Ok(())
}
