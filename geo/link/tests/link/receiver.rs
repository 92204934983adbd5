//! Requests that the receiver refuses write nothing, are counted, and get a reason.

use std::sync::Arc;
use std::time::Duration;

use crate::world::World;
use crate::world::region::place;
use crate::world::subscriptions::born_in;
use bytes::Bytes;
use meridian_api::{Origins, ReadCommitted};
use meridian_geo_link::{
    AckMessage, AckPayload, Envelope, Hello, LogHeartbeat, PROTOCOL_VERSION, PeerCertificate,
    ReceiverMessage, Refusal, SenderMessage, SharedSubscriptionKey, StreamRejection, WatermarkRequest,
};
use meridian_geo_protocol::frame::Shipped;
use meridian_geo_protocol::link::Heartbeat;
use meridian_geo_protocol::{Frame, Item, Refused, RouteEpoch};
use meridian_model::feature::FeatureLevel;
use meridian_model::{
    BatchBuilder, ClusterId, Codec, Head, Leaf, LogId, Message, Offset, Region, RegionSet, Stamp, UnixMs,
};
use tokio::sync::mpsc;

/// A scripted sender on a stream to region `b`.
struct FakeSender {
    said: mpsc::Sender<SenderMessage>,
    heard: mpsc::Receiver<ReceiverMessage>,
}

impl FakeSender {
    fn new(world: &World, names: &[&str]) -> Self {
        let (said, taken) = mpsc::channel(4);
        let (replies, heard) = mpsc::channel(64);
        let receiver = world.regions["b"].receivers[0].clone();
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        tokio::spawn(async move { receiver.serve(PeerCertificate { names }, taken, replies).await });
        Self { said, heard }
    }

    async fn send(&self, said: SenderMessage) {
        // The other side may have hung up.
        let _ = self.said.send(said).await;
    }

    async fn receive(&mut self) -> Option<ReceiverMessage> {
        tokio::time::timeout(Duration::from_secs(60), self.heard.recv()).await.expect("an answer")
    }

    async fn authenticated(world: &World) -> Self {
        let mut sender = Self::new(world, &[]);
        sender.send(SenderMessage::Hello(hello())).await;
        assert!(matches!(sender.receive().await, Some(ReceiverMessage::Welcome(_))));
        sender
    }

    async fn asked(world: &World) -> Self {
        let mut sender = Self::authenticated(world).await;
        sender.send(SenderMessage::Ask(ask())).await;
        let heard = sender.receive().await;
        assert!(matches!(heard, Some(ReceiverMessage::Watermark { watermark: Offset(0), .. })), "{heard:?}");
        sender
    }
}

/// Whether a refusal is the expected one.
type Fits = fn(&Refusal) -> bool;

fn region(name: &str) -> Region {
    crate::world::region(name)
}

fn hello() -> Hello {
    let (cluster, level) = (ClusterId::from_u128(77), FeatureLevel::LATEST);
    Hello {
        version: PROTOCOL_VERSION,
        from: region("a"),
        to: region("b"),
        cluster,
        token: "secret".into(),
        level,
    }
}

const LOG: LogId = LogId::from_u128(4_711);

fn ask() -> WatermarkRequest {
    let origin = region("a");
    let epoch = RouteEpoch(1);
    WatermarkRequest {
        lane: 1,
        session: 9,
        place: place(0),
        claim: None,
        log: LOG,
        origin,
        epoch,
        leaving: None,
    }
}

/// Region `b` with an empty partition, and region `a` without links.
fn world() -> World {
    let mut world = World::new(1, &["a", "b"], 1, None);
    world.at("a").direct(|regions| regions.links.clear());
    world.create(&place(0));
    world
}

fn frame(log: LogId, epoch: u64, stamp: Stamp) -> Frame {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(&Message::new("forged"));
    let batch = builder.build().expect("a batch");
    let before = Head::initial(log);
    let after = before.after(Offset(0), &Leaf::of(batch.bytes()));
    let shipped = Shipped { base: Offset(0), appended_at: UnixMs(1), stamp, batch, after };
    Frame::new(log, RouteEpoch(epoch), Offset(0), Some(before), vec![Item::Batch(shipped)]).expect("a frame")
}

