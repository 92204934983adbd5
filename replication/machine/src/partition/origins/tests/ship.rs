//! Replicates the logs that a run left, and checks what the receiver accepts (GEO-1, GEO-3, GEO-5).
//!
//! The partition's own log and each origin log go through the sender of `geo/protocol`.

use std::collections::VecDeque;

use meridian_geo_protocol::coverage::Decision;
use meridian_geo_protocol::frame::Shipped;
use meridian_geo_protocol::shipper::{Action, Event, Piece, Reading, ShipperConfig};
use meridian_geo_protocol::{Coverage as Covered, Item, RouteEpoch, Shipper, Skip, SkipReason};
use meridian_model::{Head, LogId, Offset, Region, Stamp};

use super::check::{Run, ensure};
use super::coverage::{Coverage, Met};
use super::model::{From, What};
use super::source::region;
use crate::IndexRow;
use crate::command::ingested;
use crate::partition::{OriginView, OwnLog};
use crate::shipping::{
    OriginRow, OwnBatch, ShipRequest, is_own, merge, origin_head, own_head, read_own, read_relayed,
};

const SESSION: u64 = 100;

/// Ships everything, from its begin and from where bytes are kept on.
pub(super) fn check(run: &Run, met: &mut Coverage) -> Result<(), String> {
    let (b, z) = (region("b"), region("z"));
    let logs: Vec<OwnLog> = run.machine.own_logs().collect();
    let known: Vec<_> = logs.iter().map(|own| (own.base.0, own.log)).collect();
    ensure(known == run.model.own, || format!("own logs {known:?}, the model says {:?}", run.model.own))?;
    for destination in [&b, &z] {
        for own in &logs {
            check_own(run, own, destination, met)
                .map_err(|why| format!("{own:?} to {destination}: {why}"))?;
        }
    }
    for view in run.machine.origins() {
        check_relayed(run, &view, &z, met).map_err(|why| format!("{} on to {z}: {why}", view.log))?;
    }
    Ok(())
}

/// What is taken for the stamp of a message from before there was one.
fn unstamped() -> Stamp {
    Stamp { regions: meridian_model::RegionSet::only([&region("h")]), ..Stamp::default() }
}

fn asked(from: Offset, session: u64) -> ShipRequest {
    ShipRequest { session, from, expired_before: None }
}

fn read_own_log(run: &Run, own: &OwnLog, from: Offset, session: u64) -> Result<Reading, String> {
    let machine = &run.machine;
    let begin = from.max(own.start);
    let held = run.disk.index.range(..=begin).next_back().map_or(begin, |(base, _)| *base);
    let rows: Vec<(Offset, IndexRow)> =
        run.disk.index.range(held..own.end.max(held)).map(|(at, row)| (*at, *row)).collect();
    let previous = run.disk.index.range(..begin).next_back().map(|(base, row)| (*base, row));
    let before = own_head(own, from, previous);
    let batches = rows.into_iter().map(|(base, row)| {
        let bytes = if is_own(row.provenance) { run.disk.bytes_of(&row).ok() } else { None };
        OwnBatch { base, row, bytes }
    });
    let batches = batches.filter(|batch| batch.base.plus(u64::from(batch.row.count)) > begin);
    read_own(machine, own, asked(from, session), before, batches, &unstamped()).map_err(|why| why.to_string())
}

fn read_foreign(run: &Run, view: &OriginView<'_>, from: Offset, session: u64) -> Result<Reading, String> {
    let all: Vec<OriginRow> = merge(run.disk.batches(view.number), run.disk.skips(view.number)).collect();
    let previous = all.iter().rev().find(|row| row.range().to <= from).copied();
    let before = origin_head(view, from, previous);
    let rows: Vec<OriginRow> = all.into_iter().filter(|row| row.range().to > from).collect();
    let mut shipped: Vec<Shipped> = Vec::new();
    for row in &rows {
        if let OriginRow::Batch(batch) = row {
            let index = run.disk.index.get(&batch.here).ok_or("no index row")?;
            let entry = run.disk.entries.get(&index.index).ok_or("no entry")?;
            let of_entry = ingested(entry).map_err(|why| why.to_string())?;
            shipped.push(of_entry.get(index.position as usize).ok_or("no such position")?.clone());
        }
    }
    read_relayed(view, asked(from, session), before, rows, shipped).map_err(|why| why.to_string())
}

