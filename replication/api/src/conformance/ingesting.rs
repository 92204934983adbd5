//! Checks of [`Origins`](crate::Origins).

use meridian_geo_protocol::frame::Shipped;
use meridian_geo_protocol::shipper::{Piece, Reading};
use meridian_geo_protocol::{Frame, Item, Refused, RouteEpoch, Skip, SkipReason, Verified};
use meridian_model::{
    Batch, BatchBuilder, Codec, Head, Leaf, LogId, Message, Offset, OffsetRange, Region, RegionSet, Stamp,
    UnixMs,
};

use super::{Subject, Writer};
use crate::{Ingested, OriginRefusal, OriginRoute, Origins, OriginsError, ReadOrigin};

/// The partition under test, whose region is set.
pub struct OriginsSubject<'a> {
    /// The partition. Its messages are replicated to every region.
    pub log: Subject<'a>,
    /// The implementation of geo-replication.
    pub origins: &'a dyn Origins,
    /// The partition's region.
    pub here: Region,
}

/// Runs every geo-replication check and returns the number of checks.
///
/// # Panics
/// If the contract is violated.
pub async fn origins(subject: &OriginsSubject<'_>) -> usize {
    frames_are_stored_once_and_in_order(subject).await;
    a_frame_that_does_not_continue_is_refused_and_changes_nothing(subject).await;
    frames_are_accepted_only_from_the_upstream(subject).await;
    residency_violation_is_refused(subject).await;
    divergent_history_halts_a_log(subject).await;
    reopened_log_resumes_at_its_watermark(subject).await;
    own_log_skips_replicated_messages(subject).await;
    relayed_log_is_unchanged(subject).await;
    replicated_messages_do_not_affect_producers(subject).await;
    unknown_log_or_group_is_refused(subject).await;
    10
}

/// The reference contents of another region's log.
pub(super) struct Foreign {
    pub(super) log: LogId,
    end: Offset,
    head: Head,
    items: Vec<Item>,
}

fn region(name: &str) -> Region {
    Region::parse(name).expect("a name")
}

fn batch(seed: u64, count: u64) -> Batch {
    let mut builder = BatchBuilder::new(Codec::None);
    (0..count).for_each(|number| builder.push(&Message::new(format!("{seed} {number} from elsewhere"))));
    builder.build().expect("a batch")
}

impl Foreign {
    /// A log with an id that no earlier run has used, derived from `name` and the end of the local log.
    pub(super) fn new(subject: &OriginsSubject<'_>, name: &str) -> Self {
        let end = u128::from(subject.log.bounds().end.0) + 1;
        let number = u128::from(meridian_model::hash::key_hash(name.as_bytes())) << 64 | end;
        let log = LogId::from_u128(number);
        Self { log, end: Offset(0), head: Head::initial(log), items: Vec::new() }
    }

    fn publish(&mut self, count: u64, stamp: Stamp) {
        let (base, batch) = (self.end, batch(self.end.0, count));
        let after = self.head.after(base, &Leaf::of(batch.bytes()));
        self.push(Item::Batch(Shipped { base, appended_at: UnixMs(7), stamp, batch, after }));
    }

    fn skip(&mut self, count: u64) {
        let range = OffsetRange::new(self.end, self.end.plus(count));
        let after = Head([9; 32]);
        self.push(Item::Skip(Skip { range, reason: SkipReason::Narrowed, after, verified: true }));
    }

    fn push(&mut self, item: Item) {
        (self.end, self.head) = (item.range().to, item.after());
        self.items.push(item);
    }

    /// Adds batches of two messages each, with a skip after the first.
    pub(super) fn of(subject: &OriginsSubject<'_>, name: &str, batches: u64) -> Self {
        let mut foreign = Self::new(subject, name);
        for nth in 0..batches {
            foreign.publish(2, Stamp::default());
            if nth == 0 {
                foreign.skip(3);
            }
        }
        foreign
    }

    pub(super) fn items(&self) -> &[Item] {
        &self.items
    }

