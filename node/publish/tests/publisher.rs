//! Tests the publish path (route, admit, append) against in-memory logs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use meridian_api::memory::MemoryLog;
use meridian_api::{AppendError, ReadCommitted};
use meridian_cluster::routing::{Leader, RegionsError, Route, RouteError, Routes};
use meridian_model::{
    BatchBuilder, BatchError, Codec, GroupId, LogId, Message, NodeId, Offset, ProducerId, Refusal, Region,
    TopicName, UnixMs,
};
use meridian_publish::{Admission, Health, PublishError, Published, Publisher, Refused};

const GROUP: GroupId = GroupId(3);
const LOG: LogId = LogId::from_u128(77);
const NOW: UnixMs = UnixMs(1_000_000_000_000);

struct Table(BTreeMap<TopicName, Route>);

impl Routes for Table {
    fn route(&self, topic: &TopicName, partition: u32) -> Result<Route, RouteError> {
        let route = self.0.get(topic).ok_or_else(|| RouteError::NoTopic(topic.clone()))?;
        match partition {
            0 => Ok(*route),
            _ => Err(RouteError::NoPartition { topic: topic.clone(), partition, partitions: 1 }),
        }
    }

    fn partitions(&self, topic: &TopicName) -> Result<u32, RouteError> {
        self.route(topic, 0).map(|_| 1)
    }

    fn check_regions(&self, topic: &TopicName, named: &[String]) -> Result<(), RegionsError> {
        match named.iter().find(|region| *region != "eu") {
            None => Ok(()),
            Some(region) => Err(not_replicated(topic, region)),
        }
    }
}

fn not_replicated(topic: &TopicName, region: &str) -> RegionsError {
    let (tenant, namespace) = (topic.tenant().to_owned(), topic.namespace().to_owned());
    RegionsError::NotReplicated { tenant, namespace, region: region.to_owned() }
}

#[derive(Default)]
struct Backlog(AtomicU64);

