//! TEN-2: backlogged tenants share a node by weight, and a light tenant keeps its latency beside them.
//!
//! Service is measured in acked bytes, at the time of the ack. A node also counts a fixed cost per batch, so the
//! backlogged tenants of a history must use the same batch size.

use std::collections::BTreeMap;

use meridian_history::{Load, Offer, Op};

use crate::anomaly::AnomalyKind;
use crate::findings::Findings;
use crate::index::Index;
use crate::tenant_view::{SECOND_NS, Tenants, end_ns, seconds, windows};

/// The window in which a backlogged tenant must get this much of its weighted share.
const SHARE_WINDOW_NS: u64 = 5 * SECOND_NS;
const SHARE_PERCENT_MIN: u64 = 90;
/// How many times its baseline the p99 of a light tenant may be.
const LATENCY_FACTOR_MAX: u64 = 2;
/// The fewest latencies that have a 99th percentile.
const SAMPLES_MIN: usize = 100;

type Offers<'a> = [(&'a Op, &'a Offer)];

pub(crate) fn check(index: &Index<'_>) -> Findings {
    let mut findings = Findings::of("shared windows");
    let tenants = &index.tenants;
    let mut floods: BTreeMap<&str, Vec<(&Op, &Offer)>> = BTreeMap::new();
    for (op, call) in tenants.offers(Load::Backlog) {
        if let Some(node) = &call.node {
            floods.entry(node.as_str()).or_default().push((op, call));
        }
    }
    let shares = floods.values().filter_map(|floods| check_shares(tenants, floods, &mut findings));
    if let Some(percent) = shares.min() {
        findings.count("% of its share in the worst window", percent);
    }
    let mut ratios = Vec::new();
    for (op, call) in tenants.offers(Load::Light) {
        if let Some(floods) = call.node.as_deref().and_then(|node| floods.get(node)) {
            ratios.extend(check_latency(tenants, (op, call), floods, &mut findings));
        }
    }
    match ratios.into_iter().max() {
        Some(percent) => findings.count("% of the baseline p99 beside a flood", percent),
        None if !floods.is_empty() => findings.doubt("no light tenant was measured alone and beside a flood"),
        None => {}
    }
    findings
}

/// Checks the time in which all these tenants are backlogged. Returns the lowest percentage of a share that one got.
fn check_shares(tenants: &Tenants<'_>, floods: &Offers<'_>, findings: &mut Findings) -> Option<u64> {
    if floods.len() < 2 {
        return None;
    }
    let from_ns = floods.iter().map(|(op, _)| op.invoke_ns).max()?;
    let to_ns = floods.iter().map(|(op, _)| end_ns(op)).min()?;
    let admits: Vec<_> = floods.iter().map(|(_, call)| tenants.admits_of(&call.tenant)).collect();
    let weights: Vec<f64> = floods.iter().map(|(_, call)| tenants.weight(&call.tenant) as f64).collect();
    let total_weight: f64 = weights.iter().sum();
    let mut shares = Vec::new();
    for (start_ns, stop_ns) in windows(from_ns, to_ns, SHARE_WINDOW_NS) {
        let is_served = |op: &Op| op.is_ok() && (start_ns..stop_ns).contains(&end_ns(op));
        let served = admits.iter().map(|admits| {
            admits.iter().filter(|(op, _)| is_served(op)).map(|(_, call)| call.bytes as f64).sum::<f64>()
        });
        let served: Vec<f64> = served.collect();
        let total = served.iter().sum::<f64>().max(1.0);
        findings.count("shared windows", 1);
        for (nth, (bytes, weight)) in served.iter().zip(&weights).enumerate() {
            shares.push(((100.0 * bytes * total_weight / (total * weight)) as u64, nth, start_ns));
        }
    }
    let (percent, nth, start_ns) = shares.into_iter().min()?;
    if percent < SHARE_PERCENT_MIN {
        let (op, call) = floods[nth];
        findings.flag(AnomalyKind::Unfair, &call.tenant, &[op.id], || {
            format!("got {percent} % of its share in the 5 s from {:.1} s", seconds(start_ns))
        });
    }
    Some(percent)
}

/// Compares the publishes that were sent during a flood with those that were over before the first one. Returns the
/// p99 of the former as a percentage of that of the latter, or `None` if there are too few.
fn check_latency(
    tenants: &Tenants<'_>,
    (light, offer): (&Op, &Offer),
    floods: &Offers<'_>,
    findings: &mut Findings,
) -> Option<u64> {
    let during = |offer: &Op, op: &Op| (offer.invoke_ns..end_ns(offer)).contains(&op.invoke_ns);
    let (mut alone, mut beside) = (Vec::new(), Vec::new());
    for (op, _) in tenants.admits_of(&offer.tenant).into_iter().filter(|(op, _)| during(light, op)) {
        let latency_ns = op.is_ok().then(|| end_ns(op) - op.invoke_ns);
        if floods.iter().any(|(flood, _)| during(flood, op)) {
            // A publish without an ack is slower than any other.
            beside.push(latency_ns.unwrap_or(u64::MAX));
        } else if floods.iter().all(|(flood, _)| op.precedes(flood)) {
            alone.extend(latency_ns);
        }
    }
    let (alone, beside) = (p99(alone)?, p99(beside)?);
    if beside > alone.saturating_mul(LATENCY_FACTOR_MAX) {
        findings.flag(AnomalyKind::Noisy, &offer.tenant, &[light.id], || match beside {
            u64::MAX => "more than 1 % of its publishes got no ack beside a flood".to_owned(),
            _ => format!("p99 {:.3} s beside a flood, {:.3} s alone", seconds(beside), seconds(alone)),
        });
    }
    Some(beside.saturating_mul(100) / alone.max(1))
}

fn p99(mut latencies: Vec<u64>) -> Option<u64> {
    latencies.sort_unstable();
    (latencies.len() >= SAMPLES_MIN).then(|| latencies[(latencies.len() * 99).div_ceil(100) - 1])
}
