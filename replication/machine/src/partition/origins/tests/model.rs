//! A simple model that keeps the local log and each origin log in lists.

mod frames;
mod origins;
mod regions;

use std::collections::BTreeMap;

use meridian_geo_protocol::SkipReason;
use meridian_geo_protocol::coverage::Divergence;
use meridian_model::batch::Batch;
use meridian_model::refusal::{AppendOutcome, Refusal};
use meridian_model::{Leaf, LogId, Offset, Region, Stamp, UnixMs};

use super::coverage::{Coverage, Met};
use crate::command::{AppendItem, OriginCommand, PartitionCommand};
use crate::partition::{Bounds, PartitionReply};

/// A batch in the log.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) index: u64,
    pub(super) base: u64,
    pub(super) count: u32,
    pub(super) batch: Batch,
    pub(super) at: UnixMs,
    pub(super) head: [u8; 32],
    pub(super) from: From,
}

/// Where a batch is from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum From {
    /// Published here, with this stamp.
    Here(Option<Stamp>),
    /// This log, this offset.
    Log(LogId, u64),
}

/// What a foreign log says of some of its offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) index: u64,
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) after: [u8; 32],
    pub(super) what: What,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum What {
    /// Stored here at this offset.
    Batch(u64),
    Skip(SkipReason, bool),
}

/// What is known of a foreign log.
#[derive(Clone, Debug)]
pub(super) struct Known {
    pub(super) number: u32,
    pub(super) origin: Region,
    pub(super) upstream: Region,
    pub(super) epoch: u64,
    /// The entry that closed it.
    pub(super) closed: Option<u64>,
    pub(super) halted: Option<Divergence>,
    pub(super) parts: Vec<Part>,
    pub(super) violations: u64,
}

impl Known {
    pub(super) fn watermark(&self) -> u64 {
        self.parts.last().map_or(0, |part| part.to)
    }

    pub(super) fn unverified(&self) -> u64 {
        let unverified = self.parts.iter().filter(|part| matches!(part.what, What::Skip(_, false)));
        unverified.map(|part| part.to - part.from).sum()
    }
}

pub(super) struct Model {
    /// Its own logs, by where each began.
    pub(super) own: Vec<(u64, LogId)>,
    pub(super) bounds: Bounds,
    pub(super) segment_entries: u64,
    pub(super) stamp: u64,
    pub(super) log: Vec<Stored>,
    pub(super) head: [u8; 32],
    pub(super) end: u64,
    pub(super) start: u64,
    /// The entry at which the log starts.
    pub(super) boundary: u64,
    pub(super) delayed: u64,
    /// Entries in the open segment.
    open: u64,
    /// Last entry, end, and the last stamp of each closed segment that is kept.
    pub(super) closed: Vec<(u64, u64, u64)>,
    /// What the producer sent, by sequence.
    pub(super) sent: Vec<(u64, u32, u64)>,
    pub(super) sealed: bool,
    pub(super) here: Option<Region>,
    pub(super) control_index: u64,
    pub(super) replicated: Option<Stamp>,
    /// Stamps that batches may have, and the end of the log when each was last in force.
    pub(super) stamps: Vec<(Stamp, u64)>,
    pub(super) known: BTreeMap<LogId, Known>,
    pub(super) numbers: u32,
}

impl Model {
    pub(super) fn new(own: LogId, bounds: Bounds, segment_entries: u64) -> Self {
        Self {
            own: vec![(0, own)],
            bounds,
            segment_entries,
            stamp: 0,
            log: Vec::new(),
            head: blake3::hash(&own.0).into(),
            end: 0,
            start: 0,
            boundary: 0,
            delayed: 0,
            open: 0,
            closed: Vec::new(),
            sent: Vec::new(),
            sealed: false,
            here: None,
            control_index: 0,
            replicated: None,
            stamps: Vec::new(),
            known: BTreeMap::new(),
            numbers: 0,
        }
    }

    pub(super) fn skip(&mut self, index: u64) {
        self.open += 1;
        self.close_when_due(index);
    }

    pub(super) fn apply(
        &mut self,
        index: u64,
        command: &PartitionCommand,
        met: &mut Coverage,
    ) -> PartitionReply {
        self.stamp = self.stamp.max(command.stamp().0);
        self.open += 1;
        let reply = match command {
            PartitionCommand::Append { items, .. } => {
                PartitionReply::Appended(items.iter().map(|item| self.append(index, item, met)).collect())
            }
            PartitionCommand::Trim { before, .. } => self.trim(before.map_or(0, |before| before.0), met),
            PartitionCommand::Seal { .. } => {
                self.sealed = true;
                PartitionReply::Sealed
            }
            PartitionCommand::SetPolicy { .. } => PartitionReply::PolicySet,
            PartitionCommand::Origin(OriginCommand::Ingest { upstream, frame, .. }) => {
                PartitionReply::Ingested(self.ingest(index, upstream, frame, met))
            }
            PartitionCommand::Origin(command) => {
                self.change(index, command, met).unwrap_or_else(PartitionReply::OriginRefused)
            }
            PartitionCommand::Renew { log, .. } => self.renew(*log, met),
            PartitionCommand::Fence { .. }
            | PartitionCommand::Subscription(_)
            | PartitionCommand::Sharing(_)
            | PartitionCommand::Relocate { .. } => {
                unreachable!("not drawn here")
            }
        };
        self.close_when_due(index);
        reply
    }