impl Health for Backlog {
    fn backlog_bytes(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

struct Fixture {
    log: Arc<MemoryLog>,
    backlog: Arc<Backlog>,
    publisher: Publisher,
}

fn topic(name: &str) -> TopicName {
    TopicName::parse(name).expect("a name")
}

impl Fixture {
    fn new(inflight_bytes: usize) -> Self {
        let log = Arc::new(MemoryLog::new(NOW));
        log.create(GROUP);
        let route = Route { group: GROUP, log: LOG, leader: Leader::Here, disk_full: false };
        let routes = BTreeMap::from([
            (topic("here"), route),
            (topic("elsewhere"), Route { leader: Leader::Elsewhere(NodeId(2)), ..route }),
            (topic("nobody"), Route { leader: Leader::Unknown, ..route }),
            (topic("full"), Route { disk_full: true, ..route }),
        ]);
        let backlog = Arc::<Backlog>::default();
        let admission = Admission::new(inflight_bytes, 1_000, Arc::clone(&backlog) as _);
        let publisher = Publisher::new(admission, Arc::new(Table(routes)), Arc::clone(&log) as _);
        Self { log, backlog, publisher }
    }

    async fn publish(&self, to: &str, partition: u32, batch: Bytes) -> Result<Published, PublishError> {
        self.publisher.publish(&topic(to), partition, batch, NOW).await?.await
    }

    fn stored(&self) -> Offset {
        self.log.bounds(GROUP).expect("is here").end
    }
}

fn batch(first: u64, count: u64) -> Bytes {
    let mut builder = BatchBuilder::new(Codec::None).producer(ProducerId::from_u128(5), 1, first);
    (first..first + count).for_each(|number| builder.push(&Message::new(format!("message {number}"))));
    builder.build().expect("a batch").into_bytes()
}

fn batch_for(regions: &[&str]) -> Bytes {
    let regions: Vec<Region> = regions.iter().filter_map(|name| Region::parse(name)).collect();
    let mut builder = BatchBuilder::new(Codec::None).regions(&regions);
    builder.push(&Message::new("narrowed"));
    builder.build().expect("a batch").into_bytes()
}

/// GEO-5: a batch that lists a region to which its namespace does not replicate is refused before it is proposed.
#[tokio::test]
async fn batch_for_an_unreplicated_region_is_not_stored() {
    let fixture = Fixture::new(1 << 20);
    let refused = fixture.publish("here", 0, batch_for(&["eu", "us"])).await;
    assert_eq!(refused, Err(not_replicated(&topic("here"), "us").into()));
    assert_eq!(fixture.stored(), Offset(0));
    for allowed in [&["eu"][..], &[]] {
        fixture.publish("here", 0, batch_for(allowed)).await.expect("stored");
    }
    assert_eq!(fixture.stored(), Offset(2));
}

/// LOG-5.
#[tokio::test]
async fn batch_is_stored_and_its_resend_is_a_duplicate() {
    let fixture = Fixture::new(1 << 20);
    let stored = fixture.publish("here", 0, batch(0, 2)).await.expect("stored");
    assert_eq!(stored, Published { log: LOG, base: Offset(0), count: 2, duplicate: false });
    let again = fixture.publish("here", 0, batch(0, 2)).await.expect("known");
    assert_eq!(again, Published { duplicate: true, ..stored });
    assert_eq!(fixture.stored(), Offset(2));
}

/// LOG-7: outcomes may be awaited in any order; batches are stored in the order of the calls.
#[tokio::test]
async fn batches_are_stored_in_the_order_of_the_calls() {
    let fixture = Fixture::new(1 << 20);
    let here = topic("here");
    let mut outcomes = Vec::new();
    for number in 0..10 {
        let published = fixture.publisher.publish(&here, 0, batch(number, 1), NOW).await;
        outcomes.push(published.expect("appended"));
    }
    for (outcome, number) in outcomes.into_iter().rev().zip((0..10).rev()) {
        assert_eq!(outcome.await.expect("stored").base, Offset(number));
    }
}

/// LOG-3: a refused batch is not stored.
#[tokio::test]
async fn refusals_are_reported_and_store_nothing() {
    let fixture = Fixture::new(1 << 20);
    let mut damaged = batch(0, 1).to_vec();
    *damaged.last_mut().expect("bytes") ^= 1;
    let elsewhere = PublishError::Elsewhere { group: GROUP, node: NodeId(2) };
    let no_partition = RouteError::NoPartition { topic: topic("here"), partition: 1, partitions: 1 };
    let cases = [
        ("elsewhere", 0, batch(0, 1), elsewhere),
        ("nobody", 0, batch(0, 1), AppendError::NotLeader { leader: None }.into()),
        ("full", 0, batch(0, 1), AppendError::Refused(Refusal::DiskFull).into()),
        ("unknown", 0, batch(0, 1), RouteError::NoTopic(topic("unknown")).into()),
        ("here", 1, batch(0, 1), no_partition.into()),
        ("here", 0, damaged.into(), Refused::Corrupt(BatchError::PayloadCrc).into()),
        ("here", 0, batch(4, 1), AppendError::Refused(Refusal::UnknownProducer).into()),
    ];
    let count = cases.len();
    for (to, partition, batch, expected) in cases {
        assert_eq!(fixture.publish(to, partition, batch).await, Err(expected), "to {to}/{partition}");
    }
    assert_eq!(fixture.stored(), Offset(0));
    println!("{count} refusals, nothing stored");
}

#[tokio::test]
async fn leadership_lost_between_route_and_append_is_reported() {
    let fixture = Fixture::new(1 << 20);
    fixture.log.led_elsewhere(GROUP, Some(NodeId(3)));
    let refused = fixture.publish("here", 0, batch(0, 1)).await;
    assert_eq!(refused, Err(AppendError::NotLeader { leader: Some(NodeId(3)) }.into()));
}

#[tokio::test]
async fn batch_holds_its_permit_until_the_append_completes() {
    let fixture = Fixture::new(batch(0, 1).len());
    let here = topic("here");
    fixture.log.hold_answers();
    let first = fixture.publisher.publish(&here, 0, batch(0, 1), NOW).await.expect("appended");
    assert_eq!(fixture.publish("here", 0, batch(1, 1)).await, Err(Refused::Busy.into()));
    fixture.log.release_answers();
    assert_eq!(first.await.expect("stored").base, Offset(0));
    assert_eq!(fixture.publish("here", 0, batch(1, 1)).await.expect("there is room again").base, Offset(1));
}

/// The memory limit covers queued batches, and a batch stays queued when its publisher goes away.
#[tokio::test]
async fn queued_batch_keeps_its_permit_when_the_caller_goes_away() {
    let fixture = Fixture::new(batch(0, 1).len());
    fixture.log.hold_answers();
    for _ in 0..3 {
        drop(fixture.publisher.publish(&topic("here"), 0, batch(0, 1), NOW).await);
        assert_eq!(fixture.publish("here", 0, batch(1, 1)).await, Err(Refused::Busy.into()));
    }
    fixture.log.release_answers();
    assert_eq!(fixture.publish("here", 0, batch(1, 1)).await.expect("there is room again").base, Offset(1));
}

#[tokio::test]
async fn disk_backlog_closes_admission_until_it_shrinks() {
    let fixture = Fixture::new(1 << 20);
    fixture.backlog.0.store(1_001, Ordering::SeqCst);
    assert_eq!(fixture.publish("here", 0, batch(0, 1)).await, Err(Refused::Busy.into()));
    fixture.backlog.0.store(1_000, Ordering::SeqCst);
    assert_eq!(fixture.publish("here", 0, batch(0, 1)).await.expect("stored").base, Offset(0));
}