    fn frame(&self, items: std::ops::Range<usize>, epoch: u64) -> Verified {
        let before = match items.start {
            0 => Head::initial(self.log),
            first => self.items[first - 1].after(),
        };
        let from = self.items[items.start].range().from;
        let items = self.items[items].to_vec();
        let frame = Frame::new(self.log, RouteEpoch(epoch), from, Some(before), items);
        frame.expect("a frame").verify().expect("it hashes to its heads")
    }

    fn opening(&self, epoch: u64) -> OriginRoute {
        let (origin, upstream) = (region("origin"), region("upstream"));
        OriginRoute { log: self.log, origin, upstream, epoch: RouteEpoch(epoch) }
    }
}

impl OriginsSubject<'_> {
    pub(super) async fn open(&self, foreign: &Foreign, epoch: u64) -> Offset {
        let opened = self.origins.open(self.log.group, foreign.opening(epoch)).await;
        opened.expect("let in").coverage.watermark
    }

    async fn ingest(&self, upstream: &str, frame: Verified) -> Result<Ingested, OriginsError> {
        self.origins.ingest(self.log.group, region(upstream), frame).await?.await
    }

    pub(super) async fn take(
        &self,
        foreign: &Foreign,
        items: std::ops::Range<usize>,
        epoch: u64,
    ) -> Ingested {
        let taken = self.ingest("upstream", foreign.frame(items, epoch)).await;
        taken.expect("it continues")
    }

    /// Returns the refusal, after checking that nothing changed.
    async fn refused(&self, upstream: &str, frame: Verified) -> OriginRefusal {
        let end = self.log.bounds().end;
        let log = frame.frame().log();
        let before = self.origins.origin(self.log.group, log).ok().map(|origin| origin.coverage.watermark);
        let refused = match self.ingest(upstream, frame).await {
            Err(OriginsError::Refused(refusal)) => refusal,
            other => panic!("must be refused: {other:?}"),
        };
        assert_eq!(self.log.bounds().end, end, "a refused frame takes no offsets");
        let after = self.origins.origin(self.log.group, log).ok().map(|origin| origin.coverage.watermark);
        assert_eq!(after, before, "a refused frame covers nothing");
        refused
    }

    async fn read(&self, log: LogId, from: Offset, bytes: usize) -> Reading {
        let read = ReadOrigin { session: 4, from, bytes, expired_before: None };
        let reading = self.origins.read_origin(self.log.group, log, read).await.expect("reads");
        assert_eq!((reading.session, reading.from), (4, from));
        reading
    }

    /// Everything from an offset on, in small pages that continue each other.
    async fn pages(&self, log: LogId, from: Offset, end: Offset) -> Vec<Piece> {
        let (mut at, mut pieces, mut head) = (from, Vec::new(), None);
        while at < end {
            let page = self.read(log, at, 1).await;
            assert!(!page.pieces.is_empty(), "at least one piece below the end");
            assert!(head.is_none() || page.before == head, "the head is that of the page before");
            for piece in page.pieces {
                let (range, after) = account(&piece);
                assert_eq!(range.from, at, "without gaps");
                (at, head) = (range.to, Some(after));
                pieces.push(piece);
            }
        }
        pieces
    }
}

fn account(piece: &Piece) -> (OffsetRange, Head) {
    match piece {
        Piece::Batch { base, batch, after, .. } => {
            (OffsetRange::new(*base, base.plus(u64::from(batch.header().count))), *after)
        }
        Piece::Hole(skip) => (skip.range, skip.after),
    }
}

