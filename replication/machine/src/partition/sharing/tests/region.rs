//! One region's partition, its stored rows, and the work of its leader.

use std::collections::BTreeMap;

use meridian_geo_protocol::frame::Shipped;
use meridian_geo_protocol::{AckSet, AckUpdate, Frame, Item, RouteEpoch, Skip, SkipReason, Verified};
use meridian_model::batch::Batch;
use meridian_model::subscription::{Settlement, SubscriptionRules};
use meridian_model::{
    BatchBuilder, Codec, Head, Leaf, LogId, Message, Offset, OffsetRange, Region, RegionSet, Stamp,
    SubscriptionId, UnixMs,
};

use crate::acking::{self, OriginRange};
use crate::command::{
    AppendItem, OriginCommand, PartitionCommand, PartitionPolicy, RelocateItem, SettlePart, SharingCommand,
    StartAt, SubscriptionCommand,
};
use crate::partition::{OriginSkip, PartitionReply};
use crate::{Command, Effect, EntryId, IndexRow, PartitionMachine, Provenance, Row, Table};

pub(super) const SUB: SubscriptionId = SubscriptionId(7);

/// A partition, and its disk.
pub(super) struct Place {
    pub(super) name: Region,
    pub(super) machine: PartitionMachine,
    rows: BTreeMap<(Table, Vec<u8>), Vec<u8>>,
    pub(super) index: BTreeMap<Offset, IndexRow>,
    batches: BTreeMap<Offset, Batch>,
    applied: u64,
}

fn batch(count: u64) -> Batch {
    let mut builder = BatchBuilder::new(Codec::None);
    (0..count).for_each(|n| builder.push(&Message::new(vec![n as u8; 3])));
    builder.build().expect("a batch")
}

impl Place {
    pub(super) fn new(name: &str, number: u128) -> Self {
        let name = Region::parse(name).expect("a name");
        let machine = PartitionMachine::new(LogId::from_u128(number));
        let (rows, index, batches) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let mut place = Self { name: name.clone(), machine, rows, index, batches, applied: 0 };
        let policy = PartitionPolicy { segment_entries: 9, ..PartitionPolicy::default() };
        place.apply(PartitionCommand::SetPolicy { stamp: UnixMs(1), control_index: 1, policy });
        let replicated = Some(Stamp { regions: RegionSet::Everywhere, allowed: RegionSet::Everywhere });
        let regions =
            OriginCommand::SetRegions { stamp: UnixMs(1), control_index: 1, here: name, replicated };
        place.apply(regions.into());
        place
    }

    pub(super) fn log(&self) -> LogId {
        self.machine.log()
    }

    /// Applies a command as it comes from the log, keeps what it writes, and restores the machine now and then.
    pub(super) fn apply(&mut self, command: PartitionCommand) -> PartitionReply {
        let entry = Command::Partition(command.clone()).encode();
        let read = Command::decode(entry.clone()).expect("what was written can be read");
        assert_eq!(read, Command::Partition(command.clone()), "as it was written");
        self.applied += 1;
        let (at, mut effects) = (EntryId { term: 1, index: self.applied }, Vec::new());
        let reply = self.machine.apply(at, entry.len() as u64, &command, &mut effects);
        for effect in effects {
            match effect {
                Effect::Put(row) => drop(self.rows.insert((row.table, row.key), row.value)),
                Effect::Delete { table, key } => {
                    assert!(
                        self.rows.remove(&(table, key)).is_some(),
                        "a row of {table:?} that is not there"
                    );
                }
                Effect::DeleteRange { table, from, to } => {
                    self.rows.retain(|key, _| key.0 != table || !(&from..&to).contains(&&key.1));
                }
                Effect::Index { base, row } => drop(self.index.insert(base, row)),
                Effect::Trimmed { start, .. } => self.index = self.index.split_off(&start),
                Effect::SegmentClosed { .. } => {}
            }
        }
        reply
    }

    /// The machine that its rows make.
    pub(super) fn check_restored(&self) -> Result<(), String> {
        let rows = self.rows.iter().map(|((table, key), value)| Row {
            table: *table,
            key: key.clone(),
            value: value.clone(),
        });
        match PartitionMachine::restore(self.log(), rows) {
            Ok(restored) if restored == self.machine => Ok(()),
            Ok(_) => Err(format!("{}: another machine is restored", self.name)),
            Err(why) => Err(format!("{}: {why}", self.name)),
        }
    }

    pub(super) fn subscribe(&mut self, born: bool, start: StartAt) {
        let set = SubscriptionCommand::SetSubscription {
            stamp: UnixMs(1),
            control_index: 7,
            id: SUB,
            rules: SubscriptionRules::default(),
            start,
        };
        let born = born.then(AckSet::default);
        self.apply(SharingCommand::SetShared { here: self.name.clone(), born, set }.into());
    }

