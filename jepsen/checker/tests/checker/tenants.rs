//! TEN-1, TEN-2, TEN-3 and TEN-4 on constructed histories: each bound from both sides, and runs that show nothing.

use meridian_checker::{AnomalyKind, Options, Promise, Report, Verdict, check};
use meridian_history::{
    Access, Admit, Admitted, Canaries, Done, History, Kind, Load, Offer, Op, OpId, Outcome, Probe, Quota,
    Receive, Revoke, SetQuota,
};
use proptest::prelude::*;

const DONE: Option<Done> = Some(Done {});
/// The size of every batch, and a limit of ten of them per second. On three nodes the burst is 13 batches.
const BYTES: u64 = 100;
const LIMIT: Quota = Quota::PublishBytes { per_second: 1_000, nodes: 3 };

/// A history under construction. Times are in milliseconds, and a tenant's principal has the tenant's name.
#[derive(Default)]
struct Script(Vec<Op>);

impl Script {
    fn op(&mut self, (from_ms, to_ms): (u64, u64), outcome: Outcome, kind: impl Into<Kind>) -> OpId {
        let (id, invoke_ns, complete_ns) =
            (self.0.len() as u64, from_ms * 1_000_000, Some(to_ms * 1_000_000));
        self.0.push(Op { id, process: id, invoke_ns, complete_ns, outcome, why: None, kind: kind.into() });
        id
    }

    fn quota(&mut self, tenant: &str, quota: Quota) {
        self.op((0, 0), Outcome::Ok, SetQuota { tenant: tenant.into(), quota, set: DONE });
    }

    fn offer(&mut self, tenant: &str, load: Load, node: Option<&str>, times: (u64, u64)) {
        self.op(
            times,
            Outcome::Ok,
            Offer { tenant: tenant.into(), load, node: node.map(Into::into), ended: DONE },
        );
    }

    fn attempt(&mut self, tenant: &str, times: (u64, u64), outcome: Outcome) -> OpId {
        let admitted = (outcome == Outcome::Ok).then_some(Admitted { throttled: true });
        self.op(
            times,
            outcome,
            Admit { tenant: tenant.into(), principal: tenant.into(), bytes: BYTES, admitted },
        )
    }

    /// Acked publishes, sent at these times, that each take `latency_ms`.
    fn publish(&mut self, tenant: &str, sent_ms: impl IntoIterator<Item = u64>, latency_ms: u64) {
        for at_ms in sent_ms {
            self.attempt(tenant, (at_ms, at_ms + latency_ms), Outcome::Ok);
        }
    }

    fn receive(&mut self, principal: &str, published_by: OpId, at_ms: u64) {
        self.op(
            (at_ms, at_ms),
            Outcome::Ok,
            Receive { principal: principal.into(), published_by, received: DONE },
        );
    }

    fn probe(&mut self, names: &[&str], exists: bool, outcome: Outcome, response: &str) {
        let (names, response) =
            (names.iter().map(|name| (*name).to_owned()).collect(), Some(response.into()));
        self.op(
            (1, 2),
            outcome,
            Probe { tenant: "acme".into(), method: "Get".into(), names, exists, response },
        );
    }

    fn report(&self, options: &Options) -> Report {
        check(&History::of(self.0.clone()), options)
    }

    fn verdict(&self, promise: Promise) -> Verdict {
        self.report(&Options::of_tenants(&[promise])).verdict(promise).clone()
    }

    #[track_caller]
    fn assert_passes(&self, promise: Promise) {
        let report = self.report(&Options::of_tenants(&[promise]));
        assert!(report.is_pass() && *report.verdict(promise) == Verdict::Pass, "{report}");
    }

    #[track_caller]
    fn assert_shows_only(&self, kind: AnomalyKind) {
        let report = self.report(&Options::of_tenants(&[kind.promise()]));
        assert!(report.is_fail() && report.totals().into_keys().eq([kind]), "{report}");
    }

    #[track_caller]
    fn assert_unknown(&self, promise: Promise) {
        let verdict = self.verdict(promise);
        assert!(matches!(verdict, Verdict::Unknown { .. }), "{verdict:?}");
    }
}

fn limited() -> Script {
    let mut script = Script::default();
    script.quota("acme", LIMIT);
    script
}

#[test]
fn quota_allows_the_burst_and_not_one_batch_more() {
    let mut script = limited();
    script.publish("acme", [2_000; 13], 0);
    script.assert_passes(Promise::Ten1);
    script.publish("acme", [2_000], 0);
    script.assert_shows_only(AnomalyKind::QuotaExceeded);
}

