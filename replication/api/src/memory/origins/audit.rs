//! [`Audit`] over logs in memory.

use async_trait::async_trait;
use meridian_geo_protocol::Item;
use meridian_geo_protocol::audit::{AskHeads, ChainVerifier, Damage, HeadAt, Heads};
use meridian_model::{GroupId, Head, Leaf, LogId, Offset, OffsetRange};

use super::super::MemoryLog;
use super::super::partition::Partition;
use crate::{Audit, OriginRefusal, OriginsError, Scrubbed};

/// The retained part of a log.
struct RetainedLog {
    start: HeadAt,
    items: Vec<(Offset, Stored)>,
    unverified: u64,
}

/// A batch or a skip.
enum Stored {
    Batch { count: u32, bytes: bytes::Bytes, after: Head },
    Skip(meridian_geo_protocol::Skip),
}

impl Stored {
    fn place(&self, base: Offset) -> HeadAt {
        match self {
            Stored::Batch { count, after, .. } => {
                HeadAt { offset: base.plus(u64::from(*count)), head: *after }
            }
            Stored::Skip(skip) => HeadAt { offset: skip.range.to, head: skip.after },
        }
    }
}

impl Partition {
    fn kept_of(&self, log: LogId) -> Result<RetainedLog, OriginsError> {
        let bounds = self.bounds();
        if log == bounds.log {
            let start = self.regions.own_head(log, bounds.start, bounds.start);
            let start = HeadAt { offset: bounds.start, head: start.unwrap_or(Head::initial(log)) };
            let batches = self.read(bounds.start, usize::MAX).unwrap_or_default();
            let items = batches.into_iter().zip(&self.regions.own).map(|(batch, own)| {
                (batch.base, Stored::Batch { count: batch.count, bytes: batch.bytes, after: own.after })
            });
            return Ok(RetainedLog { start, items: items.collect(), unverified: 0 });
        }
        let unverified = self.regions.origin(log)?.coverage.unverified;
        let kept = self.regions.kept.get(&log).ok_or(OriginRefusal::Unknown)?;
        let items = kept.items.iter().map(|(_, item)| match item {
            Item::Skip(skip) => (skip.range.from, Stored::Skip(*skip)),
            Item::Batch(shipped) => {
                let (count, bytes) = (shipped.batch.header().count, shipped.batch.bytes().clone());
                (shipped.base, Stored::Batch { count, bytes, after: shipped.after })
            }
        });
        let start = HeadAt { offset: kept.start, head: kept.start_head };
        Ok(RetainedLog { start, items: items.collect(), unverified })
    }

    fn heads(&self, log: LogId, ask: AskHeads) -> Result<Heads, OriginsError> {
        let RetainedLog { start, items, unverified } = self.kept_of(log)?;
        let places: Vec<HeadAt> =
            std::iter::once(start).chain(items.iter().map(|(base, stored)| stored.place(*base))).collect();
        let mut heads: Vec<HeadAt> = Vec::new();
        for step in ask.steps() {
            let found = places.iter().find(|at| at.offset >= step);
            heads.extend(found.filter(|at| heads.last().is_none_or(|last| last.offset < at.offset)));
        }
        let end = places.last().map_or(start.offset, |at| at.offset);
        Ok(Heads { start: start.offset, end, unverified, heads })
    }

    fn scrub(&self, log: LogId, range: OffsetRange, bytes: usize) -> Result<Scrubbed, OriginsError> {
        let RetainedLog { start, items, .. } = self.kept_of(log)?;
        let (mut recount, mut damage) = (ChainVerifier::new(start.offset, start.head), None);
        for (base, stored) in items {
            let place = stored.place(base);
            if place.offset <= range.from {
                recount = ChainVerifier::new(place.offset, place.head);
                continue;
            }
            if base >= range.to || damage.is_some() || recount.bytes() as usize >= bytes {
                break;
            }
            damage = recounted(&mut recount, base, &stored).err();
        }
        Ok(Scrubbed {
            to: recount.at(),
            batches: recount.batches(),
            bytes: recount.bytes(),
            unverifiable: recount.unverifiable(),
            damage,
        })
    }
}

fn recounted(recount: &mut ChainVerifier, base: Offset, stored: &Stored) -> Result<(), Damage> {
    match stored {
        Stored::Batch { count, bytes, after } => {
            recount.batch((base, *count), (&Leaf::of(bytes), bytes.len()), *after)
        }
        Stored::Skip(skip) => {
            recount.skip(skip);
            Ok(())
        }
    }
}

#[async_trait]
impl Audit for MemoryLog {
    async fn heads(&self, group: GroupId, log: LogId, ask: AskHeads) -> Result<Heads, OriginsError> {
        self.origins_of(group, false, |partition| partition.heads(log, ask))
    }

    async fn scrub(
        &self,
        group: GroupId,
        log: LogId,
        range: OffsetRange,
        bytes: usize,
    ) -> Result<Scrubbed, OriginsError> {
        self.origins_of(group, false, |partition| partition.scrub(log, range, bytes))
    }
}
