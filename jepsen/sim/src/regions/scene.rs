//! The state that all hosts of a multi-region run share.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_checker::Record;
use meridian_workload::Chance;
use parking_lot::Mutex;

use super::plan::Plan;
use crate::course::Course;
use crate::net::Net;
use crate::trace::Trace;
use crate::workload::Wires;

/// The topic that all regions share.
pub(super) const TOPIC: &str = "shared";

pub(super) struct Scene {
    pub(super) plan: Plan,
    pub(super) trace: Arc<Trace>,
    pub(super) course: Arc<Course>,
    acked: Mutex<Vec<Record>>,
    read: Mutex<BTreeMap<String, Vec<Record>>>,
}

impl Scene {
    pub(super) fn new(plan: Plan, trace: Arc<Trace>) -> Arc<Self> {
        let (acked, read) = (Mutex::default(), Mutex::default());
        Arc::new(Self { plan, trace, course: Arc::default(), acked, read })
    }

    pub(super) fn chance(&self, label: &str) -> Chance {
        Chance::new(self.plan.seed).fork(label)
    }

    /// The way from a host to the nodes of a region.
    pub(super) fn wires(&self, host: &str, region: usize) -> Wires {
        let cluster = self.plan.cluster(region);
        Wires::new(Net::new(host.into(), Arc::clone(&self.trace)), cluster.iter().map(String::as_str))
    }

    /// These were acked, in this order.
    pub(super) fn add_acked(&self, records: Vec<Record>) {
        self.acked.lock().extend(records);
    }

    /// Everything that was acked, by whatever region.
    pub(super) fn acked(&self) -> Vec<Record> {
        self.acked.lock().clone()
    }

    /// This was read from a replica.
    pub(super) fn add_read(&self, replica: String, records: Vec<Record>) {
        self.read.lock().entry(replica).or_default().extend(records);
    }

    /// What each replica had in the end.
    pub(super) fn read(&self) -> BTreeMap<String, Vec<Record>> {
        self.read.lock().clone()
    }
}
