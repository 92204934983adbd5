//! A run of the tenants workload on three nodes with `[auth]`.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum;
use meridian_checker::{Options, Promise};
use meridian_config::AuthConfig;
use meridian_history::{Header, Kind, Memory, Recorder};
use meridian_workload::Chance;
use meridian_workload::tenants::{REVOKE_AFTER, Tenants, bootstrap_token};
use serde::{Deserialize, Serialize};

use crate::course::{Course, Stage, drive};
use crate::fault::{Fault, Planned};
use crate::nemesis::Nemesis;
use crate::net::Net;
use crate::node::{Machine, Site};
use crate::plan::{BOSS, HOSTS, NODES, Plan};
use crate::run::{LOOK_EVERY, Raw, Spec, TracedLines, look_who_leads, site, world};
use crate::trace::{self, Trace};
use crate::workload::Wires;

/// The machines of [`TenantScenario::Fairness`]. The fair queue keeps at least a hundred batches in flight, so only
/// slow links keep their number per second affordable. The disk takes about 30 ms for that many, and half a second for
/// everything that the floods have outstanding.
const FAIRNESS_LATENCY_MS: u64 = 40;
const FAIRNESS_DISK_US: u64 = 500;
const FAIRNESS_DISK_BYTES_PER_SECOND: u32 = 4_000_000;

/// The faults, in milliseconds from the start of the load. The cut begins before the revocations and outlasts their
/// bound.
const FIRST_KILL_MS: (u64, u64) = (2_000, 3_500);
const CUT_MS: (u64, u64) = (REVOKE_AFTER.as_millis() as u64 - 500, 14_000);
const SECOND_KILL_MS: (u64, u64) = (15_500, 17_000);

/// What the tenants of a run do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
pub enum TenantScenario {
    /// A rate limit, probes and revocations without faults: TEN-1 with its lower bound, TEN-3 and TEN-4.
    Calm,
    /// The same with leader moves, kills and a cut from the control leader. The lower bound is only reported.
    Faults,
    /// Two floods and a light tenant on one node with a slow disk, without faults: TEN-2.
    Fairness,
}

impl TenantScenario {
    /// How long the load lasts by default, in virtual seconds.
    pub fn seconds(self) -> u64 {
        match self {
            Self::Calm => 14,
            Self::Faults => 20,
            Self::Fairness => 7,
        }
    }

    /// How its history is judged.
    pub(crate) fn options(self) -> Options {
        use Promise::{Ten1, Ten2, Ten3, Ten4, TenUse};
        match self {
            Self::Calm => Options::of_tenants(&[Ten1, TenUse, Ten3, Ten4]),
            Self::Faults => Options::of_tenants(&[Ten1, Ten3, Ten4]).aiming_at(TenUse),
            Self::Fairness => Options::of_tenants(&[Ten2]),
        }
    }
}

impl fmt::Display for TenantScenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Calm => "calm",
            Self::Faults => "faults",
            Self::Fairness => "fairness",
        })
    }
}

/// The bootstrap token file, which nodes read from the real file system. It is removed on drop.
struct TokenFile(PathBuf);

impl TokenFile {
    fn write(seed: u64) -> Result<Self> {
        let path = std::env::temp_dir().join(format!("meridian-sim-{}-{seed}.token", std::process::id()));
        std::fs::write(&path, bootstrap_token()).with_context(|| path.display().to_string())?;
        Ok(Self(path))
    }
}

impl Drop for TokenFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// The seed's plan without its faults, and with links and disks that suit the scenario.
fn plan(spec: &Spec, scenario: TenantScenario) -> Plan {
    let plan = Plan { faults: Vec::new(), ..Plan::of(spec.seed, spec.seconds * 1_000, spec.plant) };
    match scenario {
        // On slower links the round trip would limit the publishers, and not the quota.
        TenantScenario::Calm | TenantScenario::Faults => {
            Plan { latency_ms: (1, plan.latency_ms.1.min(5)), ..plan }
        }
        TenantScenario::Fairness => Plan {
            latency_ms: (FAIRNESS_LATENCY_MS, FAIRNESS_LATENCY_MS),
            disk_us: [FAIRNESS_DISK_US; NODES],
            ..plan
        },
    }
}