    pub(super) fn publish(&mut self, count: u64) {
        let (batch, base) = (batch(count), self.machine.end());
        let items = vec![AppendItem::new(batch.bytes().clone(), UnixMs(0))];
        self.apply(PartitionCommand::Append { stamp: UnixMs(2), items });
        self.batches.insert(base, batch);
    }

    pub(super) fn rows_from(&self, from: Offset) -> Vec<(Offset, IndexRow)> {
        let first = self.index.range(..=from).next_back().map_or(from, |(base, _)| *base);
        self.index.range(first..).map(|(base, row)| (*base, *row)).collect()
    }

    pub(super) fn named(&self, within: OffsetRange) -> Vec<OriginRange> {
        let start = self.machine.start();
        let below = OffsetRange::new(within.from.min(start), within.to.min(start));
        let mut named = acking::named_further_up(&self.machine, below);
        let within = OffsetRange::new(within.from.max(start), within.to);
        named.extend(acking::named(&self.machine, &self.rows_from(within.from), within));
        named
    }

    /// Every message that is here.
    pub(super) fn all(&self) -> Vec<OriginRange> {
        self.named(OffsetRange::new(Offset(0), self.machine.end()))
    }

    /// Carries up the log what is waited for in the oldest segment, and lets that go.
    pub(super) fn carry(&mut self) {
        let Some(oldest) = self.machine.segments().next().map(|segment| segment.end) else {
            return self.publish(1);
        };
        let waits = self.machine.waited_for_in_place(OffsetRange::new(self.machine.start(), oldest), &[]);
        let holds = |base: &Offset, row: &IndexRow| {
            let range = OffsetRange::new(*base, base.plus(u64::from(row.count)));
            *base < oldest && waits.absent_in(range) != [range]
        };
        let held = self.index.iter().filter(|(base, row)| holds(base, row));
        let items = held.map(|(base, row)| RelocateItem {
            base: *base,
            appended_at: row.stamp,
            origin: match row.provenance {
                Provenance::Origin { number, offset } => Some((number, offset)),
                _ => None,
            },
            batch: batch(u64::from(row.count)).bytes().clone(),
        });
        let items: Vec<_> = items.collect();
        if items.len() < 4 {
            self.apply(PartitionCommand::Relocate { stamp: UnixMs(3), items });
            self.trim();
        }
        self.publish(1);
    }

    /// The own log from where the destination has it, as one frame: what came from elsewhere is skipped.
    pub(super) fn frame(&self, from: Offset) -> Option<Verified> {
        let (mut items, mut leaves) = (Vec::new(), Vec::new());
        let begin = from.max(self.machine.start());
        if from < begin {
            let range = OffsetRange::new(from, begin);
            let (reason, after) = (SkipReason::Trimmed, self.machine.own().start_head);
            items.push(Item::Skip(Skip { range, reason, after, verified: true }));
        }
        for (base, row) in self.index.range(begin..).take(3) {
            let after = Head(row.head);
            if matches!(row.provenance, Provenance::Origin { .. }) {
                let range = OffsetRange::new(*base, base.plus(u64::from(row.count)));
                items.push(Item::Skip(Skip { range, reason: SkipReason::Elsewhere, after, verified: true }));
                continue;
            }
            let (batch, appended_at) = (self.batches[base].clone(), row.stamp);
            leaves.push(Leaf::of(batch.bytes()));
            let stamp = Stamp { regions: RegionSet::Everywhere, allowed: RegionSet::Everywhere };
            items.push(Item::Batch(Shipped { base: *base, appended_at, stamp, batch, after }));
        }
        let previous = self.index.range(..from).next_back().map(|(_, row)| Head(row.head));
        let before = if from == Offset(0) { Some(Head::initial(self.log())) } else { previous };
        let before = if from == self.machine.start() { Some(self.machine.own().start_head) } else { before };
        if items.is_empty() {
            return None;
        }
        let frame = Frame::new(self.log(), RouteEpoch(1), from, before, items).ok()?;
        Verified::trust(frame, leaves)
    }

    pub(super) fn has(&self, log: LogId) -> Offset {
        self.machine.origin(log).map_or(Offset(0), |origin| origin.coverage.watermark)
    }

    pub(super) fn take(&mut self, origin: &Region, frame: Verified) {
        let (log, upstream, epoch) = (frame.frame().log(), origin.clone(), RouteEpoch(1));
        if self.machine.origin(log).is_none() {
            let (origin, upstream) = (origin.clone(), upstream.clone());
            let open = OriginCommand::OpenOrigin { stamp: UnixMs(2), log, origin, upstream, epoch };
            self.apply(open.into());
        }
        self.apply(OriginCommand::Ingest { stamp: UnixMs(2), upstream, frame }.into());
    }

