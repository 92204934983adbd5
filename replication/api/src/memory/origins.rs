//! [`Origins`] over logs in memory.

mod audit;

use std::collections::BTreeMap;

use async_trait::async_trait;
use futures::future::{FutureExt, ready};
use meridian_geo_protocol::coverage::Decision;
use meridian_geo_protocol::frame::Shipped;
use meridian_geo_protocol::shipper::{Piece, Reading};
use meridian_geo_protocol::{Coverage, FrameError, Item, Refused, RouteEpoch, Skip, SkipReason, Verified};
use meridian_model::{Batch, GroupId, Head, Leaf, LogId, Offset, OffsetRange, Region, Stamp, limits};

use super::MemoryLog;
use super::partition::Partition;
use crate::{
    AppendError, IngestTicket, Ingested, Origin, OriginRefusal, OriginRoute, Origins, OriginsError,
    ReadOrigin,
};

/// A partition's geo-replication state.
#[derive(Default)]
pub(super) struct Regions {
    /// `None` if the partition's region is not set.
    coverage: Option<Coverage>,
    /// The region sets recorded with newly published batches.
    replicated: Option<Stamp>,
    /// Every retained batch of the partition's log.
    own: Vec<OwnBatch>,
    /// The chain's head at the start and at the end.
    heads: Option<(Head, Head)>,
    /// The retained parts of origin logs.
    kept: BTreeMap<LogId, RetainedLog>,
}

/// A batch in the log.
struct OwnBatch {
    base: Offset,
    after: Head,
    /// The batch as it is replicated. `None` if it came from another region.
    shipped: Option<Shipped>,
    count: u64,
}

/// The retained items of an origin log, each with the end of the local log when it was stored.
struct RetainedLog {
    start: Offset,
    start_head: Head,
    unverified: bool,
    items: Vec<(Offset, Item)>,
}

impl Regions {
    /// A batch was stored, published here unless it is `foreign`.
    pub(super) fn stored(
        &mut self,
        log: LogId,
        base: Offset,
        at: meridian_model::UnixMs,
        batch: &Batch,
        foreign: bool,
    ) {
        let (start, head) = self.heads.unwrap_or((Head::initial(log), Head::initial(log)));
        let after = head.after(base, &Leaf::of(batch.bytes()));
        self.heads = Some((start, after));
        let here = self.coverage.as_ref().map(Coverage::here);
        let unstamped = || Stamp { regions: meridian_model::RegionSet::only(here), ..Stamp::default() };
        let stamp = self.replicated.clone().unwrap_or_else(unstamped).narrowed(&batch.header().regions);
        let shipped = Shipped { base, appended_at: at, stamp, batch: batch.clone(), after };
        let count = u64::from(batch.header().count);
        self.own.push(OwnBatch { base, after, shipped: Some(shipped).filter(|_| !foreign), count });
    }

    /// Moves the log's start to `to`.
    pub(super) fn trimmed(&mut self, to: Offset) {
        while let Some(first) = self.own.first().filter(|own| own.base < to) {
            if let Some((start, _)) = &mut self.heads {
                *start = first.after;
            }
            self.own.remove(0);
        }
        for kept in self.kept.values_mut() {
            while let Some((_, item)) = kept.items.first().filter(|(end, _)| *end <= to) {
                (kept.start, kept.start_head) = (item.range().to, item.after());
                kept.unverified |= matches!(item, Item::Skip(Skip { verified: false, .. }));
                kept.items.remove(0);
            }
        }
    }

    fn coverage(&mut self) -> Result<&mut Coverage, OriginRefusal> {
        self.coverage.as_mut().ok_or(OriginRefusal::NoRegion)
    }

    fn origin(&self, log: LogId) -> Result<Origin, OriginRefusal> {
        let row = self.coverage.as_ref().and_then(|coverage| coverage.row(log));
        let coverage = row.cloned().ok_or(OriginRefusal::Unknown)?;
        Ok(Origin { log, coverage, start: self.kept.get(&log).map_or(Offset(0), |kept| kept.start) })
    }

    /// The head of the partition's own log at an offset, if it is known.
    fn own_head(&self, log: LogId, start: Offset, at: Offset) -> Option<Head> {
        match at {
            Offset(0) => Some(Head::initial(log)),
            _ if at == start => self.heads.map(|(start, _)| start),
            _ => self.own.iter().find(|own| own.base.plus(own.count) == at).map(|own| own.after),
        }
    }
}