#[test]
fn quota_allows_118_batches_in_ten_seconds_and_not_119() {
    let spread = |batches: u64| {
        let mut script = limited();
        script.publish("acme", (0..batches).map(|nth| 2_000 + nth * 10_010 / (batches - 1)), 0);
        script
    };
    spread(118).assert_passes(Promise::Ten1);
    spread(119).assert_shows_only(AnomalyKind::QuotaExceeded);
}

#[test]
fn quota_counts_only_acked_batches_of_its_tenant_after_it_took_effect() {
    let mut script = limited();
    script.publish("acme", [500; 50].into_iter().chain([2_000]), 0);
    script.publish("other", [2_000; 50], 0);
    for _ in 0..50 {
        script.attempt("acme", (2_000, 2_000), Outcome::Info);
    }
    script.assert_passes(Promise::Ten1);
}

#[test]
fn quota_without_throttling_is_unknown() {
    let mut script = limited();
    let admitted = Some(Admitted { throttled: false });
    let admit = Admit { tenant: "acme".into(), principal: "acme".into(), bytes: BYTES, admitted };
    script.op((2_000, 2_010), Outcome::Ok, admit);
    script.assert_unknown(Promise::Ten1);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 50, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn quota_at_its_limit_passes_however_sends_and_acks_bunch(
        delays in prop::collection::vec((0..8_000_u64, 0..8_000_u64), 150),
    ) {
        let mut script = limited();
        script.offer("acme", Load::Backlog, None, (10_000, 25_000));
        for (nth, (before_ms, after_ms)) in (0_u64..).zip(delays) {
            let admitted_ms = 10_000 + 100 * nth;
            let sent_ms = (admitted_ms - before_ms) / 4_000 * 4_000;
            let acked_ms = (admitted_ms + after_ms).next_multiple_of(4_000);
            script.attempt("acme", (sent_ms.max(1_000), acked_ms), Outcome::Ok);
        }
        prop_assert_eq!(script.verdict(Promise::Ten1), Verdict::Pass);
        prop_assert_eq!(script.verdict(Promise::TenUse), Verdict::Pass);
    }
}

/// A limited tenant that is backlogged for 20 s and gets a batch through at these times.
fn backlogged(sent_ms: impl IntoIterator<Item = u64>) -> Script {
    let mut script = limited();
    script.offer("acme", Load::Backlog, None, (2_000, 22_000));
    script.publish("acme", sent_ms, 0);
    script
}

#[test]
fn backlog_needs_ninety_percent_of_the_limit_in_every_window() {
    backlogged((2_000..=22_000).step_by(110)).assert_passes(Promise::TenUse);
    backlogged((2_000..=22_000).step_by(113)).assert_shows_only(AnomalyKind::QuotaUnused);
    let with_gap = (2_000..=22_000).step_by(100).filter(|at_ms| !(11_000..12_500).contains(at_ms));
    backlogged(with_gap).assert_shows_only(AnomalyKind::QuotaUnused);
}

#[test]
fn missed_aim_is_reported_and_does_not_fail_the_run() {
    let options = Options::of_tenants(&[Promise::Ten1]).aiming_at(Promise::TenUse);
    let report = backlogged((2_000..22_000).step_by(200)).report(&options);
    assert!(report.is_pass() && !report.is_fail() && report.found(AnomalyKind::QuotaUnused), "{report}");
    assert!(report.to_string().contains("(only an aim)"), "{report}");
}

/// Tenants of weight 3 and 1 flood a node from 2 s to 12 s. The first gets a batch through at these times and the
/// second every 30 ms. A light tenant's latency is 10 ms alone, and `latency_ms` beside them.
fn shared(heavy_ms: impl IntoIterator<Item = u64>, latency_ms: u64) -> Script {
    let mut script = Script::default();
    script.quota("heavy", Quota::Weight(3));
    for tenant in ["heavy", "plain"] {
        script.offer(tenant, Load::Backlog, Some("n1"), (2_000, 12_000));
    }
    script.publish("heavy", heavy_ms, 1);
    script.publish("plain", (2_000..12_000).step_by(30), 1);
    script.offer("light", Load::Light, Some("n1"), (0, 12_000));
    script.publish("light", (0..1_500).step_by(10), 10);
    script.publish("light", (2_000..12_000).step_by(50), latency_ms);
    script
}

#[test]
fn shares_must_follow_the_weights_in_every_window() {
    shared((2_000..12_000).step_by(10), 10).assert_passes(Promise::Ten2);
    shared((2_000..12_000).step_by(30), 10).assert_shows_only(AnomalyKind::Unfair);
    shared((2_000..12_000).step_by(5), 10).assert_shows_only(AnomalyKind::Unfair);
    let paused = (2_000..12_000).step_by(10).filter(|at_ms| !(6_000..8_000).contains(at_ms));
    shared(paused, 10).assert_shows_only(AnomalyKind::Unfair);
}

