//! Converts the reports and leases of global limits.

use meridian_model::limits::GLOBAL_LIMITS_BATCH_MAX;
use meridian_model::quota::{QuotaKey, Share};
use meridian_proto::geo as pb;

use crate::shares::{Lease, Report};

fn limit(key: &QuotaKey, home_epoch: u64) -> Option<pb::SharedLimit> {
    Some(pb::SharedLimit { resource: key.resource.to_string(), quota: key.kind.name().into(), home_epoch })
}

fn limit_from(sent: Option<&pb::SharedLimit>) -> Option<(QuotaKey, u64)> {
    let sent = sent?;
    let key = QuotaKey { resource: sent.resource.parse().ok()?, kind: sent.quota.parse().ok()? };
    Some((key, sent.home_epoch))
}

fn share_from(millionths: u32) -> Option<Share> {
    Some(Share(millionths)).filter(|share| *share <= Share::WHOLE)
}

pub(crate) fn report(report: &Report) -> pb::ShareReport {
    pb::ShareReport {
        limit: limit(&report.key, report.epoch),
        serial: report.serial,
        in_use: report.in_use.0,
        demand: report.demand.0,
    }
}

/// `None` if there are too many reports, or one is malformed.
pub(crate) fn reports_from(sent: &[pb::ShareReport]) -> Option<Vec<Report>> {
    if sent.len() > GLOBAL_LIMITS_BATCH_MAX {
        return None;
    }
    let report = |sent: &pb::ShareReport| {
        let (key, epoch) = limit_from(sent.limit.as_ref())?;
        let (in_use, demand) = (share_from(sent.in_use)?, Share(sent.demand).min(Share::WHOLE));
        Some(Report { key, epoch, serial: sent.serial, in_use, demand })
    };
    sent.iter().map(report).collect()
}

pub(crate) fn lease(lease: &Lease) -> pb::ShareLease {
    pb::ShareLease { limit: limit(&lease.key, lease.epoch), serial: lease.serial, share: lease.share.0 }
}

pub(crate) fn lease_from(sent: &pb::ShareLease) -> Option<Lease> {
    let (key, epoch) = limit_from(sent.limit.as_ref())?;
    Some(Lease { key, epoch, serial: sent.serial, share: share_from(sent.share)? })
}

/// Parses reports and encodes them again, for the fuzz target. `None` if they are rejected.
pub fn normalized_reports(sent: &[pb::ShareReport]) -> Option<Vec<pb::ShareReport>> {
    Some(reports_from(sent)?.iter().map(report).collect())
}

/// Like [`normalized_reports`], for a lease.
pub fn normalized_lease(sent: &pb::ShareLease) -> Option<pb::ShareLease> {
    lease_from(sent).as_ref().map(lease)
}

#[cfg(test)]
mod tests {
    use meridian_model::quota::QuotaKind;

    use super::*;

    fn key() -> QuotaKey {
        QuotaKey { resource: "acme/shop".parse().expect("a resource"), kind: QuotaKind::PublishBytes }
    }

    fn sample() -> Report {
        Report { key: key(), epoch: 2, serial: 3, in_use: Share(4), demand: Share(5) }
    }

    #[test]
    fn reports_and_leases_round_trip() {
        assert_eq!(reports_from(&[report(&sample())]), Some(vec![sample()]));
        let granted = Lease { key: key(), epoch: 2, serial: 3, share: Share::WHOLE };
        assert_eq!(lease_from(&lease(&granted)), Some(granted));
    }

    #[test]
    fn malformed_reports_and_leases_are_rejected() {
        let (good, excessive) = (report(&sample()), Share::WHOLE.0 + 1);
        let named = |resource: &str, quota: &str| {
            Some(pb::SharedLimit { resource: resource.into(), quota: quota.into(), home_epoch: 1 })
        };
        for limit in [None, named("acme/", "publish-bytes"), named("acme", "speed")] {
            assert_eq!(reports_from(&[pb::ShareReport { limit, ..good.clone() }]), None);
        }
        assert_eq!(reports_from(&[pb::ShareReport { in_use: excessive, ..good.clone() }]), None);
        assert_eq!(
            lease_from(&pb::ShareLease { limit: good.limit.clone(), serial: 1, share: excessive }),
            None
        );
        assert_eq!(reports_from(&vec![good; GLOBAL_LIMITS_BATCH_MAX + 1]), None);
    }
}
