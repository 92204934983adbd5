//! Audit events, and the bounded queues in which they wait to be published.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use meridian_model::{NodeId, UnixMs};
use meridian_net::request_limits::{Account, Accounts};
use meridian_proto::failure::short_name;
use meridian_proto::v1::Failure;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::Notify;

use crate::pacing::{Bucket, Rate};

/// Maximum queued events of one class.
const QUEUE_MAX: usize = 2_048;
/// Maximum events of one class that are taken at once.
const TAKE_MAX: usize = 64;
/// The rate of one account's share of the administrative class.
const SHARE_RATE: Rate = Rate { per_second: 10, burst: 100 };
/// Maximum queued events within one account's share.
const SHARE_QUEUED_MAX: usize = 128;
/// The rate of all events beyond their accounts' shares: half of the class. It covers all admin calls of one account,
/// so that a flood of its own does not hide one of them.
const EXCESS_RATE: Rate = Rate { per_second: 100, burst: 500 };

/// The class of an event. Each has its own rate and queue, so that a flood of one does not displace another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// An admitted call that changes the cluster's metadata.
    Administrative,
    /// A call whose caller lacks a permission.
    Denied,
    /// A call without a valid credential.
    Unauthenticated,
}

impl Class {
    /// Every class.
    pub const ALL: [Class; 3] = [Class::Administrative, Class::Denied, Class::Unauthenticated];

    /// The name in events and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Class::Administrative => "administrative",
            Class::Denied => "denied",
            Class::Unauthenticated => "unauthenticated",
        }
    }

    fn rate(self) -> Rate {
        match self {
            Class::Administrative => Rate { per_second: 200, burst: 1_000 },
            Class::Denied | Class::Unauthenticated => Rate { per_second: 20, burst: 200 },
        }
    }
}

/// What happened to a call. It never holds a secret.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Event {
    pub(crate) method: &'static str,
    pub(crate) principal: Option<String>,
    pub(crate) resource: Option<String>,
    /// `OK`, or the reason of the failure.
    pub(crate) outcome: &'static str,
    pub(crate) details: BTreeMap<&'static str, String>,
}

impl Event {
    /// The event for a call that the gate refused or ended.
    pub(crate) fn refused(method: &'static str, failure: &Failure) -> Self {
        Self {
            method,
            principal: failure.metadata.get("principal").cloned(),
            resource: failure.metadata.get("resource").cloned(),
            outcome: short_name(failure.reason()),
            details: BTreeMap::from([("message", failure.message.clone())]),
        }
    }
}

/// An event as it is published.
#[derive(Serialize)]
struct Record {
    version: u32,
    time_ms: u64,
    node: u64,
    class: &'static str,
    #[serde(flatten)]
    event: Event,
    /// The events of this class that were dropped since the previous one.
    dropped: u64,
    /// Counts the record against its account's share, and keeps the share in its table.
    #[serde(skip)]
    _share: Option<Arc<Share>>,
}

/// One account's share of the administrative class.
struct Share(Mutex<Bucket>);

impl Default for Share {
    fn default() -> Self {
        Self(Mutex::new(Bucket::new(SHARE_RATE)))
    }
}

/// The number of events of one class since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// All events, including the dropped ones.
    pub recorded: u64,
    /// The events that exceeded a rate or found no room in the queue.
    pub dropped: u64,
}

struct Queue {
    records: VecDeque<Record>,
    bucket: Bucket,
    counts: Counts,
    /// The dropped events that no record reports yet.
    unreported: u64,
}

/// The audit events of one node that have not been published yet.
pub struct AuditLog {
    node: NodeId,
    /// By class.
    queues: [Mutex<Queue>; 3],
    shares: Accounts<Share>,
    /// Limits the events beyond their accounts' shares.
    excess: Mutex<Bucket>,
    queued: Notify,
    publish_failures: AtomicU64,
}

impl AuditLog {
    pub(crate) fn new(node: NodeId) -> Self {
        let queues = Class::ALL.map(|class| {
            let bucket = Bucket::new(class.rate());
            Mutex::new(Queue { records: VecDeque::new(), bucket, counts: Counts::default(), unreported: 0 })
        });
        Self {
            node,
            queues,
            shares: Accounts::default(),
            excess: Mutex::new(Bucket::new(EXCESS_RATE)),
            queued: Notify::new(),
            publish_failures: AtomicU64::new(0),
        }
    }

    /// Queues an event, or counts it as dropped. Never waits.
    pub(crate) fn record(&self, class: Class, now: UnixMs, event: Event) {
        self.push(class, None, now, event);
    }

    /// Like [`Self::record`], for an administrative call. A cluster administrator has no account, and may use the whole
    /// class.
    pub(crate) fn record_administrative(&self, account: Option<&Account>, now: UnixMs, event: Event) {
        self.push(Class::Administrative, account.map(|account| self.shares.get(account)), now, event);
    }

    /// Charges an event to its account's share, or else to the half of the class that is open to any account. Returns
    /// false if neither has room. `queued` is the length of the class's queue.
    fn charge(&self, share: &Arc<Share>, queued: usize) -> bool {
        // The table holds one reference, and this event and each queued one another.
        let has_room = Arc::strong_count(share) - 1 <= SHARE_QUEUED_MAX;
        (has_room && share.0.lock().take().is_ok())
            || (queued < QUEUE_MAX / 2 && self.excess.lock().take().is_ok())
    }

