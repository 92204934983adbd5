//! Operator events in the simulator: a host runs them, and the simulation's driver carries out what needs the simulator.

mod deployment;
mod recover;
pub(crate) mod taps;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use meridian_history::Recorder;
use meridian_scenario::{Event as OperatorEvent, Report};
use meridian_workload::Chance;
use turmoil::Sim;

use crate::course::{Course, Stage};
use crate::fault::Fault;
use crate::links::{Disturbs, Links};
use crate::node::Machine;
use crate::plan::NODES;
use crate::trace::{Event, Trace};
use deployment::Simulated;

/// The host that performs the events.
const HOST: &str = "operator";

/// The run in which events are performed.
pub(crate) struct Setting {
    pub(crate) seed: u64,
    pub(crate) events: Vec<OperatorEvent>,
    /// The hosts of `machines` in the same order, then all others.
    pub(crate) hosts: Vec<String>,
    /// The nodes, region by region.
    pub(crate) machines: Vec<Arc<Machine>>,
    pub(crate) latency_ms: (u64, u64),
    pub(crate) recorder: Recorder,
    pub(crate) trace: Arc<Trace>,
    pub(crate) course: Arc<Course>,
}

/// What the operator's host asks of the driver. Nodes are indexes into [`Setting::machines`].
#[derive(Debug)]
enum Request {
    Stop(usize),
    Start(usize),
    Install(Active),
    Heal(Active),
}

/// A fault among `nodes` nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Active {
    /// `fault` numbers the nodes of `region` from zero. To it, all other hosts are clients.
    InRegion {
        region: usize,
        nodes: usize,
        fault: Fault,
    },
    LinkCut {
        nodes: usize,
    },
}

/// A host's number as a fault in `region` has it.
fn in_region(region: usize, host: usize) -> usize {
    if host / NODES == region { host % NODES } else { NODES }
}

fn is_between_regions(nodes: usize, a: usize, b: usize) -> bool {
    a < nodes && b < nodes && a / NODES != b / NODES
}

impl Disturbs for Active {
    fn cuts(&self, from: usize, to: usize) -> bool {
        match self {
            Self::InRegion { region, fault, .. } => {
                fault.cuts(in_region(*region, from), in_region(*region, to))
            }
            Self::LinkCut { nodes } => is_between_regions(*nodes, from, to),
        }
    }

    fn holds(&self, a: usize, b: usize) -> bool {
        let Self::InRegion { region, fault, .. } = self else { return false };
        fault.holds(in_region(*region, a), in_region(*region, b))
    }

    fn slows(&self, a: usize, b: usize) -> Option<u64> {
        let Self::InRegion { region, nodes, fault } = self else { return None };
        // Healing resets a link to the latency within a region.
        fault
            .slows(in_region(*region, a), in_region(*region, b))
            .filter(|_| !is_between_regions(*nodes, a, b))
    }
}

/// Carries out the operator's requests between two steps of the simulation.
pub(crate) struct Executor {
    setting: Rc<Setting>,
    requests: Rc<RefCell<VecDeque<Request>>>,
    report: Rc<RefCell<Report>>,
    links: Links,
    active: Vec<Active>,
    installed: BTreeMap<&'static str, u64>,
}

impl Executor {
    /// Adds the operator's host. It performs the events once the run is in [`Stage::Working`], and then takes the run to
    /// [`Stage::Healed`], or ends it if an event failed.
    pub(crate) fn start(sim: &mut Sim<'_>, setting: Setting) -> Self {
        let setting = Rc::new(setting);
        let (requests, report) =
            (Rc::<RefCell<VecDeque<Request>>>::default(), Rc::<RefCell<Report>>::default());
        let deployment = Simulated::new(Rc::clone(&setting), Rc::clone(&requests));
        let (run, result) = (Rc::clone(&setting), Rc::clone(&report));
        sim.client(HOST, async move {
            run.course.reached(Stage::Working).await;
            let chance = Chance::new(run.seed).fork("operator");
            match Box::pin(meridian_scenario::run(&deployment, &run.recorder, chance, &run.events)).await {
                Ok(report) => {
                    result.replace(report);
                    run.course.enter(Stage::Healed);
                }
                Err(error) => {
                    run.course.problem(format!("{error:#}"));
                    run.course.enter(Stage::Done);
                }
            }
            Ok(())
        });
        let links = Links::new([&setting.hosts[..], &[HOST.to_owned()]].concat(), setting.latency_ms);
        Self { setting, requests, report, links, active: Vec::new(), installed: BTreeMap::new() }
    }

    /// How often each kind of event and of fault took effect.
    pub(crate) fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.report.borrow().events.clone().into_iter().chain(self.installed.clone()).collect()
    }

    /// Messages acked on the events' own topics.
    pub(crate) fn acked(&self) -> u64 {
        self.report.borrow().acked
    }

    /// Carries out the requests made since the last call.
    pub(crate) fn act(&mut self, sim: &mut Sim<'_>) {
        self.setting.machines.iter().for_each(|machine| machine.restart_if_rolled_back(sim));
        for request in self.requests.take() {
            self.setting.trace.record(Event::Fault, HOST, format!("{request:?}").as_bytes());
            match request {
                Request::Stop(node) => self.stop(sim, node),
                Request::Start(node) => sim.bounce(self.setting.hosts[node].as_str()),
                Request::Install(active) => self.install(sim, active),
                Request::Heal(active) => self.heal(sim, &active),
            }
        }
    }

    fn stop(&self, sim: &mut Sim<'_>, node: usize) {
        sim.crash(self.setting.hosts[node].as_str());
        self.setting.machines[node].stopped();
    }

    fn install(&mut self, sim: &mut Sim<'_>, active: Active) {
        self.active.push(active.clone());
        // The links go first: a node without power closes no connection.
        self.links.follow(sim, &self.active.iter().collect::<Vec<_>>());
        let Active::InRegion { region, fault, .. } = active else { return };
        *self.installed.entry(fault.name()).or_default() += 1;
        let machines = &self.setting.machines[region * NODES..];
        for node in fault.stops() {
            self.stop(sim, region * NODES + node);
            if let Fault::PowerLoss { kept_writes, .. } = fault {
                machines[node].lose_power(kept_writes);
            }
        }
        if let Fault::ClockJump { node, by_ms } = fault {
            machines[node].jump_clock(by_ms);
        }
    }

    fn heal(&mut self, sim: &mut Sim<'_>, healed: &Active) {
        self.active.retain(|active| active != healed);
        self.links.follow(sim, &self.active.iter().collect::<Vec<_>>());
        let Active::InRegion { region, fault, .. } = healed else { return };
        for node in fault.stops() {
            sim.bounce(self.setting.hosts[region * NODES + node].as_str());
        }
        if let Fault::ClockJump { node, by_ms } = fault {
            self.setting.machines[region * NODES + node].jump_clock(-by_ms);
        }
    }
}
