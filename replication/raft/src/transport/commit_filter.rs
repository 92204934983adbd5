//! Holds back commit notifications from members on which no reader is waiting.
//!
//! openraft notifies every member of every commit with an empty append, which doubles the number of round trips. The
//! next append or heartbeat carries the same commit index, so the notification is only needed for a waiting reader.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use crate::types::TypeConfig;

/// A member counts as having readers for this long after it last reported one, because readers soon wait again.
const READER_IDLE_AFTER: Duration = Duration::from_secs(1);

type Request = AppendEntriesRequest<TypeConfig>;

/// The filter of one stream of appends to one member.
pub(super) struct CommitFilter {
    /// Entries were sent on the stream. Until then, an empty append may be probing the member's log position.
    is_running: bool,
    /// When the member last reported a waiting reader.
    awaited: Instant,
    /// The last notification, if it was held back.
    kept: Option<Request>,
    /// A notification that was held back and must now be sent.
    due: Option<Request>,
}

impl CommitFilter {
    /// The filter of a new stream, which assumes that a reader may be waiting.
    pub(super) fn new() -> Self {
        Self { is_running: false, awaited: Instant::now(), kept: None, due: None }
    }

    /// Takes the stream's next request, and returns it unless it is held back.
    pub(super) fn pass(&mut self, request: Request) -> Option<Request> {
        let commit_only = request.entries.is_empty() && self.is_running;
        self.is_running |= !request.entries.is_empty();
        self.kept = None;
        if commit_only && self.awaited.elapsed() > READER_IDLE_AFTER {
            self.kept = Some(request);
            return None;
        }
        Some(request)
    }

    /// Records whether the member's answer reported a waiting reader.
    pub(super) fn heard(&mut self, is_awaited: bool) {
        if is_awaited {
            self.awaited = Instant::now();
            self.due = self.kept.take();
        }
    }

    /// The notification to send before the stream's next request, if any.
    pub(super) fn due(&mut self) -> Option<Request> {
        self.due.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Entry, Payload, Vote, log_id};

    fn request(entries: Vec<Entry>, commit: u64) -> Request {
        let (vote, leader_commit) = (Vote::new_committed(1, 1), Some(log_id(1, commit)));
        AppendEntriesRequest { vote, prev_log_id: None, leader_commit, entries }
    }

    fn blank(index: u64) -> Entry {
        Entry { log_id: log_id(1, index), payload: Payload::Blank }
    }

    fn commit(request: Option<Request>) -> Option<u64> {
        request.and_then(|request| request.leader_commit).map(|id| id.index)
    }

    #[tokio::test(start_paused = true)]
    async fn commit_is_sent_at_once_only_to_waiting_readers() {
        let mut commits = CommitFilter::new();
        tokio::time::advance(READER_IDLE_AFTER * 2).await;
        assert!(commits.pass(request(vec![], 1)).is_some(), "the first asks where the member stands");
        assert!(commits.pass(request(vec![blank(2)], 1)).is_some());
        assert!(commits.pass(request(vec![], 2)).is_none(), "nobody waits");
        commits.heard(false);
        assert_eq!(commit(commits.due()), None);
        commits.heard(true);
        assert_eq!(
            (commit(commits.due()), commit(commits.due())),
            (Some(2), None),
            "somebody does, and is told once"
        );
        assert!(commits.pass(request(vec![], 3)).is_some(), "and comes back soon");
        tokio::time::advance(READER_IDLE_AFTER * 2).await;
        assert!(commits.pass(request(vec![], 4)).is_none());
        assert!(commits.pass(request(vec![blank(5)], 4)).is_some());
        commits.heard(true);
        assert_eq!(commit(commits.due()), None, "the entries have said it");
    }
}
