//! A node's single writer: drains one FIFO queue for all groups into batched, synced writes.
//!
//! This is group commit across partitions: everything that arrives during one write waits for the next. Queue order is
//! disk order, so an unsynced write is durable as soon as a later synced one is. Only held-back writes (`held.rs`) are
//! reordered.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use meridian_model::GroupId;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::completion::{Completer, CompletionHandle, PendingWrite, Progress, Syncer};
use crate::engine::{Engine, EngineError, EngineSnapshot, WriteSet};
use crate::held::HeldWrites;
use crate::queue::{QueueReceiver, QueueSender, queue};
use crate::trailer::Trailer;

/// No further write set is added to an engine write once it has this many bytes.
pub(crate) const WRITE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Bytes of held-back writes that may be queued without waking the writer. Above this it is woken to check its memory
/// limit.
const UNSEEN_BYTES_MAX: u64 = 64 * 1024;

/// Whether a write must be on disk before its completion fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Synced, together with everything queued before it.
    Synced,
    /// Synced, but may overtake held-back writes. For rows that do not depend on them.
    Ahead,
    /// Ordered after everything queued before it, and durable with the next synced write.
    Ordered,
}

pub(crate) type Done = Box<dyn FnOnce(Result<(), EngineError>) + Send>;
type Frozen = oneshot::Sender<Arc<dyn EngineSnapshot>>;

enum Job {
    Write {
        set: WriteSet,
        durability: Durability,
        done: Option<Done>,
    },
    /// Takes a snapshot after everything queued before.
    Freeze(Frozen),
    Hold {
        group: GroupId,
        set: WriteSet,
        done: Done,
        since: Instant,
    },
    Release(GroupId),
}

impl Job {
    fn bytes(&self) -> usize {
        match self {
            Job::Write { set, .. } | Job::Hold { set, .. } => set.bytes(),
            Job::Freeze(_) | Job::Release(_) => 0,
        }
    }
}

/// The handle through which groups submit writes. Cheap to clone.
#[derive(Clone)]
pub struct WriterHandle {
    jobs: QueueSender<Job>,
    progress: Arc<Progress>,
    failed: watch::Receiver<Option<EngineError>>,
    trailer: Arc<OnceLock<Arc<dyn Trailer>>>,
}

impl WriterHandle {
    /// From now on every synced write ends with the rows of `trailer`. Only the first call has an effect.
    pub fn set_trailer(&self, trailer: Arc<dyn Trailer>) {
        self.trailer.get_or_init(|| trailer);
    }

    /// Queues a write. `done` is called on the writer's or the syncer's thread once the write has the requested
    /// durability. Never waits: admission control must check [`WriterHandle::backlog_bytes`] first.
    pub fn submit(
        &self,
        set: WriteSet,
        durability: Durability,
        done: impl FnOnce(Result<(), EngineError>) + Send + 'static,
    ) {
        self.send(Job::Write { set, durability, done: Some(Box::new(done)) });
    }

    /// Queues a group's mutations that can be rebuilt from the log. They may be held back for about a second and merged
    /// with later ones. `done` is called once they are written, unless a later call for the group replaces it first.
    pub fn hold(
        &self,
        group: GroupId,
        set: WriteSet,
        done: impl FnOnce(Result<(), EngineError>) + Send + 'static,
    ) {
        self.send(Job::Hold { group, set, done: Box::new(done), since: Instant::now() });
    }

    /// Writes the held-back mutations of a group, so that they can be read.
    pub fn release(&self, group: GroupId) {
        self.send(Job::Release(group));
    }

    /// Takes a snapshot that includes everything queued so far and nothing queued later. It ends the current batch
    /// early, so use it sparingly. Returns `None` if the writer has stopped.
    pub fn freeze(&self) -> impl Future<Output = Option<Arc<dyn EngineSnapshot>>> + Send + use<> {
        let (tx, rx) = oneshot::channel();
        self.send(Job::Freeze(tx));
        async move { rx.await.ok() }
    }

    /// Queues a write and waits until it has the requested durability. Cancelling does not withdraw the write.
    pub async fn write(&self, set: WriteSet, durability: Durability) -> Result<(), EngineError> {
        let (tx, rx) = oneshot::channel();
        self.submit(set, durability, move |result| drop(tx.send(result)));
        rx.await.unwrap_or(Err(EngineError::Closed))
    }

