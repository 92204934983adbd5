//! One run: a region, its clients and its faults, from a seed to a verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow};
use meridian_history::{Header, Memory, Recorder};
use meridian_scenario::Event as OperatorEvent;
use turmoil::Sim;

use crate::course::{LONGEST, drive};
use crate::nemesis::Nemesis;
use crate::node::{Machine, Site};
use crate::operators::{Executor, Setting};
use crate::outcome::Outcome;
use crate::plan::{BOSS, CLIENTS, HOSTS, NODES, Plan};
use crate::plant::Plant;
use crate::tenants::{self, TenantScenario};
use crate::trace::{Event, Trace};
use crate::witness::Witness;
use crate::workload::{Scene, supervise, work};
use crate::{interpose, outcome, regions, trace};

const STEP: Duration = Duration::from_millis(1);
/// How often somebody looks who leads, in steps.
pub(crate) const LOOK_EVERY: u64 = 10;

/// What to run.
#[derive(Debug, Clone)]
pub struct Spec {
    /// From which everything follows.
    pub seed: u64,
    /// How many regions, each linked with each other one. 1: one without links.
    pub regions: u64,
    /// How long faults and clients are at work, in virtual seconds.
    pub seconds: u64,
    /// A fault in the server itself, for runs that must fail.
    pub plant: Plant,
    /// Operator events, in order. With any, the work lasts until they are over, whatever `seconds` says.
    pub events: Vec<OperatorEvent>,
    /// Runs the tenants workload in one region, instead of the usual clients, faults and events.
    pub tenants: Option<TenantScenario>,
    /// Where the trace goes as text, beside its hash.
    pub trace: Option<PathBuf>,
    /// Where the history goes.
    pub history: Option<PathBuf>,
}

impl Spec {
    /// How long faults and clients are at work unless somebody says otherwise, in virtual seconds.
    pub const SECONDS: u64 = 15;
    /// The same of several regions.
    pub const SECONDS_OF_REGIONS: u64 = 8;

    /// A run of a correct server.
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            regions: 1,
            seconds: Self::SECONDS,
            plant: Plant::None,
            events: Vec::new(),
            tenants: None,
            trace: None,
            history: None,
        }
    }

    /// A run of several regions, shorter, since there is more of it.
    pub fn of_regions(seed: u64, regions: u64) -> Self {
        Self { regions, seconds: Self::SECONDS_OF_REGIONS, ..Self::new(seed) }
    }

    /// A run of one or two regions with the operator events that the seed chooses.
    pub fn of_operators(seed: u64, regions: u64) -> Self {
        Self { regions, events: OperatorEvent::draw(seed, regions as usize), ..Self::new(seed) }
    }

    /// A run of the tenants workload.
    pub fn of_tenants(seed: u64, scenario: TenantScenario) -> Self {
        Self { tenants: Some(scenario), seconds: scenario.seconds(), ..Self::new(seed) }
    }

    /// The same run with a fault in the server.
    #[must_use]
    pub fn planting(mut self, plant: Plant) -> Self {
        self.plant = plant;
        self
    }
}

/// What is known when the virtual time is over, before the history is judged.
pub(crate) struct Raw {
    pub(crate) hash: String,
    pub(crate) records: u64,
    pub(crate) history: Memory,
    pub(crate) faults: BTreeMap<&'static str, u64>,
    pub(crate) acked: u64,
    pub(crate) delivered: u64,
    pub(crate) trimmed: u64,
    pub(crate) expires: bool,
    pub(crate) elections: u64,
    pub(crate) virtual_time: Duration,
    pub(crate) problems: Vec<String>,
}

/// Runs a seed and judges what came of it.
///
/// # Errors
/// If a file cannot be written, or the run panicked.
#[allow(clippy::disallowed_methods, reason = "how long a run takes in the real world is one of its figures")]
pub fn run(spec: &Spec) -> Result<Outcome> {
    let begun = std::time::Instant::now();
    if spec.regions > 1 && !spec.events.is_empty() {
        return apart(spec, regions::operate)
            .map(|outcome| Outcome { wall_time: begun.elapsed(), ..outcome });
    }
    if spec.regions > 1 {
        return Ok(apart(spec, regions::simulate)?.judge(spec, begun));
    }
    let raw = apart(spec, simulate)?;
    if let Some(path) = &spec.history {
        std::fs::write(path, raw.history.bytes()).with_context(|| path.display().to_string())?;
    }
    outcome::judge(spec, raw, begun)
}