/// GEO-1, GEO-3.
async fn frames_are_stored_once_and_in_order(subject: &OriginsSubject<'_>) {
    let foreign = Foreign::of(subject, "once", 3);
    assert_eq!(subject.open(&foreign, 1).await, Offset(0));
    let base = subject.log.bounds().end;
    // Pipelined: the frames of one log keep their order.
    let mut tickets = Vec::new();
    for nth in 0..foreign.items.len() {
        let frame = foreign.frame(nth..nth + 1, 1);
        let queued = subject.origins.ingest(subject.log.group, region("upstream"), frame).await;
        tickets.push(queued.expect("queued"));
    }
    for (ticket, item) in tickets.into_iter().zip(&foreign.items) {
        let taken = ticket.await.expect("stored");
        let expected = Ingested { watermark: item.range().to, head: item.after(), known: false };
        assert_eq!(taken, expected);
    }
    let again = subject.take(&foreign, 1..4, 1).await;
    assert_eq!(again, Ingested { watermark: foreign.end, head: foreign.head, known: true });
    let stored = subject.log.batches_from(base, usize::MAX).await;
    let bytes: Vec<_> = foreign
        .items
        .iter()
        .filter_map(|item| match item {
            Item::Batch(shipped) => Some(shipped.batch.bytes().clone()),
            Item::Skip(_) => None,
        })
        .collect();
    assert_eq!(stored.into_iter().map(|batch| batch.bytes).collect::<Vec<_>>(), bytes, "each once, verbatim");
}

/// GEO-1: Apache Pulsar #26113.
async fn a_frame_that_does_not_continue_is_refused_and_changes_nothing(subject: &OriginsSubject<'_>) {
    let foreign = Foreign::of(subject, "gap", 4);
    subject.open(&foreign, 1).await;
    let taken = subject.take(&foreign, 0..2, 1).await;
    let gap = OriginRefusal::Frame(Refused::Gap { watermark: taken.watermark, head: taken.head });
    assert_eq!(subject.refused("upstream", foreign.frame(3..4, 1)).await, gap, "something is missing");
    assert_eq!(subject.refused("upstream", foreign.frame(1..3, 1)).await, gap, "some of it is here");
    assert!(!subject.take(&foreign, 2..5, 1).await.known);
}

async fn frames_are_accepted_only_from_the_upstream(subject: &OriginsSubject<'_>) {
    let foreign = Foreign::of(subject, "route", 3);
    subject.open(&foreign, 1).await;
    let wrong = |upstream, epoch| {
        OriginRefusal::Frame(Refused::WrongRoute { upstream: region(upstream), epoch: RouteEpoch(epoch) })
    };
    assert_eq!(subject.refused("origin", foreign.frame(0..1, 1)).await, wrong("upstream", 1));
    assert_eq!(subject.refused("upstream", foreign.frame(0..1, 2)).await, wrong("upstream", 1));
    let (group, log) = (subject.log.group, foreign.log);
    let rerouted = subject.origins.reroute(group, log, region("hop"), RouteEpoch(2)).await;
    assert_eq!(rerouted.expect("rerouted").coverage.upstream, region("hop"));
    assert_eq!(subject.refused("upstream", foreign.frame(0..1, 1)).await, wrong("hop", 2));
    let stale = subject.origins.reroute(group, log, region("upstream"), RouteEpoch(1)).await;
    let current = RouteEpoch(2);
    assert_eq!(stale, Err(OriginsError::Refused(OriginRefusal::StaleEpoch { current })));
    assert!(subject.ingest("hop", foreign.frame(0..1, 2)).await.is_ok());
}

/// GEO-5.
async fn residency_violation_is_refused(subject: &OriginsSubject<'_>) {
    let mut foreign = Foreign::new(subject, "residency");
    foreign.publish(1, Stamp { allowed: RegionSet::only([&region("origin")]), ..Stamp::default() });
    subject.open(&foreign, 1).await;
    let residency = OriginRefusal::Frame(Refused::Residency { at: Offset(0) });
    assert_eq!(subject.refused("upstream", foreign.frame(0..1, 1)).await, residency);
    let mut foreign = Foreign::new(subject, "narrowed");
    foreign.publish(1, Stamp { regions: RegionSet::only([&subject.here]), ..Stamp::default() });
    subject.open(&foreign, 1).await;
    subject.take(&foreign, 0..1, 1).await;
}

