//! The retention table of `docs/retention.md`: which messages are removed, and who is notified.
//!
//! The cases combine retention by age, by size or not at all; a held or dropped backlog; durable, non-durable or no
//! subscriptions; and consumers that keep up, lag or are gone.

use std::fmt;

use futures::StreamExt;
use meridian_sdk::admin::{NewSubscription, Standing, SubscriptionSettings, TopicInfo};
use meridian_sdk::{BacklogPolicy, Consumer, Retention, Start};

use crate::cluster::Region;
use crate::ledger::agreed;
use crate::producer::Sender;
use crate::trimming::{SMALL_SEGMENT_BYTES, small_segments};
use crate::wait::{PATIENCE, until};

const BATCHES: u64 = 40;
const MESSAGES: u64 = 4 * BATCHES;
/// What a consumer that is behind has not acked.
const HOLES: [u64; 2] = [5, 33];
const HOUR_MS: u64 = 3_600_000;
/// Stories at the same time.
const AT_ONCE: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetentionKind {
    All,
    Size,
    Age,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConsumerKind {
    Nobody,
    KeepsUp,
    Behind,
    Gone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Case {
    keeps: RetentionKind,
    backlog: BacklogPolicy,
    durable: bool,
    who: ConsumerKind,
}

/// What came of it.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    /// Whether messages went that retention was to remove.
    removed: bool,
    /// Whether it says that it waits for the subscription.
    waits: bool,
    /// Messages that the subscription is told that it lost. `None`: there is no subscription.
    dropped: Option<Dropped>,
}

#[derive(Debug, PartialEq, Eq)]
enum Dropped {
    Nothing,
    /// What was not acked of what went.
    Unacked,
}

impl Case {
    fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for keeps in [RetentionKind::All, RetentionKind::Size, RetentionKind::Age] {
            for backlog in [BacklogPolicy::Hold, BacklogPolicy::Drop] {
                all.push(Self { keeps, backlog, durable: false, who: ConsumerKind::Nobody });
                for durable in [true, false] {
                    let who = [ConsumerKind::KeepsUp, ConsumerKind::Behind, ConsumerKind::Gone];
                    all.extend(who.map(|who| Self { keeps, backlog, durable, who }));
                }
            }
        }
        all
    }

    /// What the guide says.
    fn promised(self) -> Outcome {
        let holds = self.durable && self.backlog == BacklogPolicy::Hold;
        let removes = self.keeps != RetentionKind::All;
        let stays = holds && self.who == ConsumerKind::Gone;
        let loses = removes && !holds && matches!(self.who, ConsumerKind::Behind | ConsumerKind::Gone);
        let dropped = if loses { Dropped::Unacked } else { Dropped::Nothing };
        // One that is not durable ends when nobody consumes it.
        let ends = self.who == ConsumerKind::Nobody || (self.who == ConsumerKind::Gone && !self.durable);
        Outcome { removed: removes && !stays, waits: removes && stays, dropped: (!ends).then_some(dropped) }
    }

    fn topic(self) -> String {
        let Self { keeps, backlog, durable, who } = self;
        let namespace = if backlog == BacklogPolicy::Drop { "dropping" } else { "default" };
        format!("{namespace}/{keeps:?}-{durable}-{who:?}")
    }

    fn retention(self) -> Retention {
        match self.keeps {
            RetentionKind::All => Retention::default(),
            RetentionKind::Size => Retention { age_ms: None, bytes: Some(2 * SMALL_SEGMENT_BYTES) },
            RetentionKind::Age => Retention { age_ms: Some(HOUR_MS), bytes: None },
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let subscription = match (self.who, self.durable) {
            (ConsumerKind::Nobody, _) => "none",
            (_, true) => "durable",
            (_, false) => "not durable",
        };
        let (keeps, backlog, who) =
            (format!("{:?}", self.keeps), format!("{:?}", self.backlog), format!("{:?}", self.who));
        write!(f, "{keeps:<5} {backlog:<5} {subscription:<12} {who:<8}")
    }
}

/// A topic with its messages and its consumer.
struct Fixture {
    case: Case,
    topic: TopicInfo,
    consumer: Option<Consumer>,
}

async fn prepare(region: &Region, case: Case) -> Fixture {
    let topic = region.topic(&case.topic()).await;
    small_segments(region, &topic).await;
    let settings = SubscriptionSettings { durable: case.durable, ..SubscriptionSettings::default() };
    if case.who != ConsumerKind::Nobody {
        let earliest = NewSubscription {
            start: Start::Earliest,
            settings,
            ..NewSubscription::new(topic.name.resource(), "s")
        };
        region.client().admin().create_subscription(earliest).await.expect("created");
    }
    let mut sender = Sender::open(&region.address(1), &topic.name.resource(), "").await.expect("opens");
    for _ in 0..BATCHES {
        let batch = sender.batch(4, 1_024);
        sender.publish_surely(&[region.address(1), region.address(2)], batch).await;
    }
    let consumer = match case.who {
        ConsumerKind::Nobody | ConsumerKind::Gone => None,
        ConsumerKind::KeepsUp => Some(consume(region, &topic, &[]).await),
        ConsumerKind::Behind => Some(consume(region, &topic, &HOLES).await),
    };
    Fixture { case, topic, consumer }
}

async fn subscribe(region: &Region, topic: &TopicInfo) -> Consumer {
    // A node may not have heard of the subscription yet.
    until("the consumer opens", async || {
        region.client().consumer([topic.name.resource()]).subscription("s").open().await.ok()
    })
    .await
}

/// Acks everything but these.
async fn consume(region: &Region, topic: &TopicInfo, holes: &[u64]) -> Consumer {
    let mut consumer = subscribe(region, topic).await;
    for _ in 0..MESSAGES {
        let next = tokio::time::timeout(PATIENCE, consumer.next()).await.expect("a message comes");
        let delivery = next.expect("goes on").expect("a message");
        if !holes.contains(&delivery.offset.0) {
            consumer.ack(&delivery).await.expect("acked");
        }
    }
    consumer
}

async fn standing(region: &Region, topic: &TopicInfo) -> Option<Standing> {
    let found = region.client().admin().get_subscription(&topic.name.resource(), "s").await.ok()?;
    found.partitions.into_iter().next()?.standing.ok().flatten()
}

async fn outcome(region: &Region, scene: &Fixture) -> Outcome {
    let (case, topic, promised) = (scene.case, &scene.topic, scene.case.promised());
    let awaited = format!("what {case} comes to");
    let settled = until(&awaited, async || {
        let start = agreed(region, topic).await.start.0;
        let standing = standing(region, topic).await;
        let waits = standing.as_ref().is_some_and(|standing| standing.retention_held_bytes > 0);
        // Both holes lie below: half of the log goes at the least.
        let removed = start > HOLES[1];
        let ended = promised.dropped.is_none() == standing.is_none();
        (removed == promised.removed && waits == promised.waits && ended).then_some((start, standing))
    });
    let (start, standing) = settled.await;
    let unacked = match case.who {
        ConsumerKind::Behind => HOLES.len() as u64,
        _ => start,
    };
    let dropped = standing.as_ref().map(|standing| match standing.dropped_messages {
        0 => Dropped::Nothing,
        dropped => {
            assert_eq!(dropped, unacked, "{case}: what went unacked, and nothing else");
            Dropped::Unacked
        }
    });
    let waits = standing.is_some_and(|standing| standing.retention_held_bytes > 0);
    Outcome { removed: start > 0, waits, dropped }
}

/// SUB-1: what retention kept is delivered.
async fn delivers_the_rest(region: &Region, scene: Fixture) -> u64 {
    let Fixture { case, topic, consumer } = scene;
    let expected = match case.who {
        ConsumerKind::Behind => HOLES.to_vec(),
        ConsumerKind::Gone => (0..MESSAGES).collect(),
        ConsumerKind::KeepsUp | ConsumerKind::Nobody => Vec::new(),
    };
    if let Some(consumer) = consumer {
        consumer.close().await;
    }
    if case.backlog == BacklogPolicy::Drop || !case.durable || expected.is_empty() {
        return 0;
    }
    let mut consumer = subscribe(region, &topic).await;
    let mut came = Vec::new();
    while came.len() < expected.len() {
        let next = tokio::time::timeout(PATIENCE, consumer.next()).await.expect("a message comes");
        let delivery = next.expect("goes on").expect("a message");
        consumer.ack(&delivery).await.expect("acked");
        came.push(delivery.offset.0);
    }
    came.sort_unstable();
    assert_eq!(came, expected, "{case}");
    until("nothing is left", async || (standing(region, &topic).await?.backlog_messages == 0).then_some(()))
        .await;
    consumer.close().await;
    came.len() as u64
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_matches_the_documented_table() {
    let region = Region::start().await;
    let admin = region.client().admin();
    admin.create_namespace("default", "dropping").await.expect("created");
    let drop = Some(BacklogPolicy::Drop);
    admin.set_namespace_policy("default", "dropping", None, drop, None).await.expect("said");
    let cases = futures::stream::iter(Case::all());
    let scenes: Vec<Fixture> = cases.map(|case| prepare(&region, case)).buffered(AT_ONCE).collect().await;
    // Now all of it is due at once.
    region.pass(2 * HOUR_MS).await;
    for scene in &scenes {
        let (name, retention) = (scene.topic.name.resource(), scene.case.retention());
        admin.update_topic(&name, retention, None).await.expect("changed");
    }
    println!("keeps backlog subscription consumer removed waits dropped");
    for scene in &scenes {
        let came = outcome(&region, scene).await;
        println!("{} {came:?}", scene.case);
        assert_eq!(came, scene.case.promised(), "{}", scene.case);
    }
    let rest = futures::stream::iter(scenes).map(|scene| delivers_the_rest(&region, scene));
    let delivered: u64 = rest.buffered(AT_ONCE).collect::<Vec<u64>>().await.into_iter().sum();
    println!("{} cases; delivered after retention: {delivered}", Case::all().len());
}
