//! A host's connections to the nodes, as raw channels and as SDK clients.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use meridian_sdk::{Client, ClientConfig, ConnectError, Error, default_endpoint};
use meridian_workload::Region;
use tonic::transport::Channel;

use crate::clock::SkewedClock;
use crate::net::Net;
use crate::node::client_address;

/// Connections of one host. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Wires {
    net: Net,
    hosts: Rc<[String]>,
    open: Rc<RefCell<BTreeMap<u64, Channel>>>,
}

impl Wires {
    /// To the nodes on these hosts, which are numbered from 1.
    pub(crate) fn new<'a>(net: Net, hosts: impl IntoIterator<Item = &'a str>) -> Self {
        Self { net, hosts: hosts.into_iter().map(str::to_owned).collect(), open: Rc::default() }
    }

    fn host(&self, number: u64) -> &str {
        &self.hosts[(number.saturating_sub(1) as usize).min(self.hosts.len() - 1)]
    }
}

impl Region for Wires {
    fn nodes(&self) -> Vec<u64> {
        (1..=self.hosts.len() as u64).collect()
    }

    fn name(&self, node: u64) -> String {
        self.host(node).to_owned()
    }

    fn channel(&self, node: u64) -> Result<Channel, ConnectError> {
        if let Some(channel) = self.open.borrow().get(&node) {
            return Ok(channel.clone());
        }
        let channel = self.net.lazy(&default_endpoint(&client_address(self.host(node)))?);
        self.open.borrow_mut().insert(node, channel.clone());
        Ok(channel)
    }

    fn forget(&self, node: u64) {
        self.open.borrow_mut().remove(&node);
    }

    fn client(&self, seed: u64) -> Result<Client, Error> {
        let config = ClientConfig::new(self.hosts.iter().map(|host| client_address(host)));
        let config =
            config.with_seed(seed).with_connector(self.net.clone()).with_clock(SkewedClock::default());
        Client::new(config)
    }
}