    /// Bytes that are queued and neither written nor held back. Admission control uses this.
    pub fn backlog_bytes(&self) -> u64 {
        self.progress.backlog_bytes.load(Ordering::Relaxed)
    }

    /// The number of writes that began before the previous one was synced, because the backlog was large.
    pub fn overlapping_writes(&self) -> u64 {
        self.progress.overlapping.load(Ordering::Relaxed)
    }

    /// Waits until no write has completed for `stall_max` although some are queued, which means that the disk hangs.
    /// Cancel safe.
    pub async fn stalled(&self, stall_max: Duration) {
        const LOOKS: u32 = 10;
        let (mut still, mut seen) = (0, 0);
        while still < LOOKS {
            tokio::time::sleep(stall_max / LOOKS).await;
            let writes = self.progress.writes.load(Ordering::Relaxed);
            still = if self.has_work() && writes == seen { still + 1 } else { 0 };
            seen = writes;
        }
    }

    /// Waits until a write completes or none is pending, polling every `look_every`. Cancel safe.
    pub async fn moved_on(&self, look_every: Duration) {
        let seen = self.progress.writes.load(Ordering::Relaxed);
        while self.has_work() && self.progress.writes.load(Ordering::Relaxed) == seen {
            tokio::time::sleep(look_every).await;
        }
    }

    /// Whether anything is queued that the writer is not deliberately deferring.
    fn has_work(&self) -> bool {
        self.backlog_bytes() > 0 && !self.jobs.is_resting()
    }

    /// Waits for the error that stops the writer. The node must then stop.
    pub async fn failed(&self) -> EngineError {
        let mut failed = self.failed.clone();
        match failed.wait_for(Option::is_some).await {
            Ok(error) => error.clone().unwrap_or(EngineError::Closed),
            Err(_) => EngineError::Closed,
        }
    }

    fn send(&self, job: Job) {
        let bytes = job.bytes() as u64;
        let queued = self.progress.backlog_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        // A held-back write need not wake the writer, which checks the queue before anything is due.
        let can_wait = matches!(job, Job::Hold { .. }) && queued <= UNSEEN_BYTES_MAX;
        if let Err(job) = self.jobs.put(job, can_wait) {
            self.progress.backlog_bytes.fetch_sub(bytes, Ordering::Relaxed);
            match job {
                Job::Write { done: Some(done), .. } | Job::Hold { done, .. } => {
                    done(Err(EngineError::Closed))
                }
                _ => {}
            }
        }
    }
}

/// The contents of one engine write.
#[derive(Default)]
struct Batch {
    sets: Vec<WriteSet>,
    done: Vec<Done>,
    /// Bytes that this write contributes to the backlog.
    queued_bytes: usize,
    sync: bool,
    /// It holds rows that were queued with [`Durability::Ahead`].
    changes_log: bool,
    /// A request for a snapshot directly after this batch. It ends the batch.
    frozen: Option<Frozen>,
}

impl Batch {
    fn add(&mut self, (set, done): (WriteSet, Option<Done>)) {
        self.sets.push(set);
        self.done.extend(done);
    }

    fn add_trailer(&mut self, trailer: &Arc<dyn Trailer>) {
        self.sets.extend(Some(trailer.rows(self.changes_log)).filter(|rows| !rows.is_empty()));
        if self.changes_log {
            let trailer = Arc::clone(trailer);
            let synced = move |result: Result<(), EngineError>| {
                if result.is_ok() {
                    trailer.log_synced();
                }
            };
            self.done.insert(0, Box::new(synced));
        }
    }
}

/// The write loop. The server runs it on a thread, the simulator as a task.
pub struct Writer {
    jobs: QueueReceiver<Job>,
    held: HeldWrites,
    ends: CompletionHandle,
    latency: Option<Duration>,
    /// What each byte adds to `latency`.
    byte_time: Duration,
    trailer: Arc<OnceLock<Arc<dyn Trailer>>>,
}

