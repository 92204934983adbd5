//! An in-memory region, whose nodes share all partitions and lead some of them each.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use meridian_api::memory::MemoryLog;
use meridian_api::{Append, OriginsError, ReadCommitted};
use meridian_geo_link::{
    AckMessage, AckReplyKind, IngestContext, IngestHandle, IngestRequest, IngestResponse, Ingress,
    LeaderView, LedPartition, LinkReceiver, LinkSenders, PartitionName, ReceiverConfig, Refusal, Regions,
    SenderContext, open_ingest,
};
use meridian_geo_protocol::Refused;
use meridian_model::home::TopicClaim;
use meridian_model::{
    Batch, BatchBuilder, Clock, Codec, GroupId, Message, Offset, Region, RegionSet, Stamp, TopicName, UnixMs,
};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinHandle};

use super::dice::Dice;
use super::subscriptions::Subscriptions;
use super::wire::{TestTransport, Wire};

/// A wall clock that follows the runtime's paused time.
pub(crate) struct TestClock(pub(crate) tokio::time::Instant);

impl Clock for TestClock {
    fn now(&self) -> UnixMs {
        UnixMs(1_000_000 + self.0.elapsed().as_millis() as u64)
    }
}

/// What all nodes of a region share.
pub(crate) struct Shared {
    pub(crate) log: Arc<MemoryLog>,
    pub(crate) places: Mutex<BTreeMap<PartitionName, (GroupId, Option<usize>)>>,
    /// Which incarnation every topic here is.
    pub(crate) claim: Mutex<Option<TopicClaim>>,
    /// The ingest tasks by group. They are aborted when the leader moves.
    handles: Mutex<BTreeMap<GroupId, Vec<AbortHandle>>>,
    pub(crate) full: Mutex<bool>,
    /// Whether partitions refuse every frame as oversized.
    pub(crate) narrow: Mutex<bool>,
    /// One in this many frames is refused while later ones pass, as when the head of a pipeline fails.
    pub(crate) fails_one_in: Mutex<u64>,
    dice: Mutex<Dice>,
    /// Whether confirming a log's end fails.
    pub(crate) unconfirmed: Mutex<bool>,
    pub(crate) subscriptions: Arc<Subscriptions>,
}

pub(crate) struct TestLed {
    shared: Arc<Shared>,
    led: watch::Receiver<Arc<Vec<LedPartition>>>,
}

#[async_trait]
impl LeaderView for TestLed {
    fn led(&self) -> watch::Receiver<Arc<Vec<LedPartition>>> {
        self.led.clone()
    }

    async fn confirm(&self, group: GroupId) -> Result<Offset, OriginsError> {
        if *self.shared.unconfirmed.lock() {
            return Err(OriginsError::Unavailable("no quorum".into()));
        }
        self.shared
            .log
            .bounds(group)
            .map(|bounds| bounds.end)
            .map_err(|e| OriginsError::Unavailable(e.to_string()))
    }