impl Partition {
    fn open(&mut self, opening: OriginRoute) -> Result<Origin, OriginRefusal> {
        let own = self.bounds().log;
        let OriginRoute { log, origin, upstream, epoch } = opening;
        let coverage = self.regions.coverage()?;
        if log == own || origin == *coverage.here() {
            return Err(OriginRefusal::Own);
        }
        coverage.open(log, origin, upstream, epoch)?;
        let start_head = Head::initial(log);
        let empty = RetainedLog { start: Offset(0), start_head, unverified: false, items: Vec::new() };
        self.regions.kept.entry(log).or_insert(empty);
        self.regions.origin(log)
    }

    fn ingest(&mut self, upstream: &Region, frame: &Verified) -> Result<Ingested, OriginRefusal> {
        if let Err(FrameError::Chain { at }) = frame.check_heads() {
            return Err(OriginRefusal::Chain { at });
        }
        let coverage = self.regions.coverage.as_mut().ok_or(Refused::ForeignOrigin)?;
        coverage.admit(upstream, frame.frame(), limits::GEO_FRAME_BYTES_MAX)?;
        let (watermark, head, known) = match coverage.apply(upstream, frame) {
            Decision::Accept(accepted) => (accepted.watermark, accepted.head, false),
            Decision::Ignore { watermark, head } => (watermark, head, true),
            Decision::Refuse(why) => return Err(why.into()),
        };
        for item in frame.frame().items().iter().filter(|_| !known) {
            if let Item::Batch(shipped) = item {
                self.store(shipped.batch.clone(), true);
            }
            let end = self.bounds().end;
            if let Some(kept) = self.regions.kept.get_mut(&frame.frame().log()) {
                kept.items.push((end, item.clone()));
            }
        }
        Ok(Ingested { watermark, head, known })
    }

    fn read_own(&self, read: ReadOrigin) -> Result<Reading, OriginsError> {
        let bounds = self.bounds();
        let ReadOrigin { session, from, bytes, expired_before } = read;
        if from > bounds.end {
            return Err(OriginsError::BeyondEnd { offset: from, end: bounds.end });
        }
        let before = self.regions.own_head(bounds.log, bounds.start, from);
        let start_head = self.regions.own_head(bounds.log, bounds.start, bounds.start);
        let mut pieces = Vec::new();
        if let Some(after) = start_head.filter(|_| from < bounds.start) {
            pieces.push(hole(OffsetRange::new(from, bounds.start), SkipReason::Trimmed, after, true));
        }
        let mut taken = 0;
        for own in self.regions.own.iter().filter(|own| own.base.plus(own.count) > from) {
            if taken >= bytes && !pieces.is_empty() {
                break;
            }
            let range = OffsetRange::new(own.base, own.base.plus(own.count));
            pieces.push(match &own.shipped {
                None => hole(range, SkipReason::Elsewhere, own.after, true),
                Some(shipped) => {
                    taken += shipped.batch.bytes().len();
                    piece(shipped.clone())
                }
            });
        }
        Ok(Reading { session, from, before, pieces, expired_before })
    }

    fn read_relayed(&self, log: LogId, read: ReadOrigin) -> Result<Reading, OriginsError> {
        let ReadOrigin { session, from, bytes, expired_before } = read;
        let origin = self.regions.origin(log)?;
        let kept = self.regions.kept.get(&log).ok_or(OriginRefusal::Unknown)?;
        let end = origin.coverage.watermark;
        if from > end {
            return Err(OriginsError::BeyondEnd { offset: from, end });
        }
        let ends_here = |(_, item): &&(Offset, Item)| item.range().to == from;
        let before = match from {
            Offset(0) => Some(Head::initial(log)),
            _ if from == kept.start => Some(kept.start_head),
            _ => kept.items.iter().find(ends_here).map(|(_, item)| item.after()),
        };
        let mut pieces = Vec::new();
        if from < kept.start {
            let range = OffsetRange::new(from, kept.start);
            pieces.push(hole(range, SkipReason::Trimmed, kept.start_head, !kept.unverified));
        }
        let mut taken = 0;
        for (_, item) in kept.items.iter().filter(|(_, item)| item.range().to > from) {
            if taken >= bytes && !pieces.is_empty() {
                break;
            }
            taken += item.bytes();
            pieces.push(match item {
                Item::Batch(shipped) => piece(shipped.clone()),
                Item::Skip(skip) => {
                    let range = OffsetRange::new(skip.range.from.max(from), skip.range.to);
                    Piece::Hole(Skip { range, ..*skip })
                }
            });
        }
        Ok(Reading { session, from, before, pieces, expired_before })
    }
}