async fn divergent_history_halts_a_log(subject: &OriginsSubject<'_>) {
    let (foreign, mut other) = (Foreign::of(subject, "history", 3), Foreign::new(subject, "history"));
    subject.open(&foreign, 1).await;
    subject.take(&foreign, 0..1, 1).await;
    // The same offsets, with other messages in front.
    other.publish(1, Stamp::default());
    other.publish(1, Stamp::default());
    other.publish(1, Stamp::default());
    let diverged = |refusal: &OriginRefusal| matches!(refusal, OriginRefusal::Frame(Refused::Diverged(_)));
    assert!(diverged(&subject.refused("upstream", other.frame(2..3, 1)).await));
    assert!(diverged(&subject.refused("upstream", foreign.frame(1..2, 1)).await), "the true one comes late");
    let origin = subject.origins.origin(subject.log.group, foreign.log).expect("is here");
    assert_eq!(origin.coverage.halted.map(|halted| halted.at), Some(Offset(2)));
}

/// GEO-3.
async fn reopened_log_resumes_at_its_watermark(subject: &OriginsSubject<'_>) {
    let foreign = Foreign::of(subject, "closed", 3);
    let (group, log) = (subject.log.group, foreign.log);
    subject.open(&foreign, 1).await;
    let taken = subject.take(&foreign, 0..2, 1).await;
    subject.origins.close(group, log, RouteEpoch(1)).await.expect("closed");
    let foreign_origin = OriginRefusal::Frame(Refused::ForeignOrigin);
    assert_eq!(subject.refused("upstream", foreign.frame(2..3, 1)).await, foreign_origin);
    let unknown = Err(OriginsError::Refused(OriginRefusal::Unknown));
    assert_eq!(subject.origins.watermark(group, log).await, unknown);
    let late = subject.origins.open(group, foreign.opening(1)).await;
    let current = RouteEpoch(1);
    assert_eq!(late, Err(OriginsError::Refused(OriginRefusal::StaleEpoch { current })), "it opens nothing");
    assert_eq!(subject.open(&foreign, 2).await, taken.watermark);
    assert!(subject.take(&foreign, 0..2, 2).await.known);
    assert!(!subject.take(&foreign, 2..4, 2).await.known);
}

/// GEO-3: no message is sent over two routes.
async fn own_log_skips_replicated_messages(subject: &OriginsSubject<'_>) {
    let foreign = Foreign::of(subject, "elsewhere", 2);
    subject.open(&foreign, 1).await;
    let base = subject.log.bounds().end;
    Writer::new(&subject.log, "elsewhere, before").store(0, 2).await;
    subject.take(&foreign, 0..3, 1).await;
    Writer::new(&subject.log, "elsewhere, after").store(0, 1).await;
    let (own, end) = (subject.log.bounds().log, subject.log.bounds().end);
    let pieces = subject.pages(own, base, end).await;
    let told: Vec<(u64, Option<SkipReason>)> = pieces
        .iter()
        .map(|piece| match piece {
            Piece::Batch { base: at, .. } => (at.0 - base.0, None),
            Piece::Hole(skip) => (skip.range.from.0 - base.0, Some(skip.reason)),
        })
        .collect();
    let elsewhere = Some(SkipReason::Elsewhere);
    assert_eq!(told, [(0, None), (2, elsewhere), (4, elsewhere), (6, None)]);
    let mut head = subject.read(own, base, 1).await.before.expect("known");
    let stored = subject.log.batches_from(base, usize::MAX).await;
    for (piece, stored) in pieces.iter().zip(&stored) {
        head = head.after(stored.base, &Leaf::of(&stored.bytes));
        assert_eq!(account(piece).1, head, "the chain covers what came from elsewhere too");
        if let Piece::Batch { stamp, batch, .. } = piece {
            assert_eq!((stamp, batch.bytes()), (&Stamp::default(), &stored.bytes));
        }
    }
    assert_eq!(subject.read(own, end, 1).await.pieces.len(), 0, "empty at the end");
}

