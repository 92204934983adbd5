//! An in-memory implementation of the traits, without Raft or disks, for the tests of upper layers.

mod cursors;
mod origins;
mod partition;
mod subscriptions;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use futures::channel::oneshot;
use futures::future::{FutureExt, ready};
use meridian_model::topology::DeliveryPolicy;
use meridian_model::{Batch, GroupId, LogId, NodeId, Offset, UnixMs};

use crate::{
    Append, AppendError, AppendPermit, AppendTicket, Appended, LogBounds, ReadCommitted, ReadError,
    StoredBatch,
};
use partition::Partition;

#[derive(Default)]
struct State {
    now: UnixMs,
    partitions: BTreeMap<GroupId, Partition>,
    failures: BTreeMap<GroupId, AppendError>,
    /// The results that are held back. `None` while appends complete at once.
    unanswered: Option<Vec<Unanswered>>,
}

struct Unanswered {
    answer: oneshot::Sender<Result<Appended, AppendError>>,
    appended: Result<Appended, AppendError>,
    _permit: AppendPermit,
}

/// In-memory partitions. An append commits at once; nothing is replicated or persisted.
#[derive(Default)]
pub struct MemoryLog {
    state: Mutex<State>,
}

impl MemoryLog {
    /// Creates a log without partitions, with its clock at `now`.
    pub fn new(now: UnixMs) -> Self {
        let state = State { now, ..State::default() };
        Self { state: Mutex::new(state) }
    }

    /// Adds an empty partition that this node leads.
    pub fn create(&self, group: GroupId) {
        let log = LogId::from_u128(u128::from(group.0) + 1);
        self.state().partitions.insert(group, Partition::new(log));
    }

    /// Makes another node the leader of a partition, or an unknown one with `None`. It stays readable here.
    pub fn led_elsewhere(&self, group: GroupId, leader: Option<NodeId>) {
        self.fail_from_now(group, AppendError::NotLeader { leader });
    }

    /// Makes every later append to a partition fail with `error` and store nothing.
    pub fn fail_from_now(&self, group: GroupId, error: AppendError) {
        self.state().failures.insert(group, error);
    }

    /// Holds back the results of later appends, as if their commits were in flight.
    pub fn hold_answers(&self) {
        self.state().unanswered.get_or_insert_default();
    }

    /// Completes every append that was held back.
    pub fn release_answers(&self) {
        for held in self.state().unanswered.take().into_iter().flatten() {
            // The caller may have stopped waiting.
            let _ = held.answer.send(held.appended);
        }
    }

    /// Advances the clock by `ms` milliseconds.
    pub fn pass(&self, ms: u64) {
        let mut state = self.state();
        state.now = state.now.plus_ms(ms);
    }

    /// Changes a partition's delivery policy.
    pub fn set_delivery(&self, group: GroupId, delivery: DeliveryPolicy) {
        if let Some(partition) = self.state().partitions.get_mut(&group) {
            partition.delivery = delivery;
        }
    }

    /// Removes whole batches below `start`, as retention would.
    pub fn trim(&self, group: GroupId, start: Offset) {
        if let Some(partition) = self.state().partitions.get_mut(&group) {
            partition.trim(start);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn look<R>(
        &self,
        group: GroupId,
        look: impl FnOnce(&mut Partition) -> Result<R, ReadError>,
    ) -> Result<R, ReadError> {
        let mut state = self.state();
        let partition = state.partitions.get_mut(&group);
        look(
            partition
                .ok_or_else(|| ReadError::Unavailable("the partition has no replica on this node".into()))?,
        )
    }
}

#[async_trait]
impl Append for MemoryLog {
    async fn append(
        &self,
        group: GroupId,
        batch: Batch,
        opened_at: UnixMs,
        permit: AppendPermit,
    ) -> Result<AppendTicket, AppendError> {
        let mut state = self.state();
        let now = state.now;
        if let Some(error) = state.failures.get(&group) {
            return Err(error.clone());
        }
        let partition = state.partitions.get_mut(&group).ok_or(AppendError::NotLeader { leader: None })?;
        let appended = partition.append(batch, opened_at, now).map_err(AppendError::from);
        let Some(unanswered) = &mut state.unanswered else { return Ok(ready(appended).boxed()) };
        let (answer, answered) = oneshot::channel();
        unanswered.push(Unanswered { answer, appended, _permit: permit });
        let stopped = || AppendError::Indeterminate("the log is gone".into());
        Ok(answered.map(move |answered| answered.unwrap_or_else(|_| Err(stopped()))).boxed())
    }
}

#[async_trait]
impl ReadCommitted for MemoryLog {
    fn bounds(&self, group: GroupId) -> Result<LogBounds, ReadError> {
        self.look(group, |partition| Ok(partition.bounds()))
    }

    async fn read(&self, group: GroupId, from: Offset, bytes: usize) -> Result<Vec<StoredBatch>, ReadError> {
        self.look(group, |partition| partition.read(from, bytes))
    }

    /// This implementation retains nothing below the log's start.
    async fn read_kept(
        &self,
        group: GroupId,
        from: Offset,
        bytes: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        self.look(group, |partition| partition.read(from.max(partition.bounds().start), bytes))
    }

    async fn offset_at(&self, group: GroupId, time: UnixMs) -> Result<Offset, ReadError> {
        self.look(group, |partition| Ok(partition.offset_at(time)))
    }

    async fn wait_beyond(&self, group: GroupId, end: Offset) -> Result<(), ReadError> {
        loop {
            let (waiter, moved) = oneshot::channel();
            let there = self.look(group, |partition| Ok(partition.wait_beyond(end, waiter)))?;
            if there || moved.await.is_err() {
                // A dropped sender means that the partition is gone.
                return self.look(group, |_| Ok(()));
            }
        }
    }
}