fn sealed(frame: &Frame) -> SenderMessage {
    SenderMessage::Frame { lane: 1, session: 9, frame: Envelope::seal(frame) }
}

fn nothing_is_written(world: &World) {
    let b = &world.regions["b"];
    let bounds = b.shared.log.bounds(b.group(&place(0))).expect("here");
    assert_eq!(bounds.end, Offset(0), "something was written");
}

async fn dismissed(world: &World, names: &[&str], said: SenderMessage) -> StreamRejection {
    let mut sender = FakeSender::new(world, names);
    sender.send(said).await;
    let Some(ReceiverMessage::Rejected(why)) = sender.receive().await else { panic!("it was accepted") };
    assert_eq!(sender.receive().await, None, "the stream ends");
    let b = &world.regions["b"];
    assert!(b.receivers[0].counts().dismissed[why.reason()] >= 1);
    assert!(b.shared.log.origins(b.group(&place(0))).expect("here").is_empty(), "a log was let in");
    nothing_is_written(world);
    why
}

#[tokio::test(start_paused = true)]
async fn invalid_hello_ends_the_stream() {
    let world = world();
    let send = |hello: Hello| SenderMessage::Hello(hello);
    let wrong = send(Hello { token: "guessed".into(), ..hello() });
    assert_eq!(dismissed(&world, &["a"], wrong).await, StreamRejection::Unauthenticated);
    let none = send(Hello { token: String::new(), ..hello() });
    assert_eq!(dismissed(&world, &["a"], none).await, StreamRejection::Unauthenticated);
    let unknown = send(Hello { from: region("c"), ..hello() });
    assert_eq!(dismissed(&world, &[], unknown).await, StreamRejection::UnknownRegion);
    let itself = send(Hello { from: region("b"), ..hello() });
    assert_eq!(dismissed(&world, &[], itself).await, StreamRejection::Itself);
    let same_cluster = send(Hello { cluster: ClusterId::from_u128(2), ..hello() });
    assert_eq!(dismissed(&world, &[], same_cluster).await, StreamRejection::Itself);
    let elsewhere = send(Hello { to: region("a"), ..hello() });
    assert_eq!(dismissed(&world, &[], elsewhere).await, StreamRejection::WrongDestination);
    let version = send(Hello { version: 2, ..hello() });
    assert_eq!(dismissed(&world, &[], version).await, StreamRejection::Version);
    assert_eq!(dismissed(&world, &[], SenderMessage::Probe { probe: 1 }).await, StreamRejection::NoHello);
}

#[tokio::test(start_paused = true)]
async fn handshake_times_out() {
    let world = world();
    let mut sender = FakeSender::new(&world, &[]);
    assert_eq!(sender.receive().await, Some(ReceiverMessage::Rejected(StreamRejection::NoHello)));
}

#[tokio::test(start_paused = true)]
async fn without_tokens_the_certificate_must_name_the_region() {
    let mut world = world();
    world.at("b").direct(|regions| {
        for link in regions.links.values_mut() {
            link.tokens = Default::default();
        }
    });
    let said = SenderMessage::Hello(Hello { token: String::new(), ..hello() });
    assert_eq!(dismissed(&world, &["c"], said.clone()).await, StreamRejection::Unauthenticated);
    let mut sender = FakeSender::new(&world, &["a"]);
    sender.send(said).await;
    assert!(matches!(sender.receive().await, Some(ReceiverMessage::Welcome(_))));
}

#[tokio::test(start_paused = true)]
async fn protocol_violation_ends_the_stream() {
    let world = world();
    let unasked = sealed(&frame(LOG, 1, Stamp::default()));
    let other_lane = SenderMessage::Ask(WatermarkRequest { log: LogId::from_u128(9), ..ask() });
    for said in [unasked, SenderMessage::Hello(hello())] {
        let mut sender = FakeSender::authenticated(&world).await;
        sender.send(said).await;
        assert_eq!(sender.receive().await, Some(ReceiverMessage::Rejected(StreamRejection::NotAsked)));
    }
    let mut sender = FakeSender::asked(&world).await;
    sender.send(other_lane).await;
    assert_eq!(sender.receive().await, Some(ReceiverMessage::Rejected(StreamRejection::NotAsked)));
    nothing_is_written(&world);
}

