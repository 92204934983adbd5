//! A partition sender's handling of timeouts and failures, and the resolution of its deliveries.

use std::time::Duration;

use meridian_model::{LogId, NodeId};
use meridian_proto::v1::{ErrorReason, Failure, PublishAck};
use tokio::time::Instant;

use super::accumulator::OpenBatch;
use super::delivery::{Outcome, Waiters};
use super::identity::Identity;
use super::queue::{Ended, Outgoing};
use super::sender::{Done, PartitionSender};
use super::stream::PublishStream;
use super::verdict::Verdict;
use crate::Error;
use crate::call::redirect;
use crate::metadata::log_id;

/// A topic that existed when the producer was opened counts as deleted after this many `NOT_FOUND` answers.
const REFUSED_OPENS_MAX: u32 = 5;

impl PartitionSender {
    /// Abandons overdue transmissions, then fails the messages that are past their delivery timeout.
    pub(super) fn expire(&mut self, now: Instant) {
        let reported = self.stream.as_ref().and_then(PublishStream::throttled_until);
        self.throttled_until = self.throttled_until.max(reported);
        if self.attempt_deadline().is_some_and(|deadline| deadline <= now) {
            self.overdue(self.context.shared.config.attempt_timeout);
        }
        self.expire_deliveries(now);
    }

    /// Throttling is reported for a whole stream. It must not keep a partition waiting that fails for another reason.
    fn note_failure(&mut self) {
        let now = Instant::now();
        if *self.failing_since.get_or_insert(now) + self.context.settings.delivery_timeout <= now {
            (self.failing_since, self.throttled_until) = (None, None);
            self.expire_deliveries(now);
        }
    }

    fn expire_deliveries(&mut self, now: Instant) {
        let fenced = self.context.fenced.get().cloned();
        let timeout = self.context.settings.delivery_timeout;
        while let Some(waiters) =
            self.give_up_if(|oldest| fenced.is_some() || self.unthrottled_since(oldest) + timeout <= now)
        {
            let error = fenced.clone().unwrap_or_else(|| self.timed_out());
            self.resolve_failed(waiters, &error);
        }
        while self.head_deadline().is_some_and(|deadline| deadline <= now) {
            let ended = self.queue.break_off(Some(self.timed_out()));
            self.end(ended);
            self.must_renew = true;
        }
    }

    /// When a timeout that began at `since` counts from: throttling starts it again.
    pub(super) fn unthrottled_since(&self, since: Instant) -> Instant {
        self.throttled_until.map_or(since, |until| until.max(since))
    }

    /// When the oldest transmission in flight is overdue.
    pub(super) fn attempt_deadline(&self) -> Option<Instant> {
        let since = self.queue.oldest_in_flight()?;
        Some(self.unthrottled_since(since) + self.context.shared.config.attempt_timeout)
    }

    /// When the delivery of the oldest frozen batch times out.
    pub(super) fn head_deadline(&self) -> Option<Instant> {
        let deadline = self.queue.head()?.deadline;
        let restarted = self.throttled_until.map(|until| until + self.context.settings.delivery_timeout);
        Some(restarted.map_or(deadline, |restarted| restarted.max(deadline)))
    }

    /// Removes the oldest open batch if `when` holds for the time of its first message.
    fn give_up_if(&self, when: impl FnOnce(Instant) -> bool) -> Option<Waiters> {
        let mut waiting = self.inbox.waiting();
        waiting.pending.oldest().filter(|oldest| when(*oldest))?;
        waiting.pending.pop().map(OpenBatch::into_waiters)
    }

    /// Handles an overdue answer. The stream is closed only if the node is entirely silent, so that other partitions
    /// that it still answers keep it.
    fn overdue(&mut self, attempt_timeout: Duration) {
        let mut why = String::from("a batch was not acknowledged in time");
        if let Some(stream) = self.stream.take() {
            why = format!("{} did not acknowledge a batch in time", stream.address);
            if stream.silent_for() >= attempt_timeout {
                stream.kill();
                self.context.shared.channels.suspect(&stream.address);
            }
        }
        self.queue.lost(&Failure::new(ErrorReason::Unavailable, why).into());
    }

    /// Names the topic and partition, for errors.
    fn operation(&self) -> String {
        format!("publish to {} partition {}", self.context.topic, self.partition)
    }