#[test]
fn light_tenant_may_take_twice_its_baseline_and_no_longer() {
    shared((2_000..12_000).step_by(10), 20).assert_passes(Promise::Ten2);
    shared((2_000..12_000).step_by(10), 21).assert_shows_only(AnomalyKind::Noisy);
}

#[test]
fn light_tenant_that_is_refused_beside_a_flood_is_noisy() {
    let mut script = shared((2_000..12_000).step_by(10), 10);
    for at_ms in 3_000..3_005 {
        script.attempt("light", (at_ms, at_ms), Outcome::Fail);
    }
    script.assert_shows_only(AnomalyKind::Noisy);
}

#[test]
fn fairness_without_a_baseline_is_unknown() {
    let mut script = shared((2_000..12_000).step_by(10), 10);
    script.0.retain(|op| !matches!(op.kind, Kind::Admit(_)) || op.invoke_ns >= 1_000_000_000);
    script.assert_unknown(Promise::Ten2);
}

/// Canaries, and a denial each for an existing and a missing resource.
fn probed() -> Script {
    let mut script = Script::default();
    script.publish("other", [0], 1);
    let names = vec!["other".to_owned(), "secret".to_owned()];
    script.op((0, 0), Outcome::Ok, Canaries { tenant: "other".into(), names, created: DONE });
    script.probe(&["other"], true, Outcome::Ok, "no permission on other");
    script.probe(&["absent"], false, Outcome::Ok, "no permission on absent");
    script
}

#[test]
fn response_may_repeat_the_request_or_ask_for_a_retry() {
    let mut script = probed();
    script.probe(&["other"], true, Outcome::Info, "unavailable");
    script.assert_passes(Promise::Ten3);
}

#[test]
fn response_that_depends_on_existence_is_a_leak() {
    let mut script = probed();
    script.probe(&["absent"], false, Outcome::Ok, "absent does not exist");
    script.assert_shows_only(AnomalyKind::Leak);
    let mut script = probed();
    script.probe(&[], false, Outcome::Ok, "0 replicas");
    script.probe(&[], true, Outcome::Ok, "3 replicas");
    script.assert_shows_only(AnomalyKind::Leak);
}

#[test]
fn canary_in_any_response_is_a_leak() {
    for (names, outcome) in [(&[][..], Outcome::Ok), (&["other"][..], Outcome::Info)] {
        let mut script = probed();
        script.probe(names, true, outcome, "topic secret has no leader");
        script.assert_shows_only(AnomalyKind::Leak);
    }
}

#[test]
fn probes_without_a_counterpart_or_without_canaries_are_unknown() {
    let mut script = probed();
    script.0.pop();
    script.assert_unknown(Promise::Ten3);
    let mut script = probed();
    script.0.retain(|op| !matches!(op.kind, Kind::Canaries(_)));
    script.assert_unknown(Promise::Ten3);
}

/// A principal that publishes and receives, is revoked at 2 s, and is refused at 8 s while another is served.
fn revoked() -> Script {
    let mut script = Script::default();
    let first = script.attempt("alice", (0, 10), Outcome::Ok);
    script.receive("alice", first, 20);
    let revoke = Revoke { principal: "alice".into(), access: Access::Token, revoked: DONE };
    script.op((1_000, 2_000), Outcome::Ok, revoke);
    script.publish("bob", [8_000], 10);
    script.attempt("alice", (8_000, 8_010), Outcome::Fail);
    script
}

#[test]
fn revocation_allows_late_arrivals_of_what_was_sent_in_time() {
    let mut script = revoked();
    let last = script.attempt("alice", (7_000, 9_000), Outcome::Ok);
    script.receive("alice", last, 9_000);
    script.assert_passes(Promise::Ten4);
}

#[test]
fn admission_after_the_deadline_is_a_revoke_leak() {
    let mut script = revoked();
    script.publish("alice", [7_001], 10);
    script.assert_shows_only(AnomalyKind::RevokeLeak);
}

#[test]
fn delivery_after_the_deadline_is_a_revoke_leak() {
    let mut script = revoked();
    let late = script.attempt("bob", (7_001, 7_010), Outcome::Info);
    script.receive("alice", late, 7_020);
    script.assert_shows_only(AnomalyKind::RevokeLeak);
}

#[test]
fn revocation_lacking_any_evidence_is_unknown() {
    for missing in 0..revoked().0.len() {
        let mut script = revoked();
        script.0.remove(missing);
        script.assert_unknown(Promise::Ten4);
    }
}
