//! The node-wide dispatch runtime, which starts one task per partition with consumers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_api::{Cursors, ReadCommitted};
use meridian_consume_core::subscription::DispatchBounds;
use meridian_model::{Clock, GroupId, LogId, SubscriptionId};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::attached::{Attach, Attached, AttachmentId, PartitionInput, RESPONSE_QUEUE_CAPACITY};
use crate::batch_cache::BatchCacheBudget;
use crate::local_replica::{LocalReplica, ReplicaCaches};
use crate::partition::PartitionTask;
use crate::presence::{ConsumerPresence, PresenceTable};

/// Capacity of a partition task's input queue.
const INPUT_QUEUE_CAPACITY: usize = 4_096;
/// Maximum partitions remembered as idle. In a forgotten one, the next consumer waits for the grace period.
const EMPTIED_MAX: usize = 10_000;

/// Resolves the dead-letter destination of a subscription.
pub trait DeadLetterResolver: Send + Sync + 'static {
    /// The log that receives the dead letters of a subscription in this partition, or `None` if there is none or it
    /// is not known yet.
    fn destination(&self, group: GroupId, subscription: SubscriptionId) -> Option<LogId>;
}

/// Runs the dispatchers of the partitions that this node leads, and holds the state that their tasks share.
pub struct DispatchRuntime {
    pub(crate) log: Arc<dyn ReadCommitted>,
    pub(crate) cursors: Arc<dyn Cursors>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) dead_letters: Arc<dyn DeadLetterResolver>,
    pub(crate) bounds: DispatchBounds,
    pub(crate) budget: Arc<BatchCacheBudget>,
    pub(crate) partitions: Mutex<BTreeMap<GroupId, mpsc::Sender<PartitionInput>>>,
    /// For each partition whose task ended idle: its last dispatch epoch, and the subscriptions whose consumers are
    /// known to have left.
    emptied: Mutex<BTreeMap<GroupId, (u64, BTreeSet<SubscriptionId>)>>,
    replica_caches: ReplicaCaches,
    attachments: AtomicU64,
    presence_table: Mutex<PresenceTable>,
}

impl DispatchRuntime {
    /// Creates a runtime without any partition tasks.
    pub fn new(
        log: Arc<dyn ReadCommitted>,
        cursors: Arc<dyn Cursors>,
        clock: Arc<dyn Clock>,
        dead_letters: Arc<dyn DeadLetterResolver>,
        bounds: DispatchBounds,
        budget: BatchCacheBudget,
    ) -> Arc<Self> {
        Arc::new(Self {
            log,
            cursors,
            clock,
            dead_letters,
            bounds,
            budget: Arc::new(budget),
            partitions: Mutex::default(),
            emptied: Mutex::default(),
            replica_caches: ReplicaCaches::default(),
            attachments: AtomicU64::new(1),
            presence_table: Mutex::default(),
        })
    }

    /// How many consumers a subscription has in a partition on this node, and when it last had one.
    pub fn presence(&self, group: GroupId, subscription: SubscriptionId) -> ConsumerPresence {
        self.presence_table.lock().of(group, subscription)
    }

    pub(crate) fn record_consumers(
        &self,
        group: GroupId,
        present: impl Iterator<Item = (SubscriptionId, usize)>,
    ) {
        self.presence_table.lock().record_consumers(group, present, Instant::now());
    }

    /// Records that all consumers have left a partition.
    pub(crate) fn emptied(&self, group: GroupId, epoch: u64, seen: BTreeSet<SubscriptionId>) {
        let mut emptied = self.emptied.lock();
        if emptied.len() >= EMPTIED_MAX {
            emptied.clear();
        }
        emptied.insert(group, (epoch, seen));
    }

    /// The subscriptions in which no consumer can hold messages. Empty if the dispatch epoch has changed, which
    /// means that another node has dispatched since.
    pub(crate) fn known_empty(&self, group: GroupId, epoch: u64) -> BTreeSet<SubscriptionId> {
        let emptied = self.emptied.lock().remove(&group).filter(|(since, _)| *since == epoch);
        emptied.map(|(_, seen)| seen).unwrap_or_default()
    }

    /// Attaches a consumer to a partition, replacing its earlier attachment. The responses end if this node does
    /// not lead the partition or stops leading it.
    pub fn attach(self: &Arc<Self>, attach: Attach) -> Attached {
        let number = self.attachments.fetch_add(1, Ordering::Relaxed);
        let attachment =
            AttachmentId { subscription: attach.subscription, consumer: attach.join.consumer, number };
        let group = attach.group;
        let (to_consumer, responses) = mpsc::channel(RESPONSE_QUEUE_CAPACITY);
        let mut input =
            PartitionInput::Attach { attachment, attach: Box::new(attach), responses: to_consumer };
        let mut partitions = self.partitions.lock();
        loop {
            let inputs = partitions.entry(group).or_insert_with(|| self.serve(group)).clone();
            input = match inputs.try_send(input) {
                // The task is ending; start a new one.
                Err(mpsc::error::TrySendError::Closed(input)) => input,
                // If the queue is full, the responses end at once and the consumer retries.
                Err(mpsc::error::TrySendError::Full(_)) | Ok(()) => {
                    return Attached::new(attachment, inputs, responses);
                }
            };
            partitions.remove(&group);
        }
    }

    /// Reports that messages of a subscription were settled without its dispatcher, which must then discard what it
    /// has fetched. Call this after the settlement is applied.
    pub async fn settled_elsewhere(&self, group: GroupId, subscription: SubscriptionId) {
        let inputs = self.partitions.lock().get(&group).cloned();
        if let Some(inputs) = inputs {
            // If the task has ended, the next one reads the current state.
            let _ = inputs.send(PartitionInput::SettledElsewhere(subscription)).await;
        }
    }

    /// The local replica of a partition that another node leads, or `None` if there is no readable one.
    pub fn local_replica(&self, group: GroupId) -> Option<LocalReplica> {
        self.replica_caches.of(group, &self.log, &self.budget)
    }

    /// The number of partitions that have a dispatch task.
    pub fn partitions(&self) -> usize {
        self.partitions.lock().len()
    }

    fn serve(self: &Arc<Self>, group: GroupId) -> mpsc::Sender<PartitionInput> {
        let (inputs, receiver) = mpsc::channel(INPUT_QUEUE_CAPACITY);
        tokio::spawn(PartitionTask::new(Arc::clone(self), group, receiver).run());
        inputs
    }
}