/// The fault that begins at this time, if any. It is aimed at the control leader of that moment, or at a follower.
fn fault_at(at_ms: u64, seed: u64, machines: &[Arc<Machine>]) -> Option<Planned> {
    let (begin_ms, end_ms) =
        [FIRST_KILL_MS, CUT_MS, SECOND_KILL_MS].into_iter().find(|(begin_ms, _)| *begin_ms == at_ms)?;
    let leads_control = |machine: &Arc<Machine>| {
        let groups = machine.registry().map(|registry| registry.all()).unwrap_or_default();
        groups.iter().any(|group| group.id().is_control() && group.is_leader())
    };
    let leader = machines.iter().position(leads_control).unwrap_or(0);
    let follower = (leader + 1 + (seed / 3 % 2) as usize) % NODES;
    let fault = match ((begin_ms, end_ms), seed % 3) {
        (FIRST_KILL_MS, _) => Fault::Kill { nodes: vec![follower] },
        // This node cannot learn of the revocations, but it still leads and replicates partitions.
        (CUT_MS, 0) => Fault::Bridge { a: leader, b: follower },
        (CUT_MS, 1) => Fault::Island { node: follower, clients_too: false },
        (CUT_MS, _) => Fault::Island { node: leader, clients_too: false },
        _ => Fault::Kill { nodes: vec![leader] },
    };
    Some(Planned { begin_ms, end_ms, fault })
}

/// Runs the workload, and ends the run.
async fn work(
    spec: Spec,
    scenario: TenantScenario,
    recorder: Recorder,
    net: Net,
    course: Arc<Course>,
) -> turmoil::Result {
    let connect = move || Wires::new(net.clone(), HOSTS[..NODES].iter().copied());
    let tenants = Tenants::new(connect, recorder, Chance::new(spec.seed).fork("tenants"))?;
    let lasting = Duration::from_secs(spec.seconds);
    let start_faults = async {
        course.enter(Stage::Working);
        anyhow::Ok(())
    };
    let worked = match scenario {
        TenantScenario::Fairness => Box::pin(tenants.fairness(lasting)).await,
        _ => Box::pin(tenants.limits(lasting, scenario == TenantScenario::Faults, start_faults)).await,
    };
    if let Err(error) = worked {
        course.problem(format!("{error:#}"));
    }
    course.enter(Stage::Done);
    Ok(())
}

pub(crate) fn simulate(spec: &Spec, trace: Arc<Trace>) -> Result<Raw> {
    let scenario = spec.tenants.context("the run has no tenants")?;
    let (plan, token_file) = (plan(spec, scenario), TokenFile::write(spec.seed)?);
    let has_faults = scenario == TenantScenario::Faults;
    let header =
        Header::new(Some(spec.seed)).with_option("tenants", scenario).with_option("plant", spec.plant);
    let history = Memory::default();
    let lines = TracedLines { memory: history.clone(), trace: Arc::clone(&trace) };
    let recorder = Recorder::new(lines, &header, trace::now_ns)?;
    let mut sim = world(spec.seed, plan.latency_ms, plan.random_order);
    let mut machines = Vec::new();
    for (place, host) in HOSTS.into_iter().enumerate().take(NODES) {
        let site = Site {
            auth: Some(AuthConfig {
                bootstrap_token_file: Some(token_file.0.clone()),
                ..AuthConfig::default()
            }),
            disk_bytes_per_second: (scenario == TenantScenario::Fairness)
                .then_some(FAIRNESS_DISK_BYTES_PER_SECOND),
            renews_replicas: has_faults,
            ..site(&plan, place)
        };
        let machine = Machine::new(site, Arc::clone(&trace));
        machines.push(Arc::clone(&machine));
        sim.host(host, move || Arc::clone(&machine).run());
    }
    let (course, net) = (Arc::new(Course::default()), Net::new(HOSTS[BOSS].into(), Arc::clone(&trace)));
    sim.client(HOSTS[BOSS], work(spec.clone(), scenario, recorder.clone(), net, Arc::clone(&course)));
    let mut nemesis = Nemesis::new(&plan, machines.clone(), recorder.clone(), Arc::clone(&trace));
    let mut elections = BTreeSet::new();
    drive(&mut sim, &course, u64::MAX, |sim, step, at_ms| {
        if let Some(at_ms) = at_ms.filter(|_| has_faults) {
            nemesis.act(sim, at_ms);
            if let Some(planned) = fault_at(at_ms, spec.seed, &machines) {
                nemesis.install(sim, planned);
            }
        }
        if step % LOOK_EVERY == 0 {
            look_who_leads(&machines, &mut elections);
        }
    });
    let virtual_time = sim.elapsed();
    machines.iter().for_each(|machine| machine.stopped());
    drop(sim);
    recorder.finish()?;
    let ((hash, records), ops) = (trace.finish(), history.history()?.ops);
    let count =
        |is_counted: fn(&Kind) -> bool| ops.iter().filter(|op| op.is_ok() && is_counted(&op.kind)).count();
    Ok(Raw {
        hash,
        records,
        history,
        faults: nemesis.installed().clone(),
        acked: count(|kind| matches!(kind, Kind::Admit(_))) as u64,
        delivered: count(|kind| matches!(kind, Kind::Receive(_))) as u64,
        trimmed: 0,
        expires: false,
        elections: elections.len() as u64,
        virtual_time,
        problems: course.problems(),
    })
}