    fn timed_out(&self) -> Error {
        let what = self.operation();
        let last = self.last_error.clone().map(Box::new);
        Error::Timeout { what, after: self.context.settings.delivery_timeout, last }
    }

    /// Acts on the verdict on the oldest batch, once nothing is in flight.
    pub(super) fn settle(&mut self) {
        let Some((verdict, failure)) = self.queue.settle() else {
            return;
        };
        if let Some(error) = &failure {
            let (topic, partition) = (&self.context.topic, self.partition);
            tracing::debug!(%topic, partition, %error, ?verdict, "batch failed");
        }
        let (topic, partition) = (self.context.topic.clone(), self.partition);
        match verdict {
            Verdict::Again { after, reroute, .. } => self.again(after, reroute, failure.as_ref()),
            Verdict::Renew => {
                self.queue.nothing_is_stored();
                self.must_renew = true;
                self.pause = self.next_pause(Duration::ZERO);
            }
            Verdict::StoredSomewhere(error) => {
                let ended = self.queue.drop_head(error);
                self.end(ended);
            }
            Verdict::Fenced { current_epoch, .. } if self.identity.named => {
                self.fenced_by = Some(current_epoch);
            }
            Verdict::Refused(error)
                if error.refusal() == Some(ErrorReason::QuotaExceeded) && self.queue.can_rewind() =>
            {
                // A new identity would cost a call for each refusal, and count towards the quota of producers.
                let ended = self.queue.rewind(&error);
                self.end(ended);
            }
            Verdict::Refused(error) | Verdict::Fenced { error, .. } => {
                tracing::warn!(%topic, partition, %error, "batch rejected permanently");
                let ended = self.queue.break_off(Some(error));
                self.end(ended);
                self.must_renew = true;
            }
            Verdict::TopicGone(error) => self.fail_all(&error),
        }
        let has_failed =
            failure.as_ref().is_some_and(|error| error.refusal() != Some(ErrorReason::Throttled));
        self.last_error = failure.or(self.last_error.take());
        if has_failed {
            self.note_failure();
        }
    }

    fn again(&mut self, after: Duration, reroute: bool, failure: Option<&Error>) {
        let channels = &self.context.shared.channels;
        let mut at_once = failure.is_none() || (after.is_zero() && !reroute);
        if reroute {
            self.stream = None;
            self.must_look_up = true;
            match failure.and_then(redirect) {
                Some(address) => {
                    let node = match failure {
                        Some(Error::Refused(refused)) => refused.number("node").map(NodeId),
                        _ => None,
                    };
                    let metadata = &self.context.shared.metadata;
                    metadata.correct(&self.context.topic, self.partition, node, Some(&address));
                    at_once = node.is_some() && self.backoff.attempts() == 0;
                    // Follow a redirect only every other time, because its source may stay wrong for long.
                    self.must_look_up = node.is_none() || self.backoff.attempts() % 2 == 1;
                }
                None if self.backoff.attempts() == 0 && self.has_moved() => {
                    (at_once, self.must_look_up, self.catches_up) = (true, false, true);
                }
                None => channels.rotate(),
            }
        }
        let pause = self.next_pause(after);
        self.pause = if at_once { Duration::ZERO } else { pause };
    }

    /// Whether the cached route already names a leader other than the one last used.
    fn has_moved(&self) -> bool {
        let route = self.context.shared.metadata.cached(&self.context.topic);
        let leader = route.as_ref().and_then(|route| route.leader_address(self.partition));
        leader.zip(self.leader.as_deref()).is_some_and(|(now, then)| now != then)
    }

    /// Caps the server's hint at a quarter of the delivery timeout.
    pub(super) fn capped(&self, hint: Duration) -> Duration {
        hint.min(self.context.settings.delivery_timeout / 4)
    }

    /// Returns the next pause.
    fn next_pause(&mut self, hint: Duration) -> Duration {
        let hint = self.capped(hint);
        self.backoff.next(hint, &self.context.shared.random)
    }

