//! The operations of a tenants workload, by kind and in the order of their invocation.

use meridian_history::{Admit, Canaries, Kind, Load, Offer, Op, Probe, Quota, Receive, Revoke, SetQuota};

pub(crate) const SECOND_NS: u64 = 1_000_000_000;
/// The distance between the starts of two sliding windows.
const WINDOW_STEP_NS: usize = 100_000_000;

/// What tenants and their operator did.
#[derive(Debug, Default)]
pub(crate) struct Tenants<'a> {
    quotas: Vec<(&'a Op, &'a SetQuota)>,
    offers: Vec<(&'a Op, &'a Offer)>,
    pub(crate) admits: Vec<(&'a Op, &'a Admit)>,
    pub(crate) receives: Vec<(&'a Op, &'a Receive)>,
    pub(crate) revokes: Vec<(&'a Op, &'a Revoke)>,
    pub(crate) canaries: Vec<(&'a Op, &'a Canaries)>,
    pub(crate) probes: Vec<(&'a Op, &'a Probe)>,
}

/// An acknowledged limit on a tenant's published bytes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RateLimit<'a> {
    pub(crate) op: &'a Op,
    pub(crate) tenant: &'a str,
    pub(crate) per_second: u64,
    pub(crate) nodes: u64,
}

impl<'a> Tenants<'a> {
    pub(crate) fn place(&mut self, op: &'a Op) {
        match &op.kind {
            Kind::SetQuota(call) if op.is_ok() => self.quotas.push((op, call)),
            Kind::Offer(call) if op.is_ok() => self.offers.push((op, call)),
            Kind::Admit(call) => self.admits.push((op, call)),
            Kind::Receive(call) => self.receives.push((op, call)),
            Kind::Revoke(call) if op.is_ok() => self.revokes.push((op, call)),
            Kind::Canaries(call) if op.is_ok() => self.canaries.push((op, call)),
            Kind::Probe(call) => self.probes.push((op, call)),
            _ => {}
        }
    }

    pub(crate) fn rate_limits(&self) -> Vec<RateLimit<'a>> {
        let limits = self.quotas.iter().filter_map(|&(op, call)| match call.quota {
            Quota::PublishBytes { per_second, nodes } => {
                Some(RateLimit { op, tenant: &call.tenant, per_second, nodes })
            }
            Quota::Weight(_) => None,
        });
        limits.collect()
    }

    pub(crate) fn weight(&self, tenant: &str) -> u64 {
        let weight = self.quotas.iter().find_map(|(_, call)| match call.quota {
            Quota::Weight(weight) if call.tenant == tenant => Some(weight),
            _ => None,
        });
        weight.unwrap_or(1)
    }

    /// The completed offers of this kind of load.
    pub(crate) fn offers(&self, load: Load) -> Vec<(&'a Op, &'a Offer)> {
        self.offers.iter().copied().filter(|(_, call)| call.load == load).collect()
    }

    /// A tenant's publishes, whatever their outcome.
    pub(crate) fn admits_of(&self, tenant: &str) -> Vec<(&'a Op, &'a Admit)> {
        self.admits.iter().copied().filter(|(_, call)| call.tenant == tenant).collect()
    }
}

/// When the operation ended. One that never did lasts forever.
pub(crate) fn end_ns(op: &Op) -> u64 {
    op.complete_ns.unwrap_or(u64::MAX)
}

/// The starts and ends of the sliding windows of a length that lie between two times.
pub(crate) fn windows(from_ns: u64, to_ns: u64, length_ns: u64) -> impl Iterator<Item = (u64, u64)> {
    let starts = (from_ns..to_ns).step_by(WINDOW_STEP_NS);
    starts
        .map(move |start| (start, start.saturating_add(length_ns)))
        .take_while(move |(_, end)| *end <= to_ns)
}

pub(crate) fn seconds(ns: u64) -> f64 {
    ns as f64 / SECOND_NS as f64
}
