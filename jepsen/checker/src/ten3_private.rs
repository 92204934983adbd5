//! TEN-3: no response tells a tenant that another tenant's resource exists.
//!
//! A method must give the same final response whether or not the resource exists, apart from repeating the names in the
//! request. No response, final or not, may contain a canary's name that the request did not contain.

use std::collections::BTreeMap;

use meridian_history::{OpId, Probe};

use crate::anomaly::AnomalyKind;
use crate::findings::Findings;
use crate::index::Index;

/// The distinct responses to calls that must be indistinguishable, each with the first operation that got it.
#[derive(Default)]
struct Responses {
    existing: BTreeMap<String, OpId>,
    missing: BTreeMap<String, OpId>,
}

pub(crate) fn check(index: &Index<'_>) -> Findings {
    let mut findings = Findings::of("methods compared");
    let mut methods: BTreeMap<(&str, &str, usize), Responses> = BTreeMap::new();
    for &(op, probe) in &index.tenants.probes {
        let Some(response) = &probe.response else { continue };
        let response = without_names(response, probe);
        findings.count("responses", 1);
        for (created, canaries) in
            index.tenants.canaries.iter().filter(|(_, call)| call.tenant != probe.tenant)
        {
            if let Some(name) = canaries.names.iter().find(|name| response.contains(name.as_str())) {
                findings.flag(AnomalyKind::Leak, &probe.method, &[created.id, op.id], || {
                    format!("showed {name} of {} to {}: {response}", canaries.tenant, probe.tenant)
                });
            }
        }
        if op.is_ok() {
            let key = (probe.tenant.as_str(), probe.method.as_str(), probe.names.len());
            let Responses { existing, missing } = methods.entry(key).or_default();
            let responses = if probe.exists { existing } else { missing };
            responses.entry(response).or_insert(op.id);
        }
    }
    if !methods.is_empty() && index.tenants.canaries.is_empty() {
        findings.doubt("no canaries were created");
    }
    for ((_, method, _), Responses { existing, missing }) in &methods {
        findings.count("methods compared", u64::from(!existing.is_empty() && !missing.is_empty()));
        let mut pairs = existing.iter().flat_map(|one| missing.iter().map(move |other| (one, other)));
        if let Some(((one, first), (other, second))) = pairs.find(|(one, other)| one.0 != other.0) {
            findings.flag(AnomalyKind::Leak, method, &[*first, *second], || {
                format!("if the resource exists: {one}; if it does not: {other}")
            });
        }
    }
    findings
}

/// Replaces each name of the request with its position.
fn without_names(response: &str, probe: &Probe) -> String {
    let names = probe.names.iter().enumerate();
    names.fold(response.to_owned(), |text, (nth, name)| text.replace(name.as_str(), &format!("<{nth}>")))
}
