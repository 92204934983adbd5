//! What the entry refuses: nothing is written, it is counted, and the other side is told why.

use std::sync::Arc;
use std::time::Duration;

use crate::world::World;
use crate::world::region::place;
use crate::world::subscriptions::born_in;
use bytes::Bytes;
use meridian_commitlog::{Origins, ReadCommitted};
use meridian_geo_link::{
    About, Acks, Ask, Beat, Dismissal, Envelope, Heard, Hello, PROTOCOL_VERSION, Refusal, Said, SharedIn,
    Shown,
};
use meridian_geo_protocol::frame::Shipped;
use meridian_geo_protocol::link::Heartbeat;
use meridian_geo_protocol::{Frame, Item, Refused, RouteEpoch};
use meridian_model::feature::FeatureLevel;
use meridian_model::{
    BatchBuilder, ClusterId, Codec, Head, Leaf, LogId, Message, Offset, Region, RegionSet, Stamp, UnixMs,
};
use tokio::sync::mpsc;

/// A stream to region `b` by somebody who says what they like.
struct Caller {
    said: mpsc::Sender<Said>,
    heard: mpsc::Receiver<Heard>,
}

impl Caller {
    fn new(world: &World, names: &[&str]) -> Self {
        let (said, taken) = mpsc::channel(4);
        let (told, heard) = mpsc::channel(64);
        let entry = world.regions["b"].entries[0].clone();
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        tokio::spawn(async move { entry.serve(Shown { names }, taken, told).await });
        Self { said, heard }
    }

    async fn say(&self, said: Said) {
        // The other side may have hung up.
        let _ = self.said.send(said).await;
    }

    async fn hear(&mut self) -> Option<Heard> {
        tokio::time::timeout(Duration::from_secs(60), self.heard.recv()).await.expect("an answer")
    }

    async fn believed(world: &World) -> Self {
        let mut caller = Self::new(world, &[]);
        caller.say(Said::Hello(hello())).await;
        assert!(matches!(caller.hear().await, Some(Heard::Welcome(_))));
        caller
    }

    async fn asked(world: &World) -> Self {
        let mut caller = Self::believed(world).await;
        caller.say(Said::Ask(ask())).await;
        let heard = caller.hear().await;
        assert!(matches!(heard, Some(Heard::Watermark { watermark: Offset(0), .. })), "{heard:?}");
        caller
    }
}

/// Whether a refusal is the one that is due.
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

fn ask() -> Ask {
    let origin = region("a");
    let epoch = RouteEpoch(1);
    Ask { lane: 1, session: 9, place: place(0), claim: None, log: LOG, origin, epoch, leaving: None }
}

/// Region `b` with an empty partition, and `a`, which says nothing by itself.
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

fn sealed(frame: &Frame) -> Said {
    Said::Frame { lane: 1, session: 9, frame: Envelope::seal(frame) }
}

fn nothing_is_written(world: &World) {
    let b = &world.regions["b"];
    let bounds = b.shared.log.bounds(b.group(&place(0))).expect("here");
    assert_eq!(bounds.end, Offset(0), "something was written");
}

async fn dismissed(world: &World, names: &[&str], said: Said) -> Dismissal {
    let mut caller = Caller::new(world, names);
    caller.say(said).await;
    let Some(Heard::Dismissed(why)) = caller.hear().await else { panic!("it was believed") };
    assert_eq!(caller.hear().await, None, "the stream ends");
    let b = &world.regions["b"];
    assert!(b.entries[0].counts().dismissed[why.reason()] >= 1);
    assert!(b.shared.log.origins(b.group(&place(0))).expect("here").is_empty(), "a log was let in");
    nothing_is_written(world);
    why
}