    fn push(&self, class: Class, share: Option<Arc<Share>>, now: UnixMs, event: Event) {
        let mut queue = self.queues[class as usize].lock();
        queue.counts.recorded += 1;
        let queued = queue.records.len();
        let has_room = queued < QUEUE_MAX && share.as_ref().is_none_or(|share| self.charge(share, queued));
        if !has_room || queue.bucket.take().is_err() {
            queue.counts.dropped += 1;
            queue.unreported += 1;
            return;
        }
        let dropped = std::mem::take(&mut queue.unreported);
        let record = Record {
            version: 1,
            time_ms: now.0,
            node: self.node.0,
            class: class.name(),
            event,
            dropped,
            _share: share,
        };
        queue.records.push_back(record);
        self.queued.notify_one();
    }

    /// The number of events of `class` so far.
    pub fn counts(&self, class: Class) -> Counts {
        self.queues[class as usize].lock().counts
    }

    /// Counts a failed attempt to publish events.
    pub fn count_publish_failure(&self) {
        self.publish_failures.fetch_add(1, Ordering::Relaxed);
    }

    /// The number of failed attempts to publish events so far.
    pub fn publish_failures(&self) -> u64 {
        self.publish_failures.load(Ordering::Relaxed)
    }

    /// Waits for events, and takes as many as fit in one batch, each as a JSON object. Cancel safe.
    pub async fn take(&self) -> Vec<Bytes> {
        loop {
            let events = self.take_queued();
            if !events.is_empty() {
                return events;
            }
            self.queued.notified().await;
        }
    }

    fn take_queued(&self) -> Vec<Bytes> {
        let mut records: Vec<Record> = Vec::new();
        for queue in &self.queues {
            let mut queue = queue.lock();
            let count = queue.records.len().min(TAKE_MAX);
            records.extend(queue.records.drain(..count));
        }
        records.sort_by_key(|record| record.time_ms);
        // Strings, numbers and maps with string keys always serialize.
        records.iter().filter_map(|record| serde_json::to_vec(record).ok()).map(Bytes::from).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use meridian_proto::v1::ErrorReason;
    use serde_json::{Value, json};

    use super::*;

    fn drain(log: &AuditLog) -> Vec<Value> {
        let batches = std::iter::repeat_with(|| log.take_queued()).take_while(|events| !events.is_empty());
        batches.flatten().map(|event| serde_json::from_slice(&event).expect("JSON")).collect()
    }

    #[tokio::test]
    async fn event_has_the_documented_form() {
        let log = AuditLog::new(NodeId(3));
        let failure = Failure::new(ErrorReason::PermissionDenied, "no").with("principal", "jwt:a");
        log.record(Class::Denied, UnixMs(7), Event::refused("Call", &failure.with("resource", "acme")));
        let event: Value = serde_json::from_slice(&log.take().await[0]).expect("JSON");
        let expected = json!({
            "version": 1, "time_ms": 7, "node": 3, "class": "denied", "method": "Call", "principal": "jwt:a",
            "resource": "acme", "outcome": "PERMISSION_DENIED", "details": { "message": "no" }, "dropped": 0,
        });
        assert_eq!(event, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn flood_of_one_class_is_dropped_and_reported_without_displacing_another() {
        let log = AuditLog::new(NodeId(1));
        for _ in 0..1_000 {
            log.record(Class::Unauthenticated, UnixMs(0), Event::default());
        }
        log.record(Class::Denied, UnixMs(0), Event::default());
        assert_eq!(log.counts(Class::Unauthenticated), Counts { recorded: 1_000, dropped: 800 });
        assert_eq!(log.counts(Class::Denied), Counts { recorded: 1, dropped: 0 });
        assert_eq!(drain(&log).len(), 201);
        tokio::time::sleep(Duration::from_secs(1)).await;
        for _ in 0..2 {
            log.record(Class::Unauthenticated, UnixMs(0), Event::default());
        }
        let dropped: Vec<_> = drain(&log).iter().map(|event| event["dropped"].as_u64()).collect();
        assert_eq!(dropped, [Some(800), Some(0)]);
    }

    #[tokio::test(start_paused = true)]
    async fn queue_is_bounded_while_nothing_is_published() {
        let log = AuditLog::new(NodeId(1));
        for _ in 0..QUEUE_MAX + 5 {
            log.record(Class::Administrative, UnixMs(0), Event::default());
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        assert_eq!(log.counts(Class::Administrative).dropped, 5);
        assert_eq!(drain(&log).len(), QUEUE_MAX);
    }

    /// Records an administrative call of `account`, and returns whether its event was kept.
    fn is_kept(log: &AuditLog, account: &str) -> bool {
        let before = log.counts(Class::Administrative).dropped;
        log.record_administrative(Some(&Account(account.into())), UnixMs(0), Event::default());
        log.counts(Class::Administrative).dropped == before
    }

    #[tokio::test(start_paused = true)]
    async fn busy_accounts_leave_room_in_the_rate_for_another() {
        let log = AuditLog::new(NodeId(1));
        for _ in 0..30 {
            for account in ["a", "b", "c"].repeat(100) {
                is_kept(&log, account);
            }
            assert!((0..10).all(|_| is_kept(&log, "quiet")));
            drain(&log);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert!(log.counts(Class::Administrative).dropped > 0);
    }

    #[tokio::test(start_paused = true)]
    async fn one_account_loses_no_event_until_it_has_filled_half_of_the_queue() {
        let log = AuditLog::new(NodeId(1));
        for number in 0..2 * QUEUE_MAX {
            assert_eq!(is_kept(&log, "busy"), number < QUEUE_MAX / 2, "event {number}");
            tokio::time::advance(Duration::from_millis(10)).await;
        }
        assert!(is_kept(&log, "quiet"));
    }
}