impl Writer {
    /// Creates a writer for an engine, and its handle.
    pub fn new(engine: Arc<dyn Engine>) -> (Writer, WriterHandle) {
        let (inlet, outlet) = queue();
        let (failed, seen_failed) = watch::channel(None);
        let progress = Arc::<Progress>::default();
        let handle = WriterHandle {
            jobs: inlet,
            progress: Arc::clone(&progress),
            failed: seen_failed,
            trailer: Arc::default(),
        };
        let trailer = Arc::clone(&handle.trailer);
        let ends = CompletionHandle::new(Completer { engine, progress, failed });
        let (held, byte_time) = (HeldWrites::default(), Duration::ZERO);
        (Writer { jobs: outlet, held, ends, latency: None, byte_time, trailer }, handle)
    }

    /// Adds a syncer that waits for the disk when the backlog is large. The writer and the syncer each need their own
    /// thread.
    pub fn with_syncer(mut self) -> (Writer, Syncer) {
        let syncer = self.ends.share();
        (self, syncer)
    }

    /// Delays every write by `latency` on the runtime's clock, to simulate a disk.
    pub fn with_latency(mut self, latency: Duration) -> Self {
        self.latency = Some(latency);
        self
    }

    /// Limits the throughput of the disk that [`Writer::with_latency`] simulates. The rate must not be zero.
    pub fn with_throughput(mut self, bytes_per_second: u32) -> Self {
        self.byte_time = Duration::from_secs(1) / bytes_per_second;
        self
    }

    /// Runs until every handle is dropped or the engine fails. Blocks its thread on disk I/O.
    pub async fn run(mut self) {
        while let Some(batch) = self.collect().await {
            if !self.write(batch).await {
                return;
            }
        }
        let mut last = Batch::default();
        self.held.all().for_each(|changes| last.add(changes));
        self.write(last).await;
    }

    /// Returns `false` if the engine has failed.
    async fn write(&mut self, batch: Batch) -> bool {
        let Batch { sets, done, queued_bytes, sync, frozen, .. } = batch;
        let mut result = Ok(());
        if !sets.is_empty() {
            if let Some(latency) = self.latency {
                let bytes: usize = sets.iter().map(WriteSet::bytes).sum();
                tokio::time::sleep(latency + self.byte_time * bytes as u32).await;
            }
            result = self.ends.engine().begin(&sets, sync);
            drop(sets);
        }
        let goes_on = self.ends.end(PendingWrite { result, done, queued_bytes }, frozen.is_none());
        if let Some(frozen) = frozen.filter(|_| goes_on) {
            // The requester may have stopped waiting.
            drop(frozen.send(Arc::clone(self.ends.engine()).snapshot()));
        }
        goes_on
    }

    /// Waits until a job is queued or a held-back write is due, then collects a batch. Returns `None` once every handle
    /// is dropped.
    async fn collect(&mut self) -> Option<Batch> {
        if !self.jobs.wait(self.held.due()).await {
            return None;
        }
        let mut batch = Batch::default();
        while batch.queued_bytes < WRITE_BYTES_MAX && batch.frozen.is_none() {
            let Some(job) = self.jobs.take() else { break };
            batch.queued_bytes += job.bytes();
            self.take(job, &mut batch);
        }
        self.held.joining(Instant::now()).into_iter().for_each(|changes| batch.add(changes));
        if let Some(trailer) = self.trailer.get().filter(|_| batch.sync) {
            batch.add_trailer(trailer);
        }
        Some(batch)
    }

    fn take(&mut self, job: Job, batch: &mut Batch) {
        match job {
            Job::Hold { group, set, done, since } => self.held.add(group, set, done, since),
            Job::Release(group) => self.held.of(group).into_iter().for_each(|changes| batch.add(changes)),
            Job::Freeze(frozen) => {
                self.held.all().for_each(|changes| batch.add(changes));
                batch.frozen = Some(frozen);
            }
            Job::Write { set, durability, done } => {
                if durability != Durability::Ahead {
                    self.held.all().for_each(|changes| batch.add(changes));
                }
                batch.changes_log |= durability == Durability::Ahead && !set.is_empty();
                batch.sync |= durability != Durability::Ordered;
                batch.add((set, done));
            }
        }
    }
}
