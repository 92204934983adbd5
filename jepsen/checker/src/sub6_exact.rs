//! SUB-6: delayed messages are never delivered early, expired ones never at all, and dead letters are exact.
//!
//! `early` means that a message arrived before its delivery time, by the recording machine's wall clock. `late-expired`
//! means that a message was requested after it expired, and delivered. Both allow for the run's clock tolerance, and
//! use the times that the producer set, not those in the delivery.
//!
//! `sub6_dead_letters` checks dead letters. Not checked: an expired message sent on credit granted before it expired
//! (it may have been sent in time); anything within the tolerance; and how late a message arrived.

use crate::{
    anomaly::AnomalyKind, findings::Findings, index::Index, options::Options, sub_view::Lane,
    sub6_dead_letters,
};

pub(crate) fn check(index: &Index<'_>, options: &Options) -> Findings {
    let mut findings = Findings::of("messages with times or attempts");
    for subscription in index.subscriptions.all.values() {
        for lane in subscription.lanes.values() {
            check_times(lane, i128::from(options.tolerance_ns()), &mut findings);
        }
        sub6_dead_letters::check(subscription, index.healed_ns, options.tolerance_ns(), &mut findings);
    }
    findings
}

fn check_times(lane: &Lane<'_>, tolerance_ns: i128, findings: &mut Findings) {
    for handed in &lane.handed {
        let (offset, times) = (handed.what.offset, lane.times(handed.what.offset));
        if !times.is_empty() {
            findings.count("messages with times or attempts", 1);
        }
        let came = i128::from(handed.came_ns());
        if let Some(at_ms) = times.deliver_at_ms.filter(|at| came + tolerance_ns < handed.wall_ns(*at)) {
            findings.flag(AnomalyKind::Early, &lane.name, &[handed.op.id], || {
                let early = at_ms.saturating_sub(handed.what.at_ms);
                format!("{offset} was delivered to {} {early} ms early", handed.consumer)
            });
        }
        let asked = i128::from(handed.op.invoke_ns);
        if times.expire_at_ms.is_some_and(|at| asked > handed.wall_ns(at) + tolerance_ns) {
            findings.flag(AnomalyKind::LateExpired, &lane.name, &[handed.op.id], || {
                format!(
                    "{offset} was delivered to {}, which requested it after it had expired",
                    handed.consumer
                )
            });
        }
    }
}
