//! Linearizable reads: the leader confirms its term with a round of calls that begins after the read did.
//!
//! openraft's own confirmation is not enough. It matches answers to appends by log position, so a delayed answer
//! can be credited to a later request, and a deposed leader would serve the read. Here each answer belongs to its call.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use meridian_model::NodeId;
use meridian_proto::internal as pb;
use openraft::LinearizerOption;
use openraft::raft::linearizable_read::Linearizer;
use tokio::sync::Mutex;

use crate::group::Group;
use crate::types::{Membership, Raft, TypeConfig, Vote, term_of};
use crate::view::Applied;
use crate::wire::vote_to_wire;
use crate::{ProposeError, proposer};

/// The pause before a voter that could not be reached is asked again within a round.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The result of a round: the log position that must be applied before reading.
type ReadIndex = Result<Linearizer<TypeConfig>, ProposeError>;

/// Runs one round at a time. Callers that arrive during a round share the next one.
pub(crate) struct ReadRounds<T = ReadIndex> {
    begun: AtomicU64,
    /// The number and result of the last round that ended. Locked while a round runs.
    last: Mutex<Option<(u64, T)>>,
}

impl<T> Default for ReadRounds<T> {
    fn default() -> Self {
        Self { begun: AtomicU64::new(0), last: Mutex::new(None) }
    }
}

impl<T: Clone> ReadRounds<T> {
    /// The result of a round that began after this call did. Cancel safe: the next caller runs its own round.
    async fn join<F: Future<Output = T>>(&self, round: impl FnOnce() -> F) -> T {
        let begun_before = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some((_, result)) = last.as_ref().filter(|(number, _)| *number > begun_before) {
            return result.clone();
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let result = round().await;
        *last = Some((number, result.clone()));
        result
    }
}

impl Group {
    /// Confirms leadership with a quorum, waits until all that was committed before is applied, and returns
    /// the state then: nothing acked before this call is missing from it. Cancel safe.
    pub fn linearizable(&self, timeout: Duration) -> BoxFuture<'_, Result<Applied, ProposeError>> {
        Box::pin(async move {
            if !self.is_leader() {
                return Err(ProposeError::NotLeader { leader: self.leader() });
            }
            let read = async {
                let raft = self.raft().await;
                // Boxed, because only the caller that runs a round needs its large future.
                let index = self.read_rounds().join(|| Box::pin(self.read_index(&raft))).await?;
                index.await_ready(&*raft).await.map_err(stopped)?;
                Ok(self.view().applied())
            };
            tokio::time::timeout(timeout, read).await.unwrap_or_else(|_| Err(no_quorum()))
        })
    }

    async fn read_index(&self, raft: &Raft) -> ReadIndex {
        // Within its lease openraft answers at once. It refuses during a leadership transfer, which the calls below
        // would hold up by renewing the followers' leases.
        let index = raft.get_read_linearizer(LinearizerOption::new(None, true)).await;
        let index = index.map_err(|error| proposer::confirmation_error(&error))?;
        // The metrics may show an older membership.
        let state =
            raft.with_raft_state(|state| (*state.vote_ref(), state.membership_state.effective().clone()));
        let (vote, members) = state.await.map_err(stopped)?;
        if vote != Vote::new_committed(term_of(index.read_log_id().log_id()), self.replica().0) {
            return Err(ProposeError::NotLeader { leader: self.leader() });
        }
        let round = self.confirm_vote(vote, members.membership());
        match tokio::time::timeout(self.parts().config.lease(), round).await {
            Ok(true) => Ok(index),
            Ok(false) => {
                // The answer to a heartbeat makes openraft step down. A replica that has stopped needs none.
                let _ = raft.trigger().heartbeat().await;
                Err(ProposeError::NotLeader { leader: None })
            }
            Err(_) => Err(no_quorum()),
        }
    }