/// A shipper and a destination that takes what it gets, until nothing moves. Returns what the destination took.
fn ship(
    log: LogId,
    destination: &Region,
    (from, head): (Offset, Option<Head>),
    end: Offset,
    read: impl Fn(Offset, u64) -> Result<Reading, String>,
) -> Result<Vec<Item>, String> {
    let (origin, upstream) = (region("o"), region("h"));
    let mut covered = Covered::new(destination.clone());
    covered.open(log, origin, upstream.clone(), RouteEpoch(1)).map_err(|why| why.to_string())?;
    let config = ShipperConfig {
        log,
        destination: destination.clone(),
        begin: Offset(0),
        window_bytes: 4_000,
        frame_bytes: 900,
        relays: false,
    };
    let mut shipper = Shipper::new(config, RouteEpoch(1), SESSION);
    let (mut taken, mut todo) = (Vec::new(), VecDeque::new());
    for event in [Event::Connected, Event::End(end)] {
        todo.extend(shipper.handle(event));
    }
    while let Some(action) = todo.pop_front() {
        let event = match action {
            Action::Ask { session } => match head {
                Some(head) if from > Offset(0) => Event::Watermark { session, watermark: from, head },
                _ => Event::Watermark { session, watermark: Offset(0), head: Head::initial(log) },
            },
            Action::Read { session, from, .. } => Event::Read(read(from, session)?),
            Action::Send { session, frame } => {
                let verified = frame.verify().map_err(|why| why.to_string())?;
                if from > Offset(0) {
                    taken.extend(verified.frame().items().iter().cloned());
                    let (watermark, head) = (verified.frame().to(), verified.frame().after());
                    Event::Watermark { session, watermark, head: head.ok_or("no head")? }
                } else {
                    match covered.apply(&upstream, &verified) {
                        Decision::Accept(accepted) => {
                            taken.extend(verified.frame().items().iter().cloned());
                            Event::Watermark { session, watermark: accepted.watermark, head: accepted.head }
                        }
                        refused => return Err(format!("refused: {refused:?}")),
                    }
                }
            }
            Action::Stop(why) => return Err(format!("stopped: {why}")),
        };
        todo.extend(shipper.handle(event));
    }
    let violations = covered.row(log).map_or(0, |row| row.residency_violations);
    ensure(violations == 0, || format!("{violations} batches that must not be there"))?;
    ensure(taken.last().map_or(from, |item| item.range().to) == end, || "not everything came".into())?;
    Ok(taken)
}