    /// What is to be told where these are acked: the leader's work.
    pub(super) fn acks(&self, range: OffsetRange) -> AckSet {
        let mut acked = AckSet::default();
        acking::acks(&self.machine, range, &self.named(range), &mut acked);
        for origin in self.machine.origins() {
            let skips = self.rows.iter().filter(|((table, _), _)| *table == Table::OriginSkip);
            let skips = skips.filter_map(|((_, key), value)| OriginSkip::decode(key, value).ok());
            let of_log = skips.filter(|(number, _)| *number == origin.number).map(|(_, skip)| skip.0);
            acking::bridge(&mut acked, origin.log, &of_log.collect::<Vec<_>>());
        }
        acked
    }

    pub(super) fn floors(&self, place: Offset) -> AckSet {
        let ends = self.machine.origins().map(|origin| (origin.log, origin.coverage.watermark));
        acking::below(&self.machine, place, &self.named(OffsetRange::new(place, self.machine.end())), ends)
    }

    /// Settles messages as consumers' acks, or as expired.
    pub(super) fn settle(&mut self, range: OffsetRange, acked: bool) -> PartitionReply {
        let seek_epoch = self.machine.subscription(SUB).map_or(0, |sub| sub.seek_epoch());
        self.settle_in(seek_epoch, range, acked)
    }

    /// The same, by a consumer that knows this seek epoch.
    pub(super) fn settle_in(&mut self, seek_epoch: u64, range: OffsetRange, acked: bool) -> PartitionReply {
        let settlement = match acked {
            true => Settlement { acked: vec![range], ..Settlement::default() },
            false => Settlement { expired: vec![range], ..Settlement::default() },
        };
        let parts = vec![SettlePart { id: SUB, seek_epoch, owner_epoch: None, settlement }];
        let acks = vec![if acked { self.acks(range) } else { AckSet::default() }];
        let of = SubscriptionCommand::Settle { stamp: UnixMs(3), parts };
        self.apply(SharingCommand::Acked { acks, of }.into())
    }

    pub(super) fn hear(&mut self, told: AckUpdate) -> PartitionReply {
        self.apply(SharingCommand::JoinAcks { stamp: UnixMs(3), id: SUB, told }.into())
    }

    pub(super) fn begin(&mut self, above: u64, seek: Option<(StartAt, AckSet)>) -> PartitionReply {
        self.apply(SharingCommand::BeginEpoch { stamp: UnixMs(3), id: SUB, above, seek }.into())
    }

    /// Where nobody consumes: what is acked elsewhere and not settled here, a few ranges of it.
    pub(super) fn to_follow(&self) -> Option<SettlePart> {
        let (state, view) = (self.machine.shared(SUB)?, self.machine.subscription(SUB)?);
        let acked =
            acking::acked_here(state, &self.named(OffsetRange::new(view.floor(), self.machine.end())));
        let new = acked.into_iter().flat_map(|range| view.settled().absent_in(range)).take(3);
        let settlement = Settlement { acked: new.collect(), ..Settlement::default() };
        let seek_epoch = view.seek_epoch();
        (!settlement.is_empty()).then_some(SettlePart { id: SUB, seek_epoch, owner_epoch: None, settlement })
    }

    /// Settles it, as its leader does.
    pub(super) fn follow(&mut self, part: SettlePart) -> PartitionReply {
        let parts = vec![part];
        self.apply(PartitionCommand::Subscription(SubscriptionCommand::Expire { stamp: UnixMs(3), parts }))
    }

    /// Messages that consumers here would get, by their offsets here.
    pub(super) fn deliverable(&self) -> Vec<OriginRange> {
        let (Some(state), Some(view)) = (self.machine.shared(SUB), self.machine.subscription(SUB)) else {
            return Vec::new();
        };
        let one = |piece: OriginRange| {
            (0..piece.here.len()).map(move |n| OriginRange {
                here: OffsetRange::one(piece.here.from.plus(n)),
                log: piece.log,
                first: piece.first.plus(n),
            })
        };
        let waits = |message: &OriginRange| {
            !view.is_settled(meridian_model::Place::main(message.here.from))
                && acking::acked_here(state, &[*message]).is_empty()
        };
        self.all().into_iter().flat_map(one).filter(waits).collect()
    }

    /// Drops what nobody waits for, and nothing else.
    pub(super) fn trim(&mut self) {
        let (stamp, keep) = (UnixMs(3), Some(0));
        let trim =
            PartitionCommand::Trim { stamp, before: None, keep_bytes: keep, forget_producers_before: None };
        self.apply(trim);
    }
}