#[tokio::test(start_paused = true)]
async fn a_hello_that_is_not_believed_ends_the_stream() {
    let world = world();
    let say = |hello: Hello| Said::Hello(hello);
    let wrong = say(Hello { token: "guessed".into(), ..hello() });
    assert_eq!(dismissed(&world, &["a"], wrong).await, Dismissal::NotBelieved);
    let none = say(Hello { token: String::new(), ..hello() });
    assert_eq!(dismissed(&world, &["a"], none).await, Dismissal::NotBelieved);
    let unknown = say(Hello { from: region("c"), ..hello() });
    assert_eq!(dismissed(&world, &[], unknown).await, Dismissal::UnknownRegion);
    let itself = say(Hello { from: region("b"), ..hello() });
    assert_eq!(dismissed(&world, &[], itself).await, Dismissal::Itself);
    let same_cluster = say(Hello { cluster: ClusterId::from_u128(2), ..hello() });
    assert_eq!(dismissed(&world, &[], same_cluster).await, Dismissal::Itself);
    let elsewhere = say(Hello { to: region("a"), ..hello() });
    assert_eq!(dismissed(&world, &[], elsewhere).await, Dismissal::WrongDestination);
    let version = say(Hello { version: 2, ..hello() });
    assert_eq!(dismissed(&world, &[], version).await, Dismissal::Version);
    assert_eq!(dismissed(&world, &[], Said::Probe { probe: 1 }).await, Dismissal::NoHello);
}

#[tokio::test(start_paused = true)]
async fn without_a_hello_a_stream_ends_by_itself() {
    let world = world();
    let mut caller = Caller::new(&world, &[]);
    assert_eq!(caller.hear().await, Some(Heard::Dismissed(Dismissal::NoHello)));
}

#[tokio::test(start_paused = true)]
async fn without_tokens_the_certificate_must_name_the_region() {
    let mut world = world();
    world.at("b").direct(|regions| {
        for link in regions.links.values_mut() {
            link.tokens = Default::default();
        }
    });
    let said = Said::Hello(Hello { token: String::new(), ..hello() });
    assert_eq!(dismissed(&world, &["c"], said.clone()).await, Dismissal::NotBelieved);
    let mut caller = Caller::new(&world, &["a"]);
    caller.say(said).await;
    assert!(matches!(caller.hear().await, Some(Heard::Welcome(_))));
}

#[tokio::test(start_paused = true)]
async fn what_was_not_asked_for_ends_the_stream() {
    let world = world();
    let unasked = sealed(&frame(LOG, 1, Stamp::default()));
    let other_lane = Said::Ask(Ask { log: LogId::from_u128(9), ..ask() });
    for said in [unasked, Said::Hello(hello())] {
        let mut caller = Caller::believed(&world).await;
        caller.say(said).await;
        assert_eq!(caller.hear().await, Some(Heard::Dismissed(Dismissal::NotAsked)));
    }
    let mut caller = Caller::asked(&world).await;
    caller.say(other_lane).await;
    assert_eq!(caller.hear().await, Some(Heard::Dismissed(Dismissal::NotAsked)));
    nothing_is_written(&world);
}

#[tokio::test(start_paused = true)]
async fn a_log_that_may_not_come_is_not_let_in() {
    let world = world();
    let mut caller = Caller::believed(&world).await;
    let foreign = Refusal::Protocol(Refused::ForeignOrigin);
    let elsewhere = meridian_geo_link::Place { partition: 7, ..place(0) };
    let private = crate::world::region::of("private", 0);
    let cases = [
        (Ask { lane: 2, origin: region("b"), ..ask() }, foreign.clone()),
        (Ask { lane: 3, origin: region("c"), ..ask() }, foreign.clone()),
        (Ask { lane: 4, place: private, ..ask() }, foreign),
        (Ask { lane: 5, place: elsewhere, ..ask() }, Refusal::PartitionMissing),
        (
            Ask { lane: 6, epoch: RouteEpoch(2), ..ask() },
            Refused::WrongRoute { upstream: region("a"), epoch: RouteEpoch(1) }.into(),
        ),
    ];
    for (ask, expected) in cases {
        caller.say(Said::Ask(ask)).await;
        let Some(Heard::Refused { why, .. }) = caller.hear().await else { panic!("it was let in") };
        assert_eq!(why, expected);
    }
    let b = &world.regions["b"];
    assert!(b.shared.log.origins(b.group(&place(0))).expect("here").is_empty());
    assert_eq!(b.entries[0].counts().refused.values().sum::<u64>(), 5);
}