    /// Handles the result of connecting or of renewing the identity.
    pub(super) fn worked(&mut self, done: Done) {
        match done {
            Done::Connected(Ok(stream)) => {
                self.refused_opens = 0;
                self.leader = (!stream.is_fallback).then(|| stream.address.clone());
                (self.stream, self.connected_at) = (Some(stream), Instant::now());
                // It may have been waiting for a permit on another stream, whose node is gone.
                self.permit_wait = None;
            }
            Done::Renewed(Ok(identity)) => self.renewed(identity),
            Done::Newest(newest) => self.judge_fence(newest),
            Done::Connected(Err(error)) | Done::Renewed(Err(error)) => {
                let transient = error.is_unavailable() || error.retryable();
                let behind = error.refusal() == Some(ErrorReason::NotFound);
                self.refused_opens += u32::from(!transient);
                if !transient && (!behind || self.refused_opens > REFUSED_OPENS_MAX) {
                    self.refused_opens = 0;
                    self.fail_all(&error);
                    return;
                }
                let hint = match &error {
                    Error::Refused(refused) => refused.retry_after,
                    _ => Duration::ZERO,
                };
                self.must_look_up = true;
                self.context.shared.channels.rotate();
                self.pause = self.next_pause(hint);
                self.last_error = Some(error);
            }
        }
    }

    fn renewed(&mut self, identity: Identity) {
        self.refused_opens = 0;
        self.must_renew = false;
        self.identity = identity;
        if let Err(error) = self.queue.renumber(identity) {
            self.fail_all(&error);
        }
    }

    /// Handles a newer epoch. If it is this producer's, another partition renewed the identity after a rejection.
    /// Otherwise another producer took the name, and this one is fenced.
    fn judge_fence(&mut self, newest: Identity) {
        let Some(current_epoch) = self.fenced_by.take() else {
            return;
        };
        if newest != self.identity && current_epoch.is_none_or(|current| current <= newest.epoch) {
            let ended = self.queue.break_off(None);
            self.end(ended);
            self.must_renew = true;
            return;
        }
        let name = self.context.identities.name().unwrap_or_default().to_string();
        let error = Error::Fenced { name, current_epoch };
        let _ = self.context.fenced.set(error.clone());
        self.fail_all(&error);
    }

    /// Fails every remaining message, as indeterminate if it may be stored.
    fn fail_all(&mut self, error: &Error) {
        let ended = self.queue.abandon(error);
        self.end(ended);
        while let Some(waiters) = self.give_up_if(|_| true) {
            self.resolve_failed(waiters, error);
        }
        self.must_renew = !matches!(error, Error::Fenced { .. });
    }

    fn end(&mut self, ended: Vec<Ended<Waiters>>) {
        for (waiters, error) in ended {
            self.resolve_failed(waiters, &error);
        }
    }

    pub(super) fn resolve_failed(&mut self, waiters: Waiters, error: &Error) {
        let mut error = error.clone();
        if let Error::Indeterminate { what, .. } = &mut error {
            // The send queue, which makes most of these errors, does not know its topic.
            *what = self.operation();
        }
        self.first_error.get_or_insert_with(|| error.clone());
        self.context.one_way.failed(waiters.one_way);
        self.resolve(waiters, Outcome::Failed(error));
    }

    fn resolve(&self, waiters: Waiters, outcome: Outcome) {
        self.context.buffer.add_permits(waiters.buffer_bytes);
        waiters.promise.settle(outcome);
    }

    pub(super) fn resolve_acked(&mut self, outgoing: Outgoing<Waiters>, ack: &PublishAck) {
        (self.last_error, self.failing_since) = (None, None);
        let log = match check_ack(ack, self.partition, outgoing.count) {
            Ok(log) => log,
            Err(error) => {
                let error = Error::Indeterminate { what: "publish".into(), last: Some(Box::new(error)) };
                self.resolve_failed(outgoing.waiters, &error);
                return;
            }
        };
        let (partition, base, duplicate) = (self.partition, ack.base_offset, ack.duplicate);
        self.resolve(
            outgoing.waiters,
            Outcome::Acked { log, partition, base, duplicate, at: Instant::now() },
        );
    }
}

fn check_ack(ack: &PublishAck, partition: u32, count: u32) -> Result<LogId, Error> {
    if ack.partition != partition || ack.count != count {
        return Err(Error::internal(format!(
            "sent {count} messages to partition {partition}, but the ack is for {} in partition {}",
            ack.count, ack.partition
        )));
    }
    log_id(&ack.log_id)
}
