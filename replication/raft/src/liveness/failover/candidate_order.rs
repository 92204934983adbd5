//! Decides which replica campaigns, and when, after the node that led a group is lost.
//!
//! The survivors campaign one after another, in an order that differs between groups. If all campaigned at once they
//! would split the vote, and if the same node always came first it would lead everything. No replica campaigns before
//! the lost leader's lease has expired locally. As in any election, the voters decide whether it has expired for them
//! and whose log is recent enough.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meridian_model::{GroupId, NodeId, ReplicaId, hash};
use tokio::time::Instant;

/// The delay between candidates of consecutive ranks.
const RANK_DELAY: Duration = Duration::from_millis(200);
/// The first candidate's first retry delay. It is short, because the lease may last slightly longer on other nodes.
const RETRY_FIRST: Duration = Duration::from_millis(50);
/// The longest base delay between attempts within one term.
const RETRY_MAX: Duration = Duration::from_secs(2);
/// openraft counts the lease from when it processed the leader's message, which is slightly after its arrival.
const AFTER_LEASE: Duration = Duration::from_millis(10);

/// A replica's rank among the candidates, from 0. `None` if it is no candidate, or so many voters are lost that
/// nobody could win. Half of the voters may be enough while the membership is changing.
pub(crate) fn rank(
    group: GroupId,
    own: ReplicaId,
    voters: &BTreeMap<ReplicaId, NodeId>,
    lost: &BTreeSet<NodeId>,
) -> Option<u32> {
    let mut row: Vec<(u64, ReplicaId)> = voters
        .iter()
        .filter(|(_, node)| !lost.contains(node))
        .map(|(replica, _)| {
            let key = [group.0.to_be_bytes(), replica.0.to_be_bytes()].concat();
            (hash::key_hash(&key), *replica)
        })
        .collect();
    if 2 * row.len() < voters.len() {
        return None;
    }
    row.sort_unstable();
    row.iter().position(|(_, replica)| *replica == own).map(|rank| rank as u32)
}

/// A candidate's next action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Wait until this time.
    Wait(Instant),
    /// Start an election.
    Campaign,
}

/// The campaign schedule of one replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidacy {
    rank: u32,
    term: u64,
    tries: u32,
    next: Instant,
}

impl Candidacy {
    /// A candidacy after the leader of `term` was lost. Its lease ends at `lease_ends`, as far as this replica knows.
    pub(crate) fn new(rank: u32, term: u64, lease_ends: Instant) -> Self {
        Self { rank, term, tries: 0, next: lease_ends + AFTER_LEASE + RANK_DELAY * rank }
    }

    /// The time of the next attempt, if the term is unchanged and that time has not come.
    pub(crate) fn waits(&self, now: Instant, term: u64) -> Option<Instant> {
        (term == self.term && now < self.next).then_some(self.next)
    }

    /// The next step now that the group is in `term`. `random` supplies the jitter.
    pub(crate) fn step(&mut self, now: Instant, term: u64, random: u64) -> Step {
        if term != self.term {
            // Another replica is campaigning. Give it time to win.
            (self.term, self.tries) = (term, 0);
            self.next = now + RANK_DELAY * (self.rank + 1) + part(RANK_DELAY, random);
        }
        if now < self.next {
            return Step::Wait(self.next);
        }
        let first = if self.rank == 0 { RETRY_FIRST } else { RANK_DELAY };
        let pause = (first * (1 << self.tries.min(8))).min(RETRY_MAX);
        self.tries += 1;
        self.next = now + pause + part(pause / 2, random);
        Step::Campaign
    }
}

/// A random fraction of `whole`.
fn part(whole: Duration, random: u64) -> Duration {
    Duration::from_micros(random % (whole.as_micros() as u64).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn three() -> BTreeMap<ReplicaId, NodeId> {
        (1..=3).map(|number| (ReplicaId(number), NodeId(number))).collect()
    }

    #[test]
    fn ranks_are_distinct_and_spread_over_groups() {
        let lost = BTreeSet::from([NodeId(1)]);
        let mut first = [0; 4];
        for group in (1..=1_000).map(GroupId) {
            let places: Vec<_> = (1..=3).map(|own| rank(group, ReplicaId(own), &three(), &lost)).collect();
            assert_eq!(places[0], None);
            let leads = places.iter().position(|rank| *rank == Some(0)).expect("somebody is first");
            assert_eq!(places.iter().flatten().sum::<u32>(), 1, "{places:?}");
            first[leads + 1] += 1;
        }
        assert!(first[2] > 400 && first[3] > 400, "{first:?}");
    }

    #[test]
    fn isolated_replica_does_not_campaign() {
        let rank = |lost: &[u64]| {
            let lost = lost.iter().copied().map(NodeId).collect();
            rank(GroupId(1), ReplicaId(1), &three(), &lost)
        };
        assert!(rank(&[2]).is_some());
        assert_eq!(rank(&[2, 3]), None, "it is the one that was cut off");
    }

    #[test]
    fn candidates_campaign_in_rank_order_after_the_lease() {
        let begun = Instant::now();
        let lease_ends = begun + ms(1_000);
        let (mut first, mut second) = (Candidacy::new(0, 5, lease_ends), Candidacy::new(1, 5, lease_ends));
        assert_eq!(first.step(lease_ends, 5, 0), Step::Wait(lease_ends + AFTER_LEASE));
        assert_eq!(first.step(lease_ends + AFTER_LEASE, 5, 0), Step::Campaign);
        let turn = lease_ends + AFTER_LEASE + RANK_DELAY;
        assert_eq!(second.step(lease_ends + AFTER_LEASE, 5, 0), Step::Wait(turn));
        assert_eq!(second.step(turn, 5, 0), Step::Campaign);
    }

    #[test]
    fn candidate_backs_off_in_a_new_term() {
        let now = Instant::now();
        let mut second = Candidacy::new(1, 5, now);
        assert_eq!(second.waits(now, 5), Some(now + AFTER_LEASE + RANK_DELAY));
        assert_eq!(second.waits(now, 6), None, "it has to think again");
        let Step::Wait(until) = second.step(now + RANK_DELAY + AFTER_LEASE, 6, 0) else {
            panic!("it stands")
        };
        assert!(until >= now + RANK_DELAY * 3);
        assert_eq!((second.waits(now, 6), second.waits(until, 6)), (Some(until), None));
        assert_eq!(second.step(until, 6, 0), Step::Campaign);
    }

    #[test]
    fn failed_campaigns_back_off() {
        let mut now = Instant::now();
        let mut lonely = Candidacy::new(0, 1, now);
        let end = now + Duration::from_secs(60);
        let mut stood = 0;
        while now < end {
            match lonely.step(now, 1, 7) {
                Step::Campaign => stood += 1,
                Step::Wait(until) => now = until,
            }
        }
        assert!((20..40).contains(&stood), "{stood}");
    }
}
