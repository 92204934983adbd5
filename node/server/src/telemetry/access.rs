//! The metrics of the gate.

use meridian_access::Gate;
use meridian_access::audit::Class;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry as Metrics;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ClassLabel {
    class: String,
}

/// Registers the counters of refused calls, and of audit events that were dropped or could not be published.
pub(super) fn register(metrics: &mut Metrics, gate: &Gate) {
    let (denied, dropped) =
        (Family::<ClassLabel, Counter>::default(), Family::<ClassLabel, Counter>::default());
    for class in Class::ALL {
        let (label, counts) = (ClassLabel { class: class.name().into() }, gate.audit().counts(class));
        dropped.get_or_create(&label).inc_by(counts.dropped);
        if class != Class::Administrative {
            denied.get_or_create(&label).inc_by(counts.recorded);
        }
    }
    let help = "Calls refused or ended for a missing permission or an invalid credential";
    metrics.register("meridian_calls_denied", help, denied);
    let help = "Audit events dropped because of their rate or a full queue";
    metrics.register("meridian_audit_events_dropped", help, dropped);
    let failures: Counter = Counter::default();
    failures.inc_by(gate.audit().publish_failures());
    let help = "Failed attempts to create the audit topic or to publish to it";
    metrics.register("meridian_audit_publish_failures", help, failures);
}