#[tokio::test(start_paused = true)]
async fn forbidden_log_is_not_opened() {
    let world = world();
    let mut sender = FakeSender::authenticated(&world).await;
    let foreign = Refusal::Protocol(Refused::ForeignOrigin);
    let elsewhere = meridian_geo_link::PartitionName { partition: 7, ..place(0) };
    let private = crate::world::region::of("private", 0);
    let cases = [
        (WatermarkRequest { lane: 2, origin: region("b"), ..ask() }, foreign.clone()),
        (WatermarkRequest { lane: 3, origin: region("c"), ..ask() }, foreign.clone()),
        (WatermarkRequest { lane: 4, place: private, ..ask() }, foreign),
        (WatermarkRequest { lane: 5, place: elsewhere, ..ask() }, Refusal::PartitionMissing),
        (
            WatermarkRequest { lane: 6, epoch: RouteEpoch(2), ..ask() },
            Refused::WrongRoute { upstream: region("a"), epoch: RouteEpoch(1) }.into(),
        ),
    ];
    for (ask, expected) in cases {
        sender.send(SenderMessage::Ask(ask)).await;
        let Some(ReceiverMessage::Refused { why, .. }) = sender.receive().await else {
            panic!("it was let in")
        };
        assert_eq!(why, expected);
    }
    let b = &world.regions["b"];
    assert!(b.shared.log.origins(b.group(&place(0))).expect("here").is_empty());
    assert_eq!(b.receivers[0].counts().refused.values().sum::<u64>(), 5);
}

/// GEO-4: acks are refused in a namespace that the two regions do not share.
#[tokio::test(start_paused = true)]
async fn acks_in_a_namespace_that_is_not_shared_are_refused_and_counted() {
    let world = world();
    let sender = FakeSender::authenticated(&world).await;
    let of = SharedSubscriptionKey { place: crate::world::region::of("private", 0), ..born_in("a") };
    let acks = AckMessage {
        of: of.clone(),
        claim: None,
        about: AckPayload::Digest([7; 32]),
        covered: Vec::new(),
        settings: Bytes::new(),
    };
    sender.send(SenderMessage::Acks(Box::new(acks))).await;
    let b = &world.regions["b"];
    let refused = || b.receivers[0].counts().refused.get("ACKS_NOT_SHARED").copied();
    crate::world::until("they are counted", || refused() == Some(1)).await;
    assert_eq!(b.shared.subscriptions.state(&of), None, "the subscription came to be");
}

#[tokio::test(start_paused = true)]
async fn invalid_frames_change_nothing() {
    let world = world();
    let mut sender = FakeSender::asked(&world).await;
    let good = Envelope::seal(&frame(LOG, 1, Stamp::default()));
    let mut flipped = good.bytes.to_vec();
    let body = flipped.len() - 40;
    flipped[body] ^= 1;
    let only_a = Stamp { allowed: RegionSet::only([&region("a")]), ..Stamp::default() };
    let bomb = Envelope { raw_bytes: Some(u32::MAX), bytes: Bytes::from_static(b"bomb") };
    let cut = Envelope { raw_bytes: Some(100), bytes: Bytes::from_static(b"no zstd") };
    let cases: [(Envelope, Fits); 7] = [
        (Envelope { raw_bytes: None, bytes: flipped.into() }, |why| matches!(why, Refusal::Damaged(_))),
        (Envelope { raw_bytes: None, bytes: Bytes::from_static(b"junk") }, |why| {
            matches!(why, Refusal::Damaged(_))
        }),
        (bomb, |why| matches!(why, Refusal::Protocol(Refused::Oversized { .. }))),
        (cut, |why| matches!(why, Refusal::Damaged(_))),
        (Envelope::seal(&frame(LogId::from_u128(8), 1, Stamp::default())), |why| {
            *why == Refusal::Protocol(Refused::ForeignOrigin)
        }),
        (Envelope::seal(&frame(LOG, 5, Stamp::default())), |why| {
            matches!(why, Refusal::Protocol(Refused::WrongRoute { .. }))
        }),
        (Envelope::seal(&frame(LOG, 1, only_a)), |why| {
            matches!(why, Refusal::Protocol(Refused::Residency { .. }))
        }),
    ];
    for (number, (envelope, fits)) in cases.into_iter().enumerate() {
        sender.send(SenderMessage::Frame { lane: 1, session: 9, frame: envelope }).await;
        let Some(ReceiverMessage::Refused { why, .. }) = sender.receive().await else {
            panic!("case {number} was taken")
        };
        assert!(fits(&why), "case {number}: {why:?}");
        nothing_is_written(&world);
    }
    // The same stream still accepts a valid frame.
    sender.send(SenderMessage::Frame { lane: 1, session: 9, frame: good }).await;
    assert!(matches!(sender.receive().await, Some(ReceiverMessage::Watermark { watermark: Offset(1), .. })));
}