/// GEO-4: of subscriptions in what both regions do not share, nothing is believed.
#[tokio::test(start_paused = true)]
async fn acks_in_a_namespace_that_is_not_shared_are_refused_and_counted() {
    let world = world();
    let caller = Caller::believed(&world).await;
    let of = SharedIn { place: crate::world::region::of("private", 0), ..born_in("a") };
    let acks = Acks {
        of: of.clone(),
        claim: None,
        about: About::Digest([7; 32]),
        covered: Vec::new(),
        settings: Bytes::new(),
    };
    caller.say(Said::Acks(Box::new(acks))).await;
    let b = &world.regions["b"];
    let refused = || b.entries[0].counts().refused.get("ACKS_NOT_SHARED").copied();
    crate::world::until("they are counted", || refused() == Some(1)).await;
    assert_eq!(b.shared.subscriptions.state(&of), None, "the subscription came to be");
}

#[tokio::test(start_paused = true)]
async fn frames_that_are_not_what_they_say_change_nothing() {
    let world = world();
    let mut caller = Caller::asked(&world).await;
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
        caller.say(Said::Frame { lane: 1, session: 9, frame: envelope }).await;
        let Some(Heard::Refused { why, .. }) = caller.hear().await else { panic!("case {number} was taken") };
        assert!(fits(&why), "case {number}: {why:?}");
        nothing_is_written(&world);
    }
    // The same stream still takes what is right.
    caller.say(Said::Frame { lane: 1, session: 9, frame: good }).await;
    assert!(matches!(caller.hear().await, Some(Heard::Watermark { watermark: Offset(1), .. })));
}

#[tokio::test(start_paused = true)]
async fn a_link_that_is_removed_or_whose_token_changes_ends_its_streams_at_once() {
    for rotates in [true, false] {
        let mut world = world();
        let mut caller = Caller::asked(&world).await;
        world.at("b").direct(|regions| match rotates {
            true => regions.links.values_mut().for_each(|link| link.tokens.believed = vec![[0; 32]]),
            false => regions.links.clear(),
        });
        let expected = if rotates { Dismissal::NotBelieved } else { Dismissal::UnknownRegion };
        assert_eq!(caller.hear().await, Some(Heard::Dismissed(expected)));
    }
}

#[tokio::test(start_paused = true)]
async fn no_more_streams_than_there_may_be() {
    let world = world();
    let config = meridian_geo_link::EntryConfig { sessions_max: 1, ..Default::default() };
    let b = &world.regions["b"];
    let entry = meridian_geo_link::Entry::new(config, b.directory.subscribe(), b.shared.clone());
    let serve = |entry: Arc<meridian_geo_link::Entry>| {
        let (said, taken) = mpsc::channel(4);
        let (told, heard) = mpsc::channel(64);
        tokio::spawn(async move { entry.serve(Shown::default(), taken, told).await });
        Caller { said, heard }
    };
    let mut first = serve(entry.clone());
    first.say(Said::Hello(hello())).await;
    assert!(matches!(first.hear().await, Some(Heard::Welcome(_))));
    let mut second = serve(entry.clone());
    second.say(Said::Hello(hello())).await;
    assert_eq!(second.hear().await, Some(Heard::Dismissed(Dismissal::TooMany)));
    drop(first);
    crate::world::until("the first one's place is free", || entry.sessions().is_empty()).await;
}

/// GEO-7: since when nothing is known of a log is told as of now, not as of when it was last written down.
#[tokio::test(start_paused = true)]
async fn silence_grows_between_two_looks() {
    let world = world();
    let caller = Caller::asked(&world).await;
    let heartbeat = Heartbeat { at: UnixMs(1), end: Offset(5), bytes: 9 };
    caller.say(Said::Beats(vec![Beat { lane: ask().lane, heartbeat }])).await;
    let logs = || world.regions["b"].entries[0].sessions().into_iter().flat_map(|session| session.logs);
    let silent_ms = || logs().find_map(|log| log.silent_ms);
    crate::world::until("the heartbeat is heard", || silent_ms().is_some()).await;
    for _ in 0..50 {
        let before = silent_ms().expect("it was heard");
        tokio::time::sleep(Duration::from_millis(70)).await;
        let grown = silent_ms().expect("it was heard") - before;
        assert!((68..=72).contains(&grown), "{grown} ms more after 70");
    }
}