/// GEO-1.
async fn relayed_log_is_unchanged(subject: &OriginsSubject<'_>) {
    let foreign = Foreign::of(subject, "relay", 3);
    subject.open(&foreign, 1).await;
    subject.take(&foreign, 0..2, 1).await;
    Writer::new(&subject.log, "relay").store(0, 1).await;
    subject.take(&foreign, 2..4, 1).await;
    let pieces = subject.pages(foreign.log, Offset(0), foreign.end).await;
    let expected = foreign.items.iter().map(|item| match item.clone() {
        Item::Skip(skip) => Piece::Hole(skip),
        Item::Batch(Shipped { base, appended_at, stamp, batch, after }) => {
            Piece::Batch { base, appended_at, stamp, batch, after }
        }
    });
    assert_eq!(pieces, expected.collect::<Vec<_>>());
    assert_eq!(subject.read(foreign.log, Offset(0), 1).await.before, Some(Head::initial(foreign.log)));
    assert_eq!(subject.read(foreign.log, foreign.end, 1).await.pieces, [], "empty at the end");
    let read = ReadOrigin { session: 0, from: foreign.end.plus(1), bytes: 1, expired_before: None };
    let beyond = subject.origins.read_origin(subject.log.group, foreign.log, read).await;
    assert_eq!(beyond, Err(OriginsError::BeyondEnd { offset: foreign.end.plus(1), end: foreign.end }));
}

/// LOG-5.
async fn replicated_messages_do_not_affect_producers(subject: &OriginsSubject<'_>) {
    let writer = Writer::new(&subject.log, "same producer");
    let base = writer.store(0, 2).await;
    let mut foreign = Foreign::new(subject, "same producer");
    subject.open(&foreign, 1).await;
    // The same producer, as if it had continued in another region.
    let shipped = writer.batch(2, 5);
    let after = foreign.head.after(Offset(0), &Leaf::of(shipped.bytes()));
    let stamp = Stamp::default();
    foreign.push(Item::Batch(Shipped {
        base: Offset(0),
        appended_at: UnixMs(7),
        stamp,
        batch: shipped,
        after,
    }));
    subject.take(&foreign, 0..1, 1).await;
    let again = writer.send(0, 2).await.expect("known");
    assert_eq!((again.base, again.duplicate), (base, true));
    writer.store(2, 1).await;
}

async fn unknown_log_or_group_is_refused(subject: &OriginsSubject<'_>) {
    let mut foreign = Foreign::new(subject, "unknown");
    foreign.publish(1, Stamp::default());
    let (group, absent) = (subject.log.group, subject.log.absent);
    let foreign_origin = OriginRefusal::Frame(Refused::ForeignOrigin);
    assert_eq!(subject.refused("upstream", foreign.frame(0..1, 1)).await, foreign_origin);
    let refused = |refusal| Err(OriginsError::Refused(refusal));
    assert_eq!(subject.origins.origin(group, foreign.log), refused(OriginRefusal::Unknown));
    let here = OriginRoute { origin: subject.here.clone(), ..foreign.opening(1) };
    assert_eq!(subject.origins.open(group, here).await, refused(OriginRefusal::Own));
    let own = OriginRoute { log: subject.log.bounds().log, ..foreign.opening(1) };
    assert_eq!(subject.origins.open(group, own).await, refused(OriginRefusal::Own));
    subject.open(&foreign, 1).await;
    let other = OriginRoute { origin: region("another"), ..foreign.opening(2) };
    assert_eq!(subject.origins.open(group, other).await, refused(OriginRefusal::OtherOrigin));
    let known = subject.origins.origins(group).expect("is here");
    assert!(
        known.iter().any(|origin| origin.log == foreign.log) && known.is_sorted_by_key(|origin| origin.log)
    );
    let elsewhere = subject.origins.open(absent, foreign.opening(1)).await;
    assert_eq!(elsewhere, Err(OriginsError::NotLeader { leader: None }));
    let elsewhere = subject.origins.ingest(absent, region("upstream"), foreign.frame(0..1, 1)).await.err();
    assert_eq!(elsewhere, Some(OriginsError::NotLeader { leader: None }));
}
