//! The one writer of a node: a FIFO over all groups, drained into one synced write at a time.
//!
//! Group commit across partitions: while one write is on its way to the disk, everything that arrives waits
//! for the next. Order within the FIFO is the order on disk, so a write that was not synced itself is durable
//! as soon as a later synced one is. Only what is held back (`held.rs`) comes later than it was queued.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use meridian_model::GroupId;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use crate::ending::{Begun, Ending, Ends, Progress, Syncer};
use crate::engine::{Engine, EngineError, EngineSnapshot, WriteSet};
use crate::held::Held;
use crate::queue::{Inlet, Outlet, queue};
use crate::trailer::Trailer;

/// Bytes that go into one engine write at the most, beyond its first set.
pub(crate) const WRITE_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Bytes to hold back that may be queued while the writer sleeps. With more it is woken, and sees whether all it holds
/// back is too much.
const UNSEEN_BYTES_MAX: u64 = 64 * 1024;

/// Whether a write must be on disk before its completion fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// On disk, and so is all that was queued before.
    Synced,
    /// On disk, and ahead of what is held back: for rows that have nothing to do with it.
    Ahead,
    /// Behind all that was queued before, durable with the next synced write.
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
    /// The engine is wanted as it is behind everything queued before.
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

/// The end that groups hold. Cheap to clone.
#[derive(Clone)]
pub struct WriterHandle {
    jobs: Inlet<Job>,
    progress: Arc<Progress>,
    failed: watch::Receiver<Option<EngineError>>,
    trailer: Arc<OnceLock<Arc<dyn Trailer>>>,
}

impl WriterHandle {
    /// From now on every synced write ends with the rows of `trailer`. Only the first call has an effect.
    pub fn set_trailer(&self, trailer: Arc<dyn Trailer>) {
        self.trailer.get_or_init(|| trailer);
    }

    /// Queues a write; `done` is called once it is as durable as asked, from the writer's own thread.
    /// Never waits: whoever takes load in must look at [`WriterHandle::backlog_bytes`] first.
    pub fn submit(
        &self,
        set: WriteSet,
        durability: Durability,
        done: impl FnOnce(Result<(), EngineError>) + Send + 'static,
    ) {
        self.send(Job::Write { set, durability, done: Some(Box::new(done)) });
    }

    /// Queues changes of a group that may be held back, for about a second, and are merged with those that follow: for
    /// what can be made again. `done` is called once they are written; if more follow before, only theirs is.
    pub fn hold(
        &self,
        group: GroupId,
        set: WriteSet,
        done: impl FnOnce(Result<(), EngineError>) + Send + 'static,
    ) {
        self.send(Job::Hold { group, set, done: Box::new(done), since: Instant::now() });
    }

    /// Lets go what of a group was held back by now: somebody wants to read it.
    pub fn release(&self, group: GroupId) {
        self.send(Job::Release(group));
    }

    /// The engine as it is behind everything queued so far and before anything queued from now on. Ends a write
    /// early, so it is not for every day. `None` if the writer stopped.
    pub fn freeze(&self) -> impl Future<Output = Option<Arc<dyn EngineSnapshot>>> + Send + use<> {
        let (tx, rx) = oneshot::channel();
        self.send(Job::Freeze(tx));
        async move { rx.await.ok() }
    }

    /// Queues a write and waits until it is as durable as asked. Cancelling does not take it back.
    pub async fn write(&self, set: WriteSet, durability: Durability) -> Result<(), EngineError> {
        let (tx, rx) = oneshot::channel();
        self.submit(set, durability, move |result| drop(tx.send(result)));
        rx.await.unwrap_or(Err(EngineError::Closed))
    }

    /// Bytes queued and neither written nor held back: what admission looks at.
    pub fn backlog_bytes(&self) -> u64 {
        self.progress.backlog_bytes.load(Ordering::Relaxed)
    }

    /// How many writes began before the one ahead of them was on disk, because so much waited.
    pub fn overlapping_writes(&self) -> u64 {
        self.progress.overlapping.load(Ordering::Relaxed)
    }

    /// Waits until writes have stood still for `stall_max` although some are queued: the disk hangs.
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

    /// Waits until a write is done, or nothing waits for one; looks every so often. Cancel safe.
    pub async fn moved_on(&self, look_every: Duration) {
        let seen = self.progress.writes.load(Ordering::Relaxed);
        while self.has_work() && self.progress.writes.load(Ordering::Relaxed) == seen {
            tokio::time::sleep(look_every).await;
        }
    }

    /// Whether something is queued that the writer does not leave there on purpose.
    fn has_work(&self) -> bool {
        self.backlog_bytes() > 0 && !self.jobs.is_resting()
    }

    /// The error that ended the writer, once there is one. The node must stop then.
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
        // What is held back is not worth waking the writer: it looks again before anything is due.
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

/// What goes to the engine at once.
#[derive(Default)]
struct Batch {
    sets: Vec<WriteSet>,
    done: Vec<Done>,
    /// Bytes that were queued for it.
    queued_bytes: usize,
    sync: bool,
    /// It holds rows that were queued with [`Durability::Ahead`].
    changes_log: bool,
    /// Whoever wants the engine frozen right behind this batch, which ends with it.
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

/// The loop itself. The daemon gives it a thread, the simulator a task.
pub struct Writer {
    jobs: Outlet<Job>,
    held: Held,
    ends: Ends,
    latency: Option<Duration>,
    trailer: Arc<OnceLock<Arc<dyn Trailer>>>,
}

impl Writer {
    /// A writer over this engine, and the handle to it.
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
        let ends = Ends::new(Ending { engine, progress, failed });
        (Writer { jobs: outlet, held: Held::default(), ends, latency: None, trailer }, handle)
    }

    /// Lets somebody else wait for the disk where much is to be written. Both need threads of their own.
    pub fn with_syncer(mut self) -> (Writer, Syncer) {
        let syncer = self.ends.share();
        (self, syncer)
    }

    /// Lets every write take this long on the runtime's clock: for simulated disks.
    pub fn with_latency(mut self, latency: Duration) -> Self {
        self.latency = Some(latency);
        self
    }

    /// Runs until every handle is gone or the engine fails. Blocks its thread while the disk works.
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

    /// Whether the engine goes on.
    async fn write(&mut self, batch: Batch) -> bool {
        let Batch { sets, done, queued_bytes, sync, frozen, .. } = batch;
        let mut result = Ok(());
        if !sets.is_empty() {
            if let Some(latency) = self.latency {
                tokio::time::sleep(latency).await;
            }
            result = self.ends.engine().begin(&sets, sync);
            drop(sets);
        }
        let goes_on = self.ends.end(Begun { result, done, queued_bytes }, frozen.is_none());
        if let Some(frozen) = frozen.filter(|_| goes_on) {
            // Nobody may wait for it any more.
            drop(frozen.send(Arc::clone(self.ends.engine()).snapshot()));
        }
        goes_on
    }

    /// Waits until something is queued or was held back for long enough, and takes all there is by then. `None`: every
    /// handle is gone.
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
