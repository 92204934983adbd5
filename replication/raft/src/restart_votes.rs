//! After a restart a replica helps to elect no leader whose log is behind that of a voter it can reach.
//!
//! Peers learn how far a disk has got a moment after it got there, so a rollback of that last moment can go
//! undetected, and so can any rollback among peers of an older version. The replica's own log may then lack entries
//! that it acknowledged, and is no measure for candidates. Until it has caught up with a leader it asks the other
//! voters where their logs end. A voter with a longer log can be elected itself, so little time is lost.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use meridian_model::{GroupId, NodeId};
use meridian_proto::internal as pb;
use openraft::raft::VoteRequest;
use tokio::time::Instant;

use crate::transport::Links;
use crate::types::{LogId, StoredMembership, TypeConfig};
use crate::wire::position_from_wire;

/// How long elections wait for a voter with a longer log. It may be unable to win one.
const LONGER_LOG_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long they wait for a node that is up to open its replica. It may have lost it.
const REPLICA_WAIT_MAX: Duration = Duration::from_secs(2);

/// Decides whether one replica may take part in an election.
pub(crate) struct RestartVotes {
    group: GroupId,
    own: u64,
    links: Arc<Links>,
    lease: Duration,
    /// The replica has led or has caught up with a leader since it was opened, or it was opened empty.
    caught_up: AtomicBool,
    longer_log_since: OnceLock<Instant>,
    no_answer_since: OnceLock<Instant>,
}

impl RestartVotes {
    /// For replica `own`, which was opened with a log that is empty or not.
    pub(crate) fn new(
        group: GroupId,
        own: u64,
        links: Arc<Links>,
        lease: Duration,
        empty: bool,
    ) -> Arc<Self> {
        let (longer_log_since, no_answer_since) = (OnceLock::new(), OnceLock::new());
        Arc::new(Self {
            group,
            own,
            links,
            lease,
            caught_up: empty.into(),
            longer_log_since,
            no_answer_since,
        })
    }

    /// The replica's log holds everything that was committed.
    pub(crate) fn note_caught_up(&self) {
        self.caught_up.store(true, Ordering::Relaxed);
    }

    /// Whether this replica may send `request` to the voter `other`, or grant it to the candidate `other`.
    pub(crate) async fn allows(
        &self,
        request: &VoteRequest<TypeConfig>,
        other: u64,
        members: &StoredMembership,
    ) -> bool {
        // Term 0 is the probe of `log_end`, and a leader transfers leadership only to a replica with its whole log.
        let harmless = request.vote.leader_id().term == 0 || request.leadership_transfer;
        if harmless || self.caught_up.load(Ordering::Relaxed) {
            return true;
        }
        let voters = members.membership().voter_ids().filter(|id| ![self.own, other].contains(id));
        let voters = voters.filter_map(|id| Some((id, members.get_node(&id)?.node)));
        let reachable = voters.filter(|(_, node)| self.links.failure_detector().is_there(*node, self.lease));
        let asked: Vec<_> = reachable.map(|(id, node)| self.log_end(id, node)).collect();
        let ends = futures::future::join_all(asked).await;
        let waits = |since: &OnceLock<Instant>, limit| since.get_or_init(Instant::now).elapsed() < limit;
        let longer = ends.iter().flatten().any(|end| *end > request.last_log_id);
        let wait = (longer && waits(&self.longer_log_since, LONGER_LOG_WAIT_MAX))
            || (ends.contains(&None) && waits(&self.no_answer_since, REPLICA_WAIT_MAX));
        !wait
    }

    /// Where a voter's log ends, if it answers. The question is a pre-vote for term 0, which changes nothing there.
    async fn log_end(&self, replica: u64, node: NodeId) -> Option<Option<LogId>> {
        let question = pb::VoteCall { vote: Some(pb::Vote::default()), ..Default::default() };
        let body = Some(pb::call::Body::PreVote(question));
        let call = pb::Call { id: 0, group: self.group.0, to_replica: replica, body };
        match self.links.call(node, call, self.lease / 2).await? {
            pb::answer::Body::Vote(answer) => Some(answer.last.map(position_from_wire)),
            _ => None,
        }
    }
}
