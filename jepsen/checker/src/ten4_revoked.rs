//! TEN-4: nothing is admitted or delivered under a token or grant later than 5 s after its revocation was acknowledged.
//!
//! An ack or a message can spend any time on its way to the client, so its arrival proves nothing. The evidence is a
//! publish that was sent after the deadline: it can have been neither admitted nor delivered before that.

use std::collections::BTreeMap;

use meridian_history::{Op, OpId};

use crate::anomaly::AnomalyKind;
use crate::findings::Findings;
use crate::index::Index;
use crate::tenant_view::{SECOND_NS, end_ns, seconds};

/// How long a revocation may take to have its effect.
const TAKES_EFFECT_NS: u64 = 5 * SECOND_NS;

pub(crate) fn check(index: &Index<'_>) -> Findings {
    let mut findings = Findings::of("revocations");
    let tenants = &index.tenants;
    let publishes: BTreeMap<OpId, &Op> = tenants.admits.iter().map(|&(op, _)| (op.id, op)).collect();
    for &(revoke, call) in &tenants.revokes {
        let (principal, acked_ns) = (call.principal.as_str(), end_ns(revoke));
        let is_late = |publish: &Op| publish.invoke_ns > acked_ns.saturating_add(TAKES_EFFECT_NS);
        let delay = |publish: &Op| seconds(publish.invoke_ns - acked_ns);
        let (mut has_published, mut has_received, mut late) = (false, false, 0);
        for &(op, _) in tenants.admits.iter().filter(|(_, admit)| admit.principal == principal) {
            has_published |= op.is_ok();
            late += u64::from(is_late(op));
            if op.is_ok() && is_late(op) {
                findings.flag(AnomalyKind::RevokeLeak, principal, &[revoke.id, op.id], || {
                    format!("a batch was admitted that was sent {:.3} s after the revocation", delay(op))
                });
            }
        }
        for &(op, receive) in tenants.receives.iter().filter(|(_, receive)| receive.principal == principal) {
            has_received = true;
            match publishes.get(&receive.published_by).copied() {
                Some(publish) if is_late(publish) => {
                    findings.flag(
                        AnomalyKind::RevokeLeak,
                        principal,
                        &[revoke.id, publish.id, op.id],
                        || {
                            format!(
                                "a message was delivered that was sent {:.3} s after the revocation",
                                delay(publish)
                            )
                        },
                    );
                }
                Some(_) => {}
                None => findings.doubt(format!("{principal} received a message that was never published")),
            }
        }
        findings.count("revocations", 1);
        findings.count("publishes after the deadline", late);
        if !has_published || !has_received {
            findings.doubt(format!("{principal} did not both publish and receive before its revocation"));
        }
        if late == 0 || !tenants.admits.iter().any(|(op, _)| op.is_ok() && is_late(op)) {
            findings
                .doubt(format!("after the deadline, {principal} tried no publish or nobody had one acked"));
        }
    }
    findings
}