    async fn moved(&self, group: GroupId, mark: u64) -> u64 {
        loop {
            match self.shared.log.bounds(group) {
                Ok(bounds) if bounds.applied_index + 1 > mark => return bounds.applied_index + 1,
                _ => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    }

    fn expired_before(&self, _: GroupId) -> Option<UnixMs> {
        None
    }

    /// A byte for each message.
    fn bytes_from(&self, group: GroupId, from: Offset) -> u64 {
        self.shared.log.bounds(group).map_or(0, |bounds| bounds.end.0.saturating_sub(from.0))
    }
}

#[async_trait]
impl Ingress for Shared {
    async fn open_handle(
        &self,
        place: &PartitionName,
        claim: Option<&TopicClaim>,
        upstream: &Region,
    ) -> Result<IngestHandle, Refusal> {
        if self.claim.lock().as_ref().zip(claim).is_some_and(|(own, claim)| own.contradicts(claim)) {
            return Err(Refusal::OtherTopic);
        }
        let places = self.places.lock();
        let known = |(other, _): (&PartitionName, _)| other.topic == place.topic;
        let missing =
            if places.iter().any(known) { Refusal::PartitionMissing } else { Refusal::TopicMissing };
        let (group, leader) = *places.get(place).ok_or(missing)?;
        leader.ok_or(Refusal::NoLeader)?;
        let full = *self.full.lock();
        let parts = IngestContext {
            origins: self.log.clone(),
            group,
            upstream: upstream.clone(),
            full: Arc::new(move || full),
        };
        let mut inner = open_ingest(parts);
        let (narrow, fails_one_in) = (*self.narrow.lock(), *self.fails_one_in.lock());
        let mut dice = Dice::new(self.dice.lock().roll());
        let (requests, mut brought) = mpsc::channel(1_024);
        let (answered, responses) = mpsc::channel(1_024);
        let passed = tokio::spawn(async move {
            loop {
                tokio::select! {
                    Some(request) = brought.recv() => match request {
                        IngestRequest::Frame { session, .. } if narrow => {
                            let result = Err(Refused::Oversized { bytes_max: 10 }.into());
                            let _ = answered.send(IngestResponse { session, result }).await;
                        }
                        IngestRequest::Frame { session, .. } if dice.once_in(fails_one_in) => {
                            let _ = answered.send(IngestResponse { session, result: Err(Refusal::NoLeader) }).await;
                        }
                        request => if inner.requests.send(request).await.is_err() { return },
                    },
                    Some(answer) = inner.responses.recv() => if answered.send(answer).await.is_err() { return },
                    else => return,
                }
            }
        });
        self.handles.lock().entry(group).or_default().push(passed.abort_handle());
        Ok(IngestHandle { requests, responses })
    }

    async fn probe(&self) -> bool {
        true
    }

    async fn join(&self, acks: AckMessage) -> Option<AckReplyKind> {
        self.subscriptions.join(&acks)
    }
}

struct Node {
    led: watch::Sender<Arc<Vec<LedPartition>>>,
    senders: Arc<LinkSenders>,
    task: JoinHandle<()>,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(crate) struct TestRegion {
    pub(crate) name: Region,
    pub(crate) directory: watch::Sender<Arc<Regions>>,
    pub(crate) shared: Arc<Shared>,
    nodes: Vec<Node>,
    pub(crate) receivers: Vec<Arc<LinkReceiver>>,
    pub(crate) next_group: u64,
    published: u64,
}

impl TestRegion {
    pub(crate) fn new(regions: Regions, nodes: usize, wire: &Arc<Wire>, number: u64) -> Self {
        let shared = Arc::new(Shared {
            log: Arc::new(MemoryLog::new(UnixMs(1_000_000))),
            places: Mutex::default(),
            claim: Mutex::default(),
            handles: Mutex::default(),
            full: Mutex::new(false),
            narrow: Mutex::new(false),
            fails_one_in: Mutex::new(0),
            dice: Mutex::new(Dice::new(number)),
            unconfirmed: Mutex::new(false),
            subscriptions: Arc::new(Subscriptions::new(regions.here.clone())),
        });
        let name = regions.here.clone();
        let (directory, watched) = watch::channel(Arc::new(regions));
        let make = |node: usize| {
            let (led, seen) = watch::channel(Arc::new(Vec::new()));
            let senders = LinkSenders::new(SenderContext {
                directory: watched.clone(),
                led: Arc::new(TestLed { shared: shared.clone(), led: seen }),
                origins: shared.log.clone(),
                shared: Arc::clone(&shared.subscriptions) as _,
                log: shared.log.clone(),
                transport: Arc::new(TestTransport { wire: wire.clone(), from: name.clone() }),
                metadata: Arc::new(()),
                publishing: Arc::default(),
                clock: Arc::new(TestClock(tokio::time::Instant::now())),
                seed: number * 100 + node as u64,
            });
            let running = senders.clone();
            let task = tokio::spawn(async move { running.run().await });
            Node { led, senders, task }
        };
        let nodes: Vec<Node> = (0..nodes).map(make).collect();
        let receiver = |_| LinkReceiver::new(ReceiverConfig::default(), watched.clone(), shared.clone());
        let receivers: Vec<_> = nodes.iter().map(receiver).collect();
        wire.receivers.lock().insert(name.clone(), receivers.clone());
        Self { name, directory, shared, nodes, receivers, next_group: number * 1_000 + 1, published: 0 }
    }

    /// Adds a partition that replicates to these regions, led by the first node.
    pub(crate) fn create(&mut self, place: &PartitionName, regions: &RegionSet) -> GroupId {
        let group = GroupId(self.next_group);
        self.next_group += 1;
        self.shared.log.create(group);
        let stamp = Stamp { regions: regions.clone(), allowed: RegionSet::Everywhere };
        self.shared.log.replicate(group, self.name.clone(), Some(stamp));
        self.shared.places.lock().insert(place.clone(), (group, Some(0)));
        self.publish_leaders();
        group
    }

    pub(crate) fn group(&self, place: &PartitionName) -> GroupId {
        self.shared.places.lock()[place].0
    }

    /// Moves a partition's leadership to `node`, or leaves it without a leader.
    pub(crate) fn lead(&self, place: &PartitionName, node: Option<usize>) {
        let group = self.group(place);
        if let Some((_, leader)) = self.shared.places.lock().get_mut(place) {
            *leader = node;
        }
        self.shared.handles.lock().remove(&group).into_iter().flatten().for_each(|handle| handle.abort());
        self.publish_leaders();
    }

    /// Makes the first node list its partitions under `log`, as a leader does that has not applied its new log id yet.
    pub(crate) fn list_log(&self, log: meridian_model::LogId) {
        let relist = |led: &LedPartition| LedPartition { log, ..led.clone() };
        self.nodes[0].led.send_modify(|led| *led = Arc::new(led.iter().map(relist).collect()));
    }

    fn publish_leaders(&self) {
        let places = self.shared.places.lock().clone();
        for (number, node) in self.nodes.iter().enumerate() {
            let ours = places.iter().filter(|(_, (_, leader))| *leader == Some(number));
            let led = ours.map(|(place, (group, _))| {
                let log = self.shared.log.bounds(*group).expect("it is here").log;
                LedPartition {
                    place: place.clone(),
                    claim: self.shared.claim.lock().clone(),
                    group: *group,
                    log,
                    sealed: Vec::new(),
                }
            });
            node.led.send_replace(Arc::new(led.collect()));
        }
    }

    /// Sets whether the disk is full, and closes the open handles so that they see the change.
    pub(crate) fn set_full(&self, full: bool) {
        *self.shared.full.lock() = full;
        self.close_handles();
    }

    pub(crate) fn set_narrow(&self, narrow: bool) {
        *self.shared.narrow.lock() = narrow;
        self.close_handles();
    }

    pub(crate) fn close_handles(&self) {
        let handles = std::mem::take(&mut *self.shared.handles.lock());
        handles.into_values().flatten().for_each(|handle| handle.abort());
    }

    /// Whether messages of another region come here.
    pub(crate) fn gets(&self, origin: &Region) -> bool {
        let regions = self.directory.borrow();
        *origin != regions.here && regions.upstream(origin, &regions.here).is_some()
    }

    pub(crate) fn direct(&self, change: impl FnOnce(&mut Regions)) {
        self.directory.send_modify(|regions| {
            let mut next = (**regions).clone();
            change(&mut next);
            *regions = Arc::new(next);
        });
    }

    /// Publishes a batch for these regions, and returns the texts of its messages.
    pub(crate) async fn publish(
        &mut self,
        place: &PartitionName,
        count: u64,
        filler: usize,
        to: &RegionSet,
    ) -> Vec<String> {
        // A publisher names regions where they are not those of the namespace.
        let said = self.directory.borrow().of(&place.topic).map(|said| said.regions.clone());
        let named = match to {
            RegionSet::Only(named) if said.as_ref() != Some(to) => named.iter().collect(),
            _ => Vec::new(),
        };
        let (group, mut builder) = (self.group(place), BatchBuilder::new(Codec::None).regions(named));
        let texts: Vec<String> = (0..count)
            .map(|number| {
                let text = format!("<{}:{}:{}>", self.name, place, self.published + number);
                let mut dice = Dice::new(self.published + number);
                let noise: String = (0..filler / 16 + 1).map(|_| format!("{:016x}", dice.roll())).collect();
                builder.push(&Message::new(format!("{text}{}", &noise[..filler.min(noise.len())])));
                text
            })
            .collect();
        self.published += count;
        let batch: Batch = builder.build().expect("a batch");
        let stamp = Stamp { regions: to.clone(), allowed: RegionSet::Everywhere };
        self.shared.log.replicate(group, self.name.clone(), Some(stamp));
        let ticket = self.shared.log.append(group, batch, UnixMs(0), Box::new(())).await.expect("taken");
        ticket.await.expect("stored");
        texts
    }

    /// The texts of everything that is kept in a partition, in order.
    pub(crate) async fn texts(&self, place: &PartitionName) -> Vec<String> {
        let (group, log) = (self.group(place), &self.shared.log);
        let mut texts = Vec::new();
        let start = log.bounds(group).expect("here").start;
        for stored in log.read(group, start, usize::MAX).await.expect("readable") {
            let batch = Batch::trust(stored.bytes).expect("a batch");
            for message in meridian_model::batch::decode_messages(&batch).expect("messages") {
                let text = String::from_utf8(message.body.to_vec()).expect("text");
                texts.push(text[..=text.find('>').expect("an end")].to_owned());
            }
        }
        texts
    }

    pub(crate) fn status(&self, node: usize, of: &str) -> Arc<meridian_geo_link::LinkStatus> {
        let found = self.nodes[node].senders.status().into_iter().find(|status| status.region.name() == of);
        found.expect("a link")
    }
}

/// The partition of a topic in the namespace `n`, by number.
pub(crate) fn place(partition: u32) -> PartitionName {
    of("n", partition)
}

pub(crate) fn of(namespace: &str, partition: u32) -> PartitionName {
    PartitionName { topic: TopicName::new("default", namespace, "t").expect("a name"), partition }
}