/// Simulates on a thread of its own, so that nothing of an earlier run is left on it.
fn apart<T: Send + 'static>(spec: &Spec, simulate: fn(&Spec, Arc<Trace>) -> Result<T>) -> Result<T> {
    let (name, inner) = (format!("seed-{}", spec.seed), spec.clone());
    let thread = std::thread::Builder::new().name(name).stack_size(32 << 20);
    let ran = thread.spawn(move || in_its_world(&inner, simulate))?.join();
    ran.map_err(|panic| anyhow!("seed {} panicked: {}", spec.seed, panic_text(&*panic)))?
}

fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
}

/// Gives the thread the clocks and the entropy of the seed, and whoever listens there.
fn in_its_world<T>(spec: &Spec, simulate: fn(&Spec, Arc<Trace>) -> Result<T>) -> Result<T> {
    interpose::enter(spec.seed);
    trace::begin_step(0);
    meridian_raft::runtime::seed_thread(spec.seed);
    let trace = Arc::new(Trace::new(spec.trace.as_deref())?);
    let witness = Witness::new(Arc::clone(&trace));
    tracing::subscriber::with_default(witness, || match spec.plant {
        #[cfg(debug_assertions)]
        Plant::Machine(mutant) => meridian_machine::with_mutant(mutant, || simulate(spec, trace)),
        #[cfg(debug_assertions)]
        Plant::Tenancy(fault) => meridian_access::planted::with_fault(fault, || simulate(spec, trace)),
        _ => simulate(spec, trace),
    })
}

fn simulate(spec: &Spec, trace: Arc<Trace>) -> Result<Raw> {
    if spec.tenants.is_some() {
        return tenants::simulate(spec, trace);
    }
    let plan = Plan::of(spec.seed, spec.seconds * 1_000, spec.plant);
    if spec.events.is_empty() {
        return Run::new(Arc::new(plan), trace)?.finish();
    }
    let mut run = Run::new(
        Arc::new(Plan { faults: Vec::new(), work_ms: u64::MAX, pace_ms: 4 * plan.pace_ms, ..plan }),
        trace,
    )?;
    let setting = Setting {
        seed: spec.seed,
        events: spec.events.clone(),
        hosts: HOSTS.map(str::to_owned).to_vec(),
        machines: run.machines.clone(),
        latency_ms: run.scene.plan.latency_ms,
        recorder: run.scene.clients.recorder.clone(),
        trace: Arc::clone(&run.scene.trace),
        course: Arc::clone(&run.scene.course),
    };
    run.operator = Some(Executor::start(&mut run.sim, setting));
    run.finish()
}

/// The history's lines, which go into the trace as well.
pub(crate) struct TracedLines {
    pub(crate) memory: Memory,
    pub(crate) trace: Arc<Trace>,
}

impl io::Write for TracedLines {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.trace.record(Event::History, "history", data);
        self.memory.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.memory.flush()
    }
}

struct Run {
    sim: Sim<'static>,
    scene: Arc<Scene>,
    machines: Vec<Arc<Machine>>,
    nemesis: Nemesis,
    operator: Option<Executor>,
    history: Memory,
    elections: BTreeSet<(String, u64, u64)>,
}

