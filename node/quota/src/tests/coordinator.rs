//! The coordinator's rules for handing shares on, one report at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_model::NodeId;
use meridian_model::quota::{QuotaKind, Share};
use tokio::time::Instant;

use super::{State, key};
use crate::coordinator::Coordinator;
use crate::protocol::{Claim, Grant, Holder, RateClaim, Report};

const TERM: u64 = 7;
const WHOLE: u32 = Share::WHOLE.0;
const HALF: u32 = WHOLE / 2;

/// A coordinator of two backlogged nodes.
struct Fixture {
    coordinator: Coordinator,
    now: Instant,
    sequence: u64,
    /// The term that the reports name.
    term: Option<u64>,
}

impl Fixture {
    fn elected() -> Self {
        let now = Instant::now();
        Self { coordinator: Coordinator::new(TERM, now), now, sequence: 0, term: Some(TERM) }
    }

    fn recovered() -> Self {
        let mut fixture = Self::elected();
        fixture.now += Duration::from_secs(5);
        fixture
    }

    /// Reports a lease and returns the granted share.
    fn renew(&mut self, node: u64, held: u32) -> Option<u32> {
        self.sequence += 1;
        let claim = RateClaim { demand: Some(Share::WHOLE), held: Share(held), ..RateClaim::default() };
        let report = Report {
            holder: Holder { node: NodeId(node), run: 0 },
            sequence: self.sequence,
            term: self.term,
            claims: BTreeMap::from([(key("acme", QuotaKind::PublishBytes), Claim::Rate(claim))]),
            partitions: Vec::new(),
        };
        let grants = self.coordinator.report(report, &State::new(2, &[]), self.now)?;
        let [(_, Grant::Rate(grant))] = grants.grants.as_slice() else { panic!("{grants:?}") };
        Some(grant.share.0)
    }
}

#[test]
fn share_moves_only_after_its_holder_reports_the_lower_one() {
    let mut fixture = Fixture::recovered();
    assert_eq!(fixture.renew(0, 0), Some(WHOLE));
    assert_eq!(fixture.renew(1, 0), Some(0));
    assert_eq!(fixture.renew(0, WHOLE), Some(HALF));
    assert_eq!(fixture.renew(1, 0), Some(0), "the response may have been lost");
    assert_eq!(fixture.renew(0, HALF), Some(HALF));
    assert_eq!(fixture.renew(1, 0), Some(HALF));
}

#[test]
fn share_of_a_silent_node_moves_when_its_lease_has_ended() {
    let mut fixture = Fixture::recovered();
    assert_eq!(fixture.renew(0, 0), Some(WHOLE));
    fixture.now += Duration::from_secs(3);
    assert_eq!(fixture.renew(1, 0), Some(0));
    fixture.now += Duration::from_millis(200);
    assert_eq!(fixture.renew(1, 0), Some(WHOLE));
    assert_eq!(fixture.renew(0, WHOLE), Some(0), "a late claim revives nothing");
}

#[test]
fn overtaken_report_is_ignored() {
    let mut fixture = Fixture::recovered();
    assert_eq!(fixture.renew(0, 0), Some(WHOLE));
    fixture.sequence = 0;
    assert_eq!(fixture.renew(0, 0), None);
}

#[test]
fn new_coordinator_only_renews_until_every_node_has_heard_from_it() {
    let mut fixture = Fixture::elected();
    assert_eq!(fixture.renew(0, 100), Some(100));
    fixture.term = Some(TERM - 1);
    assert_eq!(fixture.renew(1, 200), Some(200));
    fixture.term = Some(TERM);
    assert_eq!(fixture.renew(0, 100), Some(100));
    assert_eq!(fixture.renew(1, 200), Some(200));
    assert_eq!(fixture.renew(0, 100), Some(HALF));
}