#[tokio::test(start_paused = true)]
async fn a_link_that_is_removed_or_whose_token_changes_ends_its_streams_at_once() {
    for rotates in [true, false] {
        let mut world = world();
        let mut sender = FakeSender::asked(&world).await;
        world.at("b").direct(|regions| match rotates {
            true => regions.links.values_mut().for_each(|link| link.tokens.believed = vec![[0; 32]]),
            false => regions.links.clear(),
        });
        let expected =
            if rotates { StreamRejection::Unauthenticated } else { StreamRejection::UnknownRegion };
        assert_eq!(sender.receive().await, Some(ReceiverMessage::Rejected(expected)));
    }
}

#[tokio::test(start_paused = true)]
async fn stream_limit_is_enforced() {
    let world = world();
    let config = meridian_geo_link::ReceiverConfig { sessions_max: 1, ..Default::default() };
    let b = &world.regions["b"];
    let receiver = meridian_geo_link::LinkReceiver::new(config, b.directory.subscribe(), b.shared.clone());
    let serve = |receiver: Arc<meridian_geo_link::LinkReceiver>| {
        let (said, taken) = mpsc::channel(4);
        let (replies, heard) = mpsc::channel(64);
        tokio::spawn(async move { receiver.serve(PeerCertificate::default(), taken, replies).await });
        FakeSender { said, heard }
    };
    let mut first = serve(receiver.clone());
    first.send(SenderMessage::Hello(hello())).await;
    assert!(matches!(first.receive().await, Some(ReceiverMessage::Welcome(_))));
    let mut second = serve(receiver.clone());
    second.send(SenderMessage::Hello(hello())).await;
    assert_eq!(second.receive().await, Some(ReceiverMessage::Rejected(StreamRejection::TooMany)));
    drop(first);
    crate::world::until("the first one's place is free", || receiver.sessions().is_empty()).await;
}

/// GEO-7: the time since the last heartbeat is computed when it is read, not when the status was published.
#[tokio::test(start_paused = true)]
async fn heartbeat_age_grows_between_status_updates() {
    let world = world();
    let sender = FakeSender::asked(&world).await;
    let heartbeat = Heartbeat { at: UnixMs(1), end: Offset(5), bytes: 9 };
    sender.send(SenderMessage::Beats(vec![LogHeartbeat { lane: ask().lane, heartbeat }])).await;
    let logs = || world.regions["b"].receivers[0].sessions().into_iter().flat_map(|session| session.logs);
    let silent_ms = || logs().find_map(|log| log.silent_ms);
    crate::world::until("the heartbeat is heard", || silent_ms().is_some()).await;
    for _ in 0..50 {
        let before = silent_ms().expect("it was heard");
        tokio::time::sleep(Duration::from_millis(70)).await;
        let grown = silent_ms().expect("it was heard") - before;
        assert!((68..=72).contains(&grown), "{grown} ms more after 70");
    }
}
