//! Reports a node's claims and partition sizes to the coordinator, and applies its grants.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_model::GroupId;
use meridian_model::limits::QUOTA_REPORT_PARTITIONS_MAX;
use meridian_raft::runtime::next_random;
use tokio::time::{Instant, sleep, timeout_at};

use crate::cluster::Cluster;
use crate::measurement::Sizes;
use crate::protocol::{Grants, Holder, LEASE, PartitionSize, REPORT_EVERY, Report, Request, Response};
use crate::quotas::Quotas;

/// The pause after a report is three times its duration, within these bounds, however urgent the next one is.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// How often all sizes are sent. That corrects a size which a former leader reported late.
const RESEND_EVERY: Duration = Duration::from_secs(10);

/// A node's side of the exchange with the coordinator. At most one report is outstanding.
pub(crate) struct Reporter {
    holder: Holder,
    sequence: u64,
    term: Option<u64>,
    /// The sizes that the coordinator has, unless the last report fails.
    sent_sizes: BTreeMap<GroupId, PartitionSize>,
    resend_at: Instant,
}

impl Reporter {
    pub(crate) fn new(holder: Holder, now: Instant) -> Self {
        Self { holder, sequence: 0, term: None, sent_sizes: BTreeMap::new(), resend_at: now }
    }

    /// Builds the report that is sent at `now`.
    pub(crate) fn report(&mut self, quotas: &Quotas, sizes: &Sizes, now: Instant) -> Report {
        if now >= self.resend_at {
            self.sent_sizes.clear();
            self.resend_at = now + RESEND_EVERY;
        }
        let sizes = sizes.lock().clone();
        self.sent_sizes.retain(|group, sent| sizes.get(group) == Some(&*sent));
        let changed = sizes.into_iter().filter(|(group, _)| !self.sent_sizes.contains_key(group));
        let partitions: Vec<_> = changed.take(QUOTA_REPORT_PARTITIONS_MAX).collect();
        self.sent_sizes.extend(partitions.iter().copied());
        self.sequence += 1;
        let (holder, sequence, term) = (self.holder, self.sequence, self.term);
        let mut report = Report { holder, sequence, term, claims: quotas.claims(now), partitions };
        report.truncate();
        report
    }

    /// Takes the outcome of the last report, which was sent at `sent`. Returns when the next one is due.
    pub(crate) fn finish(
        &mut self,
        quotas: &Quotas,
        grants: Option<Grants>,
        sent: Instant,
        now: Instant,
    ) -> Instant {
        let Some(grants) = grants else {
            self.sent_sizes.clear();
            return sent + REPORT_EVERY;
        };
        if self.term.replace(grants.term) != Some(grants.term) {
            self.sent_sizes.clear();
        }
        quotas.apply(&grants.grants, sent, now);
        sent + grants.next_report.min(LEASE)
    }
}

pub(crate) async fn run(quotas: Arc<Quotas>, cluster: Arc<Cluster>, sizes: Arc<Sizes>) {
    quotas.enabled().await;
    let mut reporter = Reporter::new(Holder { node: quotas.own, run: next_random() }, Instant::now());
    loop {
        let sent = Instant::now();
        let report = reporter.report(&quotas, &sizes, sent);
        let grants = match cluster.call(Request::Report(report)).await {
            Some(Response::Grants(grants)) => Some(grants),
            _ => None,
        };
        let due = reporter.finish(&quotas, grants, sent, Instant::now());
        sleep((sent.elapsed() * 3).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        // A request for an early report and the timeout both mean: report now.
        let _ = timeout_at(due, quotas.reporter.notified()).await;
        quotas.enabled().await;
    }
}
