//! One ticker per node sends the heartbeats of all groups that it leads, so that they share frames.
//!
//! With a timer in each group, hundreds of groups would send hundreds of frames with one heartbeat each, and each
//! replica would wake several times per interval to check its timer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use meridian_model::GroupId;
use openraft::async_runtime::WatchReceiver;
use openraft::{RaftMetrics, ServerState};
use tokio::time::{Instant, MissedTickBehavior};

use crate::group::Group;
use crate::liveness::quiesce::{QUIESCE_AFTER, QUIESCED_HEARTBEAT_INTERVAL, ack_age, is_sole_voter};
use crate::registry::Registry;
use crate::types::{LogId, TypeConfig};

/// The groups are spread over this many ticks per interval, because all at once would delay other work.
const PARTS: u64 = 4;

/// Sends the heartbeats of a node's groups, and quiesces the idle ones.
pub struct HeartbeatTicker {
    registry: Arc<Registry>,
    every: Duration,
    lease: Duration,
    led: BTreeMap<GroupId, Schedule>,
}

impl HeartbeatTicker {
    /// A ticker with the heartbeat interval `every`. A leader that no quorum has answered for a `lease` sends
    /// heartbeats only intermittently, so that another can be elected.
    pub fn new(registry: Arc<Registry>, every: Duration, lease: Duration) -> Self {
        Self { registry, every, lease, led: BTreeMap::new() }
    }

    /// Runs the ticker. Never returns.
    pub fn run(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut beat = tokio::time::interval((self.every / PARTS as u32).max(Duration::from_millis(1)));
            beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let mut part = 0;
            loop {
                beat.tick().await;
                let groups = self.registry.all();
                for group in groups.iter().filter(|group| group.id().0 % PARTS == part) {
                    self.look_at(group);
                }
                if part == 0 {
                    self.led.retain(|id, _| groups.binary_search_by_key(id, |group| group.id()).is_ok());
                }
                part = (part + 1) % PARTS;
            }
        })
    }

    fn look_at(&mut self, group: &Group) {
        group.update_election_timer();
        let metrics = group.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            self.led.remove(&group.id());
            return;
        }
        let now = Instant::now();
        let schedule = self.led.entry(group.id()).or_insert_with(|| Schedule::new(now));
        if schedule.beats(now, group, &metrics, self.lease) && !schedule.was_heard(&metrics, self.every) {
            // A group with a full queue skips this heartbeat, so that the others do not wait for it.
            let _ = group.try_raft().and_then(|raft| raft.trigger().heartbeat().now_or_never());
        }
    }
}

/// The heartbeat schedule of a group that this node leads.
struct Schedule {
    /// The last log index, and when it was first seen.
    log: (u64, Instant),
    beaten: Instant,
    /// The last log index at the last heartbeat.
    log_beaten: u64,
}

impl Schedule {
    fn new(now: Instant) -> Self {
        Self { log: (0, now), beaten: now, log_beaten: u64::MAX }
    }

    /// Whether a heartbeat is due.
    fn beats(
        &mut self,
        now: Instant,
        group: &Group,
        metrics: &RaftMetrics<TypeConfig>,
        lease: Duration,
    ) -> bool {
        let last = metrics.last_log_index.unwrap_or(0);
        if last != self.log.0 {
            self.log = (last, now);
        }
        let unanswered = ack_age(metrics).filter(|_| !is_sole_voter(metrics)).unwrap_or_default();
        if group.quiet().is_set() {
            return self.quiet_beat(now, group, unanswered, lease);
        }
        if now - self.log.1 >= QUIESCE_AFTER && may_quiesce(group, metrics) && unanswered < lease {
            group.quiet().set(true);
        }
        self.beaten = now;
        unanswered < lease || probes_quorum(unanswered - lease, lease)
    }

    /// Whether recent appends make a heartbeat redundant: a quorum has just answered, and every member has received
    /// entries since the last heartbeat.
    fn was_heard(&mut self, metrics: &RaftMetrics<TypeConfig>, every: Duration) -> bool {
        let last = metrics.last_log_index.unwrap_or(0);
        let beaten = std::mem::replace(&mut self.log_beaten, last);
        let has_heard = |matched: &Option<LogId>| matched.is_some_and(|id| id.index > beaten);
        ack_age(metrics).is_some_and(|age| age < every / 2)
            && metrics.replication.as_ref().is_some_and(|members| members.values().all(has_heard))
    }

    /// Whether a quiesced group's heartbeat is due. A heartbeat that no quorum answered wakes the group.
    fn quiet_beat(&mut self, now: Instant, group: &Group, unanswered: Duration, lease: Duration) -> bool {
        let since = now - self.beaten;
        if since >= lease && unanswered > since + lease / 2 {
            group.quiet().set(false);
        }
        let due = since >= QUIESCED_HEARTBEAT_INTERVAL || !group.quiet().is_set();
        if due {
            self.beaten = now;
        }
        due
    }
}

/// Whether the group may be quiesced: every member has every entry, and all are applied here.
fn may_quiesce(group: &Group, metrics: &RaftMetrics<TypeConfig>) -> bool {
    let last = metrics.last_log_index;
    let applied = metrics.last_applied.as_ref().map(|id| id.index);
    let uniform = metrics.membership_config.membership().get_joint_config().len() == 1;
    let replicated = metrics
        .replication
        .as_ref()
        .is_some_and(|members| members.values().all(|matched| matched.as_ref().map(|id| id.index) == last));
    !group.id().is_control() && uniform && replicated && applied == last
}

/// Whether a leader without a quorum is in a sending phase. It alternates between silence and heartbeats, in phases
/// longer than a lease plus an election. Followers can elect another leader during the silence, and hear this one
/// again if they could not. See section 6.2 of the Raft dissertation, and openraft's `quorum_loss_probe_interval`,
/// which is unaware of quiesced groups.
fn probes_quorum(unanswered: Duration, lease: Duration) -> bool {
    let turn = lease * 5 / 2;
    (unanswered.as_millis() / turn.as_millis().max(1)) % 2 == 1
}

#[cfg(test)]
mod tests {
    use openraft::type_config::TypeConfigExt;

    use super::*;
    use crate::types::log_id;

    #[tokio::test(start_paused = true)]
    async fn heartbeat_is_skipped_after_recent_appends() {
        let every = Duration::from_millis(400);
        let mut schedule = Schedule::new(Instant::now());
        let mut at = |last: u64, slowest: u64, acked: Duration| {
            let mut metrics = RaftMetrics::<TypeConfig>::new_initial(1);
            metrics.last_log_index = Some(last);
            metrics.last_quorum_acked = Some((TypeConfig::now() - acked).into());
            let matched = [(1, last), (2, last), (3, slowest)];
            metrics.replication =
                Some(matched.into_iter().map(|(id, index)| (id, Some(log_id(1, index)))).collect());
            schedule.was_heard(&metrics, every)
        };
        assert!(!at(5, 5, Duration::ZERO), "the first beat");
        assert!(at(7, 6, Duration::ZERO));
        assert!(!at(9, 7, Duration::ZERO), "one member has taken nothing");
        assert!(!at(12, 12, every / 2), "the quorum's answer is old");
        assert!(!at(12, 12, Duration::ZERO), "nothing was proposed");
    }

    #[test]
    fn leader_without_quorum_alternates_silence_and_probes() {
        let lease = Duration::from_secs(1);
        let at = |ms| probes_quorum(Duration::from_millis(ms), lease);
        assert_eq!([0, 2_499, 2_500, 4_999, 5_000].map(at), [false, false, true, true, false]);
    }
}