fn check_own(run: &Run, own: &OwnLog, destination: &Region, met: &mut Coverage) -> Result<(), String> {
    let (start, end) = (own.start, own.end);
    let read = |from, session| read_own_log(run, own, from, session);
    let taken = ship(own.log, destination, (Offset(0), None), end, read)?;
    if end > own.base {
        met.met(if own.sealed { Met::SealedShipped } else { Met::OwnShipped });
    }
    if own.base > Offset(0) {
        met.met(Met::LaterShipped);
        let first = match taken.first() {
            Some(Item::Skip(skip)) => Some((skip.reason, skip.range.to)),
            _ => None,
        };
        ensure(first == Some((SkipReason::BeforeLink, own.base)), || format!("it begins with {first:?}"))?;
    }
    if start > own.base {
        met.met(if own.sealed { Met::SealedShippedTrimmed } else { Met::OwnShippedTrimmed });
        let skip = |skip: &Skip| skip.range.to >= start && skip.reason == SkipReason::Trimmed;
        let first = taken.iter().find(|item| item.range().to > own.base);
        let is_told = matches!(first, Some(Item::Skip(first)) if skip(first));
        ensure(is_told, || format!("what was trimmed is told as {first:?}"))?;
        // And from where bytes are kept: the head is known there.
        ship(own.log, destination, (start, Some(own.start_head)), end, read)?;
    }
    let mut foreign = false;
    let within = start.0..end.0;
    for stored in run.model.log.iter().filter(|stored| within.contains(&stored.base)) {
        let item = taken.iter().find(|item| item.range().contains(Offset(stored.base)));
        let item = item.ok_or_else(|| format!("{} is not accounted for", stored.base))?;
        let reason = match &stored.from {
            From::Log(..) => {
                foreign = true;
                Some(SkipReason::Elsewhere)
            }
            From::Here(stamp) => {
                let stamp = stamp.clone().unwrap_or_else(unstamped);
                let named = &stored.batch.header().regions;
                let named = named.is_empty() || named.iter().any(|name| name == destination.name());
                match () {
                    () if !stamp.allowed.contains(destination) => Some(SkipReason::Residency),
                    () if !stamp.regions.contains(destination) || !named => Some(SkipReason::Narrowed),
                    () => None,
                }
            }
        };
        let told = match item {
            Item::Batch(shipped) if shipped.batch == stored.batch && shipped.appended_at == stored.at => None,
            Item::Batch(_) => return Err(format!("another batch at {}", stored.base)),
            Item::Skip(skip) => Some(skip.reason),
        };
        ensure(told == reason, || format!("{} is told as {told:?}, it is {reason:?}", stored.base))?;
    }
    if foreign {
        met.met(Met::OwnShippedAcrossForeign);
    }
    Ok(())
}

fn check_relayed(
    run: &Run,
    view: &OriginView<'_>,
    destination: &Region,
    met: &mut Coverage,
) -> Result<(), String> {
    let end = view.coverage.watermark;
    let read = |from, session| read_foreign(run, view, from, session);
    let taken = ship(view.log, destination, (Offset(0), None), end, read)?;
    if end > Offset(0) {
        met.met(Met::RelayShipped);
    }
    if view.start > Offset(0) {
        met.met(Met::RelayShippedTrimmed);
        let reading = read(Offset(0), 0)?;
        let Some(Piece::Hole(hole)) = reading.pieces.first() else { return Err("no hole".into()) };
        let verified = view.start_unverified_to == Offset(0);
        let told = (hole.reason, hole.range.to, hole.verified);
        ensure(told == (SkipReason::Trimmed, view.start, verified), || format!("told {told:?}"))?;
        ship(view.log, destination, (view.start, Some(view.start_head)), end, read)?;
    }
    let known = &run.model.known[&view.log];
    let source = run.sources.of(view.log).ok_or("a log that nobody made")?;
    for part in known.parts.iter().filter(|part| part.index > run.model.boundary) {
        let item = taken.iter().find(|item| item.range().contains(Offset(part.from)));
        let told = match item.ok_or("not accounted for")? {
            Item::Batch(shipped) => {
                ensure(source.batch_at(shipped.base) == Some(shipped), || format!("not {part:?}"))?;
                None
            }
            Item::Skip(skip) => Some((skip.reason, skip.verified)),
        };
        let expected = match &part.what {
            What::Skip(reason, verified) => {
                if !verified {
                    met.met(Met::RelayShippedUnverified);
                }
                Some((*reason, *verified))
            }
            What::Batch(_) => {
                let stamp = &source.batch_at(Offset(part.from)).ok_or("never was")?.stamp;
                match () {
                    () if !stamp.allowed.contains(destination) => Some((SkipReason::Residency, true)),
                    () if !stamp.regions.contains(destination) => Some((SkipReason::Narrowed, true)),
                    () => None,
                }
            }
        };
        ensure(told == expected, || format!("{part:?} is told as {told:?}, it is {expected:?}"))?;
    }
    Ok(())
}