fn hole(range: OffsetRange, reason: SkipReason, after: Head, verified: bool) -> Piece {
    Piece::Hole(Skip { range, reason, after, verified })
}

fn piece(shipped: Shipped) -> Piece {
    let Shipped { base, appended_at, stamp, batch, after } = shipped;
    Piece::Batch { base, appended_at, stamp, batch, after }
}

impl MemoryLog {
    /// Sets a partition's region, and the region sets of batches published from now on.
    pub fn replicate(&self, group: GroupId, here: Region, replicated: Option<Stamp>) {
        if let Some(partition) = self.state().partitions.get_mut(&group) {
            partition.regions.coverage.get_or_insert_with(|| Coverage::new(here));
            partition.regions.replicated = replicated;
        }
    }

    fn origins_of<R>(
        &self,
        group: GroupId,
        led: bool,
        look: impl FnOnce(&mut Partition) -> Result<R, OriginsError>,
    ) -> Result<R, OriginsError> {
        let mut state = self.state();
        let now = state.now;
        match state.failures.get(&group).filter(|_| led) {
            Some(AppendError::NotLeader { leader }) => {
                return Err(OriginsError::NotLeader { leader: *leader });
            }
            Some(error) => return Err(OriginsError::Unavailable(error.to_string())),
            None => {}
        }
        let absent = match led {
            true => OriginsError::NotLeader { leader: None },
            false => OriginsError::Unavailable("the partition has no replica on this node".into()),
        };
        let partition = state.partitions.get_mut(&group).ok_or(absent)?;
        if led {
            partition.stamped(now);
        }
        look(partition)
    }
}

#[async_trait]
impl Origins for MemoryLog {
    fn origin(&self, group: GroupId, log: LogId) -> Result<Origin, OriginsError> {
        self.origins_of(group, false, |partition| Ok(partition.regions.origin(log)?))
    }

    fn origins(&self, group: GroupId) -> Result<Vec<Origin>, OriginsError> {
        self.origins_of(group, false, |partition| {
            let regions = &partition.regions;
            Ok(regions.kept.keys().flat_map(|log| regions.origin(*log)).collect())
        })
    }

    async fn watermark(&self, group: GroupId, log: LogId) -> Result<Origin, OriginsError> {
        self.origins_of(group, true, |partition| {
            let open = partition.regions.origin(log).ok().filter(|origin| !origin.coverage.closed);
            Ok(open.ok_or(OriginRefusal::Unknown)?)
        })
    }

    async fn open(&self, group: GroupId, opening: OriginRoute) -> Result<Origin, OriginsError> {
        self.origins_of(group, true, |partition| Ok(partition.open(opening)?))
    }

    async fn reroute(
        &self,
        group: GroupId,
        log: LogId,
        upstream: Region,
        epoch: RouteEpoch,
    ) -> Result<Origin, OriginsError> {
        self.origins_of(group, true, |partition| {
            let coverage = partition.regions.coverage()?;
            coverage.reroute(log, upstream, epoch).map_err(OriginRefusal::from)?;
            Ok(partition.regions.origin(log)?)
        })
    }

    async fn close(&self, group: GroupId, log: LogId, epoch: RouteEpoch) -> Result<(), OriginsError> {
        self.origins_of(group, true, |partition| {
            let closed = partition.regions.coverage()?.close(log, epoch);
            Ok(closed.map_err(OriginRefusal::from)?)
        })
    }

    async fn ingest(
        &self,
        group: GroupId,
        upstream: Region,
        frame: Verified,
    ) -> Result<IngestTicket, OriginsError> {
        let done = self.origins_of(group, true, |partition| Ok(partition.ingest(&upstream, &frame)?))?;
        Ok(ready(Ok(done)).boxed())
    }

    async fn read_origin(
        &self,
        group: GroupId,
        log: LogId,
        read: ReadOrigin,
    ) -> Result<Reading, OriginsError> {
        self.origins_of(group, false, |partition| match partition.bounds().log == log {
            true => partition.read_own(read),
            false => partition.read_relayed(log, read),
        })
    }
}
