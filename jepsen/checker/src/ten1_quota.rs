//! TEN-1: a tenant is held to its rate limit, and gets at least 90 % of it when the demand is there.
//!
//! A client knows only that a batch was admitted between its send and its ack. The upper bound therefore counts a batch
//! only in windows that contain that whole interval, and the lower bound counts it in every window that the interval
//! touches.

use meridian_history::{Admit, Load, Op, Outcome};

use crate::anomaly::AnomalyKind;
use crate::findings::Findings;
use crate::index::Index;
use crate::tenant_view::{RateLimit, SECOND_NS, end_ns, seconds, windows};

/// How long a new limit may take to reach every node.
const TAKES_EFFECT_NS: u64 = SECOND_NS;
/// The multiple of the limit that may be admitted, besides the burst.
const RATE_FACTOR_MAX: f64 = 1.05;
/// The window of the lower bound, and the share of the limit that it must reach.
const USE_WINDOW_NS: u64 = 10 * SECOND_NS;
const USE_PERCENT_MIN: u64 = 90;

/// The acked batches that lie between the send of `first` and the ack of `last`.
struct Window<'a> {
    first: &'a Op,
    last: &'a Op,
    bytes: u64,
    /// The bytes beyond what the rate allows in that time.
    burst: f64,
}

/// The upper bound: in any `t` seconds, 1.05 times the limit times `t`, one second of the limit, and a batch per node.
pub(crate) fn check(index: &Index<'_>) -> Findings {
    let mut findings = Findings::of("throttled batches");
    for limit in index.tenants.rate_limits() {
        let since_ns = end_ns(limit.op).saturating_add(TAKES_EFFECT_NS);
        let mut acked = index.tenants.admits_of(limit.tenant);
        // Batches that were never acked can have made room in a bucket too.
        let largest = acked.iter().map(|(_, call)| call.bytes).max().unwrap_or(0);
        acked.retain(|(op, _)| op.is_ok() && op.invoke_ns >= since_ns);
        acked.sort_by_key(|(op, _)| end_ns(op));
        let throttled = acked.iter().filter(|(_, call)| call.admitted.is_some_and(|ack| ack.throttled));
        findings.count("throttled batches", throttled.count() as u64);
        findings.count("acked batches", acked.len() as u64);
        let burst_max = limit.per_second.saturating_add(limit.nodes.saturating_mul(largest));
        let window = fullest(&acked, RATE_FACTOR_MAX * limit.per_second as f64);
        let Some(Window { first, last, bytes, .. }) = window.filter(|window| window.burst > burst_max as f64)
        else {
            continue;
        };
        findings.flag(AnomalyKind::QuotaExceeded, limit.tenant, &[limit.op.id, first.id, last.id], || {
            let (length, rate) = (seconds(end_ns(last) - first.invoke_ns), limit.per_second);
            format!("{bytes} bytes in {length:.3} s, under {rate} per second and a burst of {burst_max}")
        });
    }
    findings
}

/// The window with the largest burst above `rate`, of all lengths. `acked` is in the order of the acks. This takes
/// quadratic time, in a number of batches that the limit keeps small.
fn fullest<'a>(acked: &[(&'a Op, &Admit)], rate: f64) -> Option<Window<'a>> {
    let mut fullest: Option<Window<'a>> = None;
    for &(first, _) in acked {
        let earlier = acked.partition_point(|(op, _)| end_ns(op) < first.invoke_ns);
        let mut bytes = 0_u64;
        for &(last, call) in acked[earlier..].iter().filter(|(op, _)| op.invoke_ns >= first.invoke_ns) {
            bytes = bytes.saturating_add(call.bytes);
            let burst = bytes as f64 - rate * seconds(end_ns(last) - first.invoke_ns);
            if fullest.as_ref().is_none_or(|other| other.burst < burst) {
                fullest = Some(Window { first, last, bytes, burst });
            }
        }
    }
    fullest
}

/// The lower bound, in every 10 s in which a limited tenant is backlogged.
pub(crate) fn check_use(index: &Index<'_>) -> Findings {
    let mut findings = Findings::of("backlogged windows");
    let mut lowest = Vec::new();
    for limit in index.tenants.rate_limits() {
        let admits = index.tenants.admits_of(limit.tenant);
        for (offer, _) in
            index.tenants.offers(Load::Backlog).iter().filter(|(_, call)| call.tenant == limit.tenant)
        {
            let all = windows(offer.invoke_ns, end_ns(offer), USE_WINDOW_NS);
            let used: Vec<(u64, u64)> =
                all.map(|window| (percent_used(&limit, &admits, window), window.0)).collect();
            findings.count("backlogged windows", used.len() as u64);
            let Some(&(percent, start_ns)) = used.iter().min() else { continue };
            lowest.push(percent);
            if percent < USE_PERCENT_MIN {
                findings.flag(AnomalyKind::QuotaUnused, limit.tenant, &[limit.op.id, offer.id], || {
                    format!("at most {percent} % of the limit in the 10 s from {:.1} s", seconds(start_ns))
                });
            }
        }
    }
    if let Some(percent) = lowest.into_iter().min() {
        findings.count("% of the limit in the worst window", percent);
    }
    findings
}

/// The most that can have been admitted in a window, as a percentage of the limit.
fn percent_used(limit: &RateLimit<'_>, admits: &[(&Op, &Admit)], (start_ns, stop_ns): (u64, u64)) -> u64 {
    let touches = |op: &Op| op.outcome != Outcome::Fail && op.invoke_ns <= stop_ns && end_ns(op) >= start_ns;
    let bytes: f64 = admits.iter().filter(|(op, _)| touches(op)).map(|(_, call)| call.bytes as f64).sum();
    (100.0 * bytes / (limit.per_second as f64 * seconds(stop_ns - start_ns))) as u64
}