    /// Waits until a quorum accepts this leader's vote (true), or a voter has seen a later term (false).
    async fn confirm_vote(&self, vote: Vote, members: &Membership) -> bool {
        let own = self.replica().0;
        let others = members.voter_ids().filter(|id| *id != own);
        let others = others.filter_map(|id| Some((id, members.get_node(&id)?.node)));
        let mut answers: FuturesUnordered<_> =
            others.map(|(id, node)| async move { (id, self.accepts_vote(id, node, vote).await) }).collect();
        let mut accepted = BTreeSet::from([own]);
        while !is_quorum(members.get_joint_config(), &accepted) {
            let Some((id, true)) = answers.next().await else { return false };
            accepted.insert(id);
        }
        true
    }

    /// Sends a heartbeat to one voter until it answers. It names no log position, so it changes no log.
    async fn accepts_vote(&self, replica: u64, node: NodeId, vote: Vote) -> bool {
        use pb::append_answer::Result as Outcome;
        let parts = self.parts();
        loop {
            let (vote, quiet) = (Some(vote_to_wire(&vote)), self.is_quiesced());
            let body = Some(pb::call::Body::Append(pb::AppendCall { vote, quiet, ..Default::default() }));
            let call = pb::Call { id: 0, group: self.id().0, to_replica: replica, body };
            match parts.links.call(node, call, parts.config.lease()).await {
                Some(pb::answer::Body::Append(pb::AppendAnswer { result: Some(outcome) })) => {
                    return !matches!(outcome, Outcome::HigherVote(_));
                }
                _ => tokio::time::sleep(RETRY_AFTER).await,
            }
        }
    }
}

/// Whether `accepted` holds a majority of every voter set: of both during a membership change.
fn is_quorum(voter_sets: &[BTreeSet<u64>], accepted: &BTreeSet<u64>) -> bool {
    voter_sets.iter().all(|voters| 2 * voters.intersection(accepted).count() > voters.len())
}

fn no_quorum() -> ProposeError {
    ProposeError::Unavailable("no quorum answered in time".into())
}

fn stopped(error: impl std::fmt::Display) -> ProposeError {
    ProposeError::Unavailable(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Duration = Duration::from_millis(10);

    #[test]
    fn joint_quorum_needs_a_majority_of_both_voter_sets() {
        let joint = [BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5])];
        let holds = |accepted: &[u64]| is_quorum(&joint, &accepted.iter().copied().collect());
        assert!(!holds(&[1, 2, 3]) && !holds(&[3, 4, 5]) && !holds(&[1, 2, 4]));
        assert!(holds(&[1, 3, 4]) && holds(&[1, 2, 4, 5]));
    }

    #[test]
    fn leader_that_is_no_voter_does_not_count() {
        assert!(!is_quorum(&[BTreeSet::from([2, 3, 4])], &BTreeSet::from([1, 2])));
    }

    /// Joins after `delay`; a round takes `ROUND` and returns its number.
    async fn join_after(rounds: &ReadRounds<u64>, count: &AtomicU64, delay: Duration) -> u64 {
        tokio::time::sleep(delay).await;
        let round = || async move {
            let number = count.fetch_add(1, Ordering::SeqCst) + 1;
            tokio::time::sleep(ROUND).await;
            number
        };
        rounds.join(round).await
    }

    #[tokio::test(start_paused = true)]
    async fn reads_that_arrive_during_a_round_share_the_next_one() {
        let (rounds, count) = (ReadRounds::default(), AtomicU64::new(0));
        let at = |ms| join_after(&rounds, &count, Duration::from_millis(ms));
        assert_eq!(tokio::join!(at(0), at(2), at(5), at(15), at(100)), (1, 2, 2, 3, 4));
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_round_confirms_nothing() {
        let (rounds, count) = (ReadRounds::default(), AtomicU64::new(0));
        let at = |ms| join_after(&rounds, &count, Duration::from_millis(ms));
        let cancelled = tokio::time::timeout(ROUND * 3 / 2, at(2));
        let (first, second, third) = tokio::join!(at(0), cancelled, at(5));
        assert_eq!((first, second.ok(), third), (1, None, 3));
    }
}