    fn renew(&mut self, log: LogId, met: &mut Coverage) -> PartitionReply {
        if self.own.iter().any(|(_, own)| *own == log) {
            met.met(Met::RenewedAgain);
        } else {
            met.met(Met::Renewed);
            // A log in which nothing was published is none.
            let first = self.own[0];
            self.own.retain(|own| own.0 < self.end || *own == first);
            self.own.push((self.end, log));
            self.head = blake3::hash(&log.0).into();
        }
        PartitionReply::Renewed { base: Offset(self.own.last().expect("a log").0) }
    }

    fn append(&mut self, index: u64, item: &AppendItem, met: &mut Coverage) -> AppendOutcome {
        let batch = Batch::trust(item.batch.clone()).expect("a batch");
        let header = batch.header();
        let named = !header.producer.is_nil();
        let (first, count) = (header.first_sequence, header.count);
        if named && let Some((.., base)) = self.sent.iter().find(|(f, c, _)| (*f, *c) == (first, count)) {
            met.met(Met::LocalDuplicate);
            return AppendOutcome::Duplicate { base: Offset(*base) };
        }
        if self.sealed {
            met.met(Met::LocalSealed);
            return AppendOutcome::Refused(Refusal::Sealed);
        }
        met.met(Met::LocalStored);
        met.met(if self.replicated.is_some() { Met::LocalStamped } else { Met::LocalUnstamped });
        if self.replicated.is_some() && !header.regions.is_empty() {
            met.met(Met::LocalNarrowed);
        }
        if header.deliver_at.0 > self.stamp {
            met.met(Met::LocalDelayed);
        }
        let base = self.end;
        if named {
            self.sent.push((first, count, base));
        }
        let from = From::Here(self.replicated.clone());
        self.store(index, batch, &Leaf(item.leaf), from);
        AppendOutcome::Stored { base: Offset(base) }
    }

    /// Gives a batch the next offsets.
    fn store(&mut self, index: u64, batch: Batch, leaf: &Leaf, from: From) {
        let mut covered = self.head.to_vec();
        covered.extend(self.end.to_le_bytes());
        covered.extend(leaf.0);
        self.head = blake3::hash(&covered).into();
        let (base, count, at) = (self.end, batch.header().count, UnixMs(self.stamp));
        if batch.header().deliver_at > at {
            self.delayed += u64::from(count);
        }
        self.end += u64::from(count);
        self.log.push(Stored { index, base, count, batch, at, head: self.head, from });
    }

    fn trim(&mut self, before: u64, met: &mut Coverage) -> PartitionReply {
        let last_of = |model: &Self| model.log.last().map_or(0, |stored| stored.at.0);
        let open_from = self.closed.last().map_or(self.boundary, |(index, ..)| *index);
        let in_open = self.log.iter().filter(|stored| stored.index > open_from);
        if in_open.clone().count() > 0 && last_of(self) < before {
            // The trim is the last entry of what was open.
            let index = self.index();
            self.closed.push((index, self.end, last_of(self)));
            self.open = 0;
        }
        let gone = self.closed.iter().take_while(|(.., last)| *last < before).count();
        // A segment from which delayed messages could yet be delivered holds nothing back here: nobody subscribes.
        let Some((index, end, _)) = gone.checked_sub(1).map(|last| self.closed[last]) else {
            met.met(Met::TrimNothing);
            return PartitionReply::NothingToTrim;
        };
        self.closed.drain(..gone);
        let removed = self.log.iter().filter(|stored| stored.index > self.boundary && stored.index <= index);
        let removed_bytes = removed.map(|stored| stored.batch.bytes().len() as u64).sum();
        let passed = |part: &&Part| part.index > self.boundary && part.index <= index;
        for known in self.known.values() {
            let taken: Vec<_> = known.parts.iter().filter(passed).collect();
            if !taken.is_empty() {
                met.met(Met::TrimTakesRows);
            }
            if taken.iter().any(|part| matches!(part.what, What::Skip(_, false))) {
                met.met(Met::TrimTakesUnverified);
            }
        }
        (self.start, self.boundary) = (end, index);
        self.forget_stamps(met);
        PartitionReply::Trimmed { start: Offset(end), removed_bytes }
    }

    /// The entry that is being applied.
    fn index(&self) -> u64 {
        self.applied() + self.open
    }

    fn applied(&self) -> u64 {
        self.closed.last().map_or(self.boundary, |(index, ..)| *index)
    }

    fn close_when_due(&mut self, index: u64) {
        if self.open >= self.segment_entries {
            let last = self.log.last().map_or(0, |stored| stored.at.0);
            self.closed.push((index, self.end, last));
            self.open = 0;
        }
    }
}
