//! Checks of [`Audit`](crate::Audit).

use meridian_geo_protocol::audit::{AskHeads, HeadAt};
use meridian_model::{Head, Leaf, LogId, Offset, OffsetRange};

use super::Writer;
use super::ingesting::{Foreign, OriginsSubject};
use crate::{Audit, OriginRefusal, OriginsError, Scrubbed};

/// Runs every audit check and returns the number of checks.
///
/// # Panics
/// If the contract is violated.
pub async fn audits(subject: &OriginsSubject<'_>, audit: &dyn Audit) -> usize {
    heads_cover_every_boundary(subject, audit).await;
    heads_follow_the_requested_step(subject, audit).await;
    scrub_matches_stored_heads(subject, audit).await;
    unknown_log_has_no_heads(subject, audit).await;
    4
}

async fn heads(
    subject: &OriginsSubject<'_>,
    audit: &dyn Audit,
    log: LogId,
    (from, step, count): (Offset, u64, usize),
) -> Vec<HeadAt> {
    let heads = audit.heads(subject.log.group, log, AskHeads { from, step, count }).await.expect("answers");
    assert!(heads.heads.is_sorted_by(|one, next| one.offset < next.offset), "no place twice");
    heads.heads
}

/// GEO-1, LOG-4.
async fn heads_cover_every_boundary(subject: &OriginsSubject<'_>, audit: &dyn Audit) {
    let (own, base) = (subject.log.bounds().log, subject.log.bounds().end);
    let before = heads(subject, audit, own, (base, 1, 1)).await;
    Writer::new(&subject.log, "heads").store(0, 2).await;
    let foreign = Foreign::of(subject, "heads", 3);
    subject.open(&foreign, 1).await;
    subject.take(&foreign, 0..4, 1).await;
    let mut expected = before;
    assert_eq!(expected.first().map(|at| at.offset), Some(base), "the end is a place");
    for stored in subject.log.batches_from(base, usize::MAX).await {
        let head = expected.last().map_or(Head::initial(own), |last| last.head);
        let head = head.after(stored.base, &Leaf::of(&stored.bytes));
        expected.push(HeadAt { offset: stored.base.plus(u64::from(stored.count)), head });
    }
    assert_eq!(heads(subject, audit, own, (base, 1, 100)).await, expected, "of the own log");
    let start = HeadAt { offset: Offset(0), head: Head::initial(foreign.log) };
    let places = foreign.items().iter().map(|item| HeadAt { offset: item.range().to, head: item.after() });
    let expected: Vec<HeadAt> = std::iter::once(start).chain(places).collect();
    assert_eq!(
        heads(subject, audit, foreign.log, (Offset(0), 1, 100)).await,
        expected,
        "of another region's"
    );
}

async fn heads_follow_the_requested_step(subject: &OriginsSubject<'_>, audit: &dyn Audit) {
    // Batch and skip boundaries: 0, 2, 5, 7, 9, 11.
    let foreign = Foreign::of(subject, "steps", 4);
    subject.open(&foreign, 1).await;
    subject.take(&foreign, 0..5, 1).await;
    let told = async |from, step, count| {
        let heads = heads(subject, audit, foreign.log, (Offset(from), step, count)).await;
        heads.iter().map(|at| at.offset.0).collect::<Vec<_>>()
    };
    assert_eq!(told(0, 4, 100).await, [0, 5, 9], "at or behind 0, 4, 8");
    assert_eq!(told(1, 1, 3).await, [2, 5]);
    assert_eq!(told(3, 1_000_000, 2).await, [5]);
    assert_eq!(told(11, 1, 9).await, [11]);
    assert_eq!((told(12, 1, 9).await, told(0, 1, 0).await), (vec![], vec![]));
}

/// LOG-3.
async fn scrub_matches_stored_heads(subject: &OriginsSubject<'_>, audit: &dyn Audit) {
    let foreign = Foreign::of(subject, "scrub", 3);
    subject.open(&foreign, 1).await;
    let base = subject.log.bounds().end;
    subject.take(&foreign, 0..4, 1).await;
    let scrub = async |log, from, to, bytes| {
        let range = OffsetRange::new(from, to);
        audit.scrub(subject.log.group, log, range, bytes).await.expect("reads")
    };
    let (own, end) = (subject.log.bounds().log, subject.log.bounds().end);
    let bytes =
        subject.log.batches_from(base, usize::MAX).await.iter().map(|batch| batch.bytes.len() as u64).sum();
    let expected = Scrubbed { to: end, batches: 3, bytes, unverifiable: 0, damage: None };
    assert_eq!(scrub(own, base, end, usize::MAX).await, expected);
    let whole = scrub(foreign.log, Offset(0), Offset(9), usize::MAX).await;
    assert_eq!(whole, Scrubbed { to: Offset(9), unverifiable: 3, ..expected });
    let (mut at, mut batches) = (Offset(1), 0);
    while at < Offset(9) {
        let part = scrub(foreign.log, at, Offset(9), 1).await;
        assert!(part.to > at && part.batches <= 1 && part.damage.is_none(), "{part:?}");
        (at, batches) = (part.to, batches + part.batches);
    }
    assert_eq!(batches, 3, "from the batch on that holds the offset");
}

async fn unknown_log_has_no_heads(subject: &OriginsSubject<'_>, audit: &dyn Audit) {
    let ask = AskHeads { from: Offset(0), step: 1, count: 1 };
    let foreign = Foreign::new(subject, "no heads");
    let unknown = audit.heads(subject.log.group, foreign.log, ask).await;
    assert_eq!(unknown, Err(OriginsError::Refused(OriginRefusal::Unknown)));
    let range = OffsetRange::new(Offset(0), Offset(1));
    let unknown = audit.scrub(subject.log.group, foreign.log, range, 1).await;
    assert_eq!(unknown, Err(OriginsError::Refused(OriginRefusal::Unknown)));
    let absent = audit.heads(subject.log.absent, foreign.log, ask).await;
    assert!(matches!(absent, Err(OriginsError::Unavailable(_))), "{absent:?}");
}
