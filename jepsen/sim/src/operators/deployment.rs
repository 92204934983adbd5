//! The simulated machines and network as operator events see them.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use meridian_model::NodeId;
use meridian_scenario::{Delay, Deployment, RouteBytes};
use meridian_workload::Chance;
use tokio::time::sleep;

use super::{Active, HOST, Request, Setting, recover, taps};
use crate::fault::Fault;
use crate::net::Net;
use crate::node::{GEO_PORT, Machine};
use crate::plan::{NODES, draw_clock, draw_network, draw_node};
use crate::workload::Wires;

pub(super) struct Simulated {
    setting: Rc<Setting>,
    requests: Rc<RefCell<VecDeque<Request>>>,
    regions: Vec<Wires>,
    /// For each region, the port of its newest endpoints.
    geo_ports: RefCell<Vec<u16>>,
}

fn index(region: usize, node: u64) -> usize {
    region * NODES + node as usize - 1
}

impl Simulated {
    pub(super) fn new(setting: Rc<Setting>, requests: Rc<RefCell<VecDeque<Request>>>) -> Self {
        let net = Net::new(HOST.into(), Arc::clone(&setting.trace));
        let clusters = setting.hosts[..setting.machines.len()].chunks(NODES);
        let regions: Vec<Wires> =
            clusters.map(|hosts| Wires::new(net.clone(), hosts.iter().map(String::as_str))).collect();
        Self { geo_ports: RefCell::new(vec![GEO_PORT; regions.len()]), setting, requests, regions }
    }

    fn machine(&self, region: usize, node: u64) -> &Machine {
        &self.setting.machines[index(region, node)]
    }

    fn hosts(&self, region: usize) -> &[String] {
        &self.setting.hosts[region * NODES..][..NODES]
    }

    /// Returns once the driver has carried it out.
    async fn request(&self, request: Request) {
        self.requests.borrow_mut().push_back(request);
        while !self.requests.borrow().is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Holds a fault, if there is one, for a time that `chance` chooses.
    async fn hold(&self, region: usize, fault: Option<Fault>, mut chance: Chance) {
        let Some(fault) = fault else { return };
        let longest_ms = if matches!(fault, Fault::Hold { .. }) { 1_500 } else { 4_000 };
        let active = Active::InRegion { region, nodes: self.setting.machines.len(), fault };
        sleep(Duration::from_millis(chance.between(0, 1_000))).await;
        self.request(Request::Install(active.clone())).await;
        sleep(Duration::from_millis(chance.between(100, longest_ms))).await;
        self.request(Request::Heal(active)).await;
    }
}

impl Deployment for Simulated {
    type Region = Wires;

    fn regions(&self) -> &[Wires] {
        &self.regions
    }

    async fn stop(&self, region: usize, node: u64) -> Result<()> {
        self.request(Request::Stop(index(region, node))).await;
        Ok(())
    }

    async fn start(&self, region: usize, node: u64) -> Result<()> {
        self.request(Request::Start(index(region, node))).await;
        Ok(())
    }

    fn wipe(&self, region: usize, node: u64) -> Result<()> {
        self.machine(region, node).wipe();
        Ok(())
    }

    fn back_up(&self, region: usize, node: u64) -> Result<()> {
        self.machine(region, node).back_up()
    }

    fn restore(&self, region: usize, node: u64) -> Result<()> {
        self.machine(region, node).restore()
    }

    fn recover_alone(&self, region: usize, node: u64) -> Result<()> {
        recover::alone(&self.machine(region, node).engine_to_recover(), NodeId(node))
    }

    fn has_discarded_image(&self, region: usize, node: u64) -> Result<bool> {
        Ok(self.machine(region, node).has_discarded_image())
    }

    fn change_peer_addresses(&self, region: usize) -> Result<Vec<String>> {
        Ok((1..=NODES as u64)
            .map(|node| self.machine(region, node).move_raft_port(taps::PORT_STEP))
            .collect())
    }

    fn delay(&self, region: usize, delays: &[Delay]) -> Result<()> {
        self.setting.trace.record(crate::trace::Event::Fault, HOST, format!("{delays:?}").as_bytes());
        let address = |node| turmoil::lookup(self.setting.hosts[index(region, node)].as_str());
        taps::delay(
            delays.iter().map(|delay| (address(delay.dialer), address(delay.listener), delay.direction)),
        );
        Ok(())
    }

    async fn cut_link(&self, cut: bool) {
        let active = Active::LinkCut { nodes: self.setting.machines.len() };
        self.request(if cut { Request::Install(active) } else { Request::Heal(active) }).await;
    }

    async fn new_endpoints(&self, region: usize) -> Result<Vec<String>> {
        let port = &mut self.geo_ports.borrow_mut()[region];
        *port += taps::PORT_STEP;
        Ok(self.hosts(region).iter().map(|host| format!("{host}:{port}")).collect())
    }

    fn route_bytes(&self, region: usize) -> RouteBytes {
        let (newest_port, mut bytes) = (self.geo_ports.borrow()[region], RouteBytes::default());
        for host in self.hosts(region) {
            for (port, sent) in taps::sent_to(turmoil::lookup(host.as_str())) {
                *if port == newest_port { &mut bytes.newest } else { &mut bytes.older } += sent;
            }
        }
        bytes
    }

    /// A network fault, a node fault or both, overlapping, and at times a clock jump.
    async fn inject_fault(&self, region: usize, mut chance: Chance) -> Result<()> {
        let (in_network, in_nodes) = chance.pick(&[(true, false), (false, true), (true, true)]);
        let network = in_network.then(|| draw_network(&mut chance));
        // As if a disk had been wiped already: only events wipe disks here, which keeps them within the fault budget.
        let nodes = in_nodes.then(|| draw_node(&mut chance, &mut true));
        let clock = chance.percent(20).then(|| draw_clock(&mut chance));
        tokio::join!(
            self.hold(region, network, chance.fork("network")),
            self.hold(region, nodes, chance.fork("nodes")),
            self.hold(region, clock, chance.fork("clock")),
        );
        Ok(())
    }
}