impl Run {
    fn new(plan: Arc<Plan>, trace: Arc<Trace>) -> Result<Self> {
        let mut header = Header::new(Some(plan.seed));
        for (name, value) in plan.options() {
            header = header.with_option(name, value);
        }
        let history = Memory::default();
        let lines = TracedLines { memory: history.clone(), trace: Arc::clone(&trace) };
        let recorder = Recorder::new(lines, &header, trace::now_ns)?;
        let scene = Scene::new(Arc::clone(&plan), recorder.clone(), Arc::clone(&trace));
        let mut sim = world(plan.seed, plan.latency_ms, plan.random_order);
        let machine = |place| Machine::new(site(&plan, place), Arc::clone(&trace));
        let machines: Vec<Arc<Machine>> = (0..NODES).map(machine).collect();
        for (machine, host) in machines.iter().zip(HOSTS) {
            let machine = Arc::clone(machine);
            sim.host(host, move || Arc::clone(&machine).run());
        }
        for host in NODES..NODES + CLIENTS {
            sim.client(HOSTS[host], work(Arc::clone(&scene), host));
        }
        sim.client(HOSTS[BOSS], supervise(Arc::clone(&scene)));
        let nemesis = Nemesis::new(&plan, machines.clone(), recorder, trace);
        Ok(Self { sim, scene, machines, nemesis, operator: None, history, elections: BTreeSet::new() })
    }

    fn finish(mut self) -> Result<Raw> {
        self.go();
        let Self { sim, scene, machines, nemesis, operator, history, elections } = self;
        let virtual_time = sim.elapsed();
        machines.iter().for_each(|machine| machine.stopped());
        drop(sim);
        scene.clients.recorder.finish()?;
        let (hash, records) = scene.trace.finish();
        let mut faults = nemesis.installed().clone();
        faults.extend(operator.iter().flat_map(Executor::counts));
        faults.insert("renewal", machines.iter().map(|machine| machine.renewed()).sum());
        Ok(Raw {
            hash,
            records,
            history,
            faults,
            acked: scene.acked_so_far() + operator.as_ref().map_or(0, Executor::acked),
            delivered: scene.delivered_so_far(),
            trimmed: scene.trimmed(),
            expires: scene.plan.expires_soon(),
            elections: elections.len() as u64,
            virtual_time,
            problems: scene.problems(),
        })
    }

    fn go(&mut self) {
        let Self { sim, scene, machines, nemesis, operator, elections, .. } = self;
        let plan = &scene.plan;
        drive(sim, &scene.course, plan.work_ms, |sim, step, at_ms| {
            // A planted lie begins with the work: before it there is nothing to lose but the cluster itself.
            if at_ms == Some(0) && plan.plant == Plant::LyingDisks {
                machines.iter().for_each(|machine| machine.begin_lying());
            }
            if let Some(at_ms) = at_ms {
                nemesis.act(sim, at_ms);
            }
            if let Some(operator) = operator {
                operator.act(sim);
            }
            if step % LOOK_EVERY == 0 {
                look_who_leads(machines, elections);
            }
        });
    }
}

/// Terms in which some group has a leader now, by cluster and group.
pub(crate) fn look_who_leads(machines: &[Arc<Machine>], elections: &mut BTreeSet<(String, u64, u64)>) {
    for machine in machines {
        let Some(registry) = machine.registry() else { continue };
        let led = registry.all().into_iter().filter(|group| group.is_leader());
        elections.extend(led.map(|group| (machine.cluster().to_owned(), group.id().0, group.positions().0)));
    }
}

/// The machine at a place in the list of hosts.
pub(crate) fn site(plan: &Plan, place: usize) -> Site {
    Site {
        cluster: HOSTS[..NODES].iter().map(|host| (*host).to_owned()).collect(),
        nth: place,
        region: None,
        disk_us: plan.disk_us[place],
        disk_bytes_per_second: None,
        skew_ms: plan.skew_ms[place],
        seed: format!("{}/{place}", plan.seed),
        lies: plan.plant == Plant::LyingDisks,
        renews_replicas: true,
        auth: None,
    }
}

/// A network without hosts.
pub(crate) fn world(seed: u64, latency_ms: (u64, u64), random_order: bool) -> Sim<'static> {
    let mut builder = turmoil::Builder::new();
    builder
        .rng_seed(seed)
        .epoch(UNIX_EPOCH + Duration::from_secs(interpose::EPOCH_SECONDS))
        .tick_duration(STEP)
        .simulation_duration(LONGEST * 2)
        .min_message_latency(Duration::from_millis(latency_ms.0))
        .max_message_latency(Duration::from_millis(latency_ms.1))
        .tcp_capacity(4_096);
    if random_order {
        builder.enable_random_order();
    }
    builder.build()
}
