//! The partition under test, which can be opened, given a region, trimmed and reopened.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use meridian_api::{Append, Origins, OriginsError, ReadOrigin};
use meridian_geo_protocol::shipper::Reading;
use meridian_machine::Command;
use meridian_machine::command::{OriginCommand, PartitionCommand, PartitionPolicy};
use meridian_model::{
    BatchBuilder, Clock, Codec, GroupId, LogId, Message, NodeId, Offset, Region, ReplicaId, Stamp, UnixMs,
};
use meridian_raft::log_store::TailBudget;
use meridian_raft::transport::{AddressBook, Links, RateLimiter, TcpDial};
use meridian_raft::{FailureDetector, Group, GroupConfig, GroupIdentity, GroupParts, PeerClocks};
use meridian_replica::Replicas;
use meridian_storage::{Disk, Durability, Engine, WriteSet, Writer, WriterHandle};

use crate::disk::HeldDisk;

pub(crate) const GROUP: GroupId = GroupId(7);
pub(crate) const OWN: LogId = LogId::from_u128(0x0077);
const NODE: NodeId = NodeId(1);
const REPLICA: ReplicaId = ReplicaId(1);
const PATIENCE: Duration = Duration::from_secs(10);

pub(crate) fn region(name: &str) -> Region {
    Region::parse(name).expect("a name")
}

/// A clock that advances by a millisecond with each reading.
#[derive(Default)]
struct Ticking(AtomicU64);

impl Clock for Ticking {
    fn now(&self) -> UnixMs {
        UnixMs(1_000_000 + self.0.fetch_add(1, Ordering::Relaxed))
    }
}

/// Polls `ask` until it returns a value.
pub(crate) async fn until<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let begun = tokio::time::Instant::now();
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(begun.elapsed() < PATIENCE, "not within {PATIENCE:?}: {what}");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// What the groups of a node share. It reaches no other node.
pub(crate) fn parts(disk: &Arc<HeldDisk>, budget: Arc<TailBudget>) -> GroupParts {
    let engine: Arc<dyn Engine> = Arc::clone(disk) as _;
    let (writer, handle) = Writer::new(Arc::clone(&engine));
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(writer.run());
    });
    let config = GroupConfig { heartbeat_ms: 100, election_ms_min: 200, election_ms_max: 300 };
    let clocks = PeerClocks::new(NODE, Arc::new(Ticking::default()));
    let (book, detector) = (Arc::new(AddressBook::default()), FailureDetector::new(config.silence_max()));
    let links = Links::new(NODE, Arc::new(TcpDial), book, Arc::clone(&clocks), detector, RateLimiter::new(0));
    let disk = Disk::pooled(engine);
    GroupParts { writer: handle, disk, budget, links, clocks, config }
}

/// A partition that runs, and its disk.
pub(crate) struct Partition {
    pub(crate) disk: Arc<HeldDisk>,
    pub(crate) registry: Arc<Replicas>,
    pub(crate) group: Arc<Group>,
    writer: WriterHandle,
}

impl Partition {
    /// In the region `here`, of a namespace that is for every region. Entries are read from the disk, not from memory.
    pub(crate) async fn in_region(here: &str) -> Self {
        let partition = Self::new().await;
        partition.set_regions(here, Some(Stamp::default())).await;
        partition
    }

    /// A new one, in no region.
    pub(crate) async fn new() -> Self {
        Self::within(&TailBudget::new(0)).await
    }

    /// A new one that keeps entries in this memory.
    pub(crate) async fn within(budget: &Arc<TailBudget>) -> Self {
        Self::open(Arc::default(), Arc::clone(budget)).await
    }

    async fn open(disk: Arc<HeldDisk>, budget: Arc<TailBudget>) -> Self {
        let parts = parts(&disk, budget);
        let writer = parts.writer.clone();
        let identity = GroupIdentity { group: GROUP, history: OWN, replica: REPLICA };
        let group = Group::open(identity, parts).await.expect("opens");
        group.initialize(BTreeMap::from([(REPLICA, NODE)])).await.expect("founded");
        let registry = Arc::new(Replicas::default());
        registry.insert(Arc::clone(&group));
        until("it leads", || group.is_leader().then_some(())).await;
        group.linearizable(PATIENCE).await.expect("it has applied what there is");
        Self { disk, registry, group, writer }
    }

    /// Stops it, and opens it from its disk.
    pub(crate) async fn again(self) -> Self {
        self.registry.remove(GROUP);
        self.group.shutdown().await;
        // Unlike after a real restart, the old writer lives on. It must not write while the tables are read.
        self.writer.write(WriteSet::default(), Durability::Ordered).await.expect("flushes");
        let disk = Arc::clone(&self.disk);
        drop(self);
        Self::open(disk, TailBudget::new(0)).await
    }

    /// Returns the command's index in the log.
    pub(crate) async fn command(&self, command: impl Into<PartitionCommand>) -> u64 {
        let command = Command::Partition(command.into());
        self.group.propose(&command, PATIENCE).await.expect("applied").0
    }

    pub(crate) async fn set_regions(&self, here: &str, replicated: Option<Stamp>) {
        let (stamp, here) = (self.group.stamp(), region(here));
        let control_index = self.look(|machine| machine.regions_control_index()) + 1;
        self.command(OriginCommand::SetRegions { stamp, control_index, here, replicated }).await;
    }

    /// Sets the number of entries per segment. Returns the log index of the command.
    pub(crate) async fn segments_of(&self, entries: u64) -> u64 {
        let control_index = self.look(|machine| machine.control_index());
        let policy = PartitionPolicy { segment_entries: entries, ..PartitionPolicy::default() };
        self.command(PartitionCommand::SetPolicy { stamp: self.group.stamp(), control_index, policy }).await
    }

    /// Removes every closed segment, and waits until the entries are gone.
    pub(crate) async fn trim(&self) {
        let stamp = self.group.stamp();
        let (before, keep_bytes, forget_producers_before) = (None, Some(0), None);
        let purged = self.group.positions().2;
        self.command(PartitionCommand::Trim { stamp, before, keep_bytes, forget_producers_before }).await;
        until("the log is purged", || (self.group.positions().2 > purged).then_some(())).await;
    }

    pub(crate) fn look<R>(&self, look: impl FnOnce(&meridian_machine::PartitionMachine) -> R) -> R {
        self.group.view().partition(look).expect("a partition")
    }

    /// Publishes a batch of `count` messages of `bytes` bytes each, and returns the encoded batch.
    pub(crate) async fn publish(&self, count: u64, bytes: usize) -> Bytes {
        let mut builder = BatchBuilder::new(Codec::None);
        let end = self.look(|machine| machine.end()).0;
        (0..count).for_each(|nth| builder.push(&Message::new(vec![(end + nth) as u8; bytes])));
        let batch = builder.build().expect("a batch");
        let stored = self.registry.append(GROUP, batch.clone(), UnixMs(0), Box::new(())).await;
        stored.expect("queued").await.expect("stored");
        batch.into_bytes()
    }

    pub(crate) async fn read(&self, log: LogId, from: u64, bytes: usize) -> Result<Reading, OriginsError> {
        let read = ReadOrigin { session: 1, from: Offset(from), bytes, expired_before: None };
        self.registry.read_origin(GROUP, log, read).await
    }
}
