//! The true contents of other regions' logs, and the frames built from them.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use meridian_geo_protocol::frame::Shipped;
use meridian_geo_protocol::{Frame, Item, RouteEpoch, Skip, SkipReason, Verified};
use meridian_model::batch::Batch;
use meridian_model::{
    BatchBuilder, BatchHeader, Codec, Head, Leaf, LogId, Message, Offset, OffsetRange, ProducerId, Region,
    RegionSet, Stamp, UnixMs,
};

use super::dice::Dice;

/// When delayed messages are due: later than any run lasts.
pub(super) const LATE: UnixMs = UnixMs(500_000_000);

pub(super) fn region(name: &str) -> Region {
    Region::parse(name).expect("a name")
}

/// Of whom, which of them, how many, whether delayed, for whom.
pub(super) type Identity = (u128, u64, u32, bool, &'static [&'static str]);

thread_local! {
    /// Batches are built and hashed once: equal identity, equal bytes.
    static BUILT: RefCell<BTreeMap<Identity, (Batch, Leaf)>> = const { RefCell::new(BTreeMap::new()) };
}

pub(super) fn built(identity: Identity) -> (Batch, Leaf) {
    BUILT.with_borrow_mut(|built| built.entry(identity).or_insert_with(|| build(identity)).clone())
}

fn build((producer, first, count, delayed, regions): Identity) -> (Batch, Leaf) {
    let epoch = u32::from(producer > 0);
    let mut builder = BatchBuilder::new(Codec::None).producer(ProducerId::from_u128(producer), epoch, first);
    (0..count).for_each(|n| builder.push(&Message::new(vec![n as u8; 3])));
    let plain = builder.build().expect("a batch");
    let header = BatchHeader {
        deliver_at: if delayed { LATE } else { UnixMs(0) },
        regions: regions.iter().map(|name| name.to_string()).collect(),
        ..plain.header().clone()
    };
    let mut bytes = Vec::new();
    header.encode(&mut bytes);
    bytes.extend_from_slice(&plain.bytes()[plain.header().header_bytes()..]);
    let leaf = Leaf::of(&bytes);
    (Batch::trust(Bytes::from(bytes)).expect("a batch"), leaf)
}

/// One log of another region. Batches in it that must not be here travel as skips, unless their shipper is wrong.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) log: LogId,
    pub(super) origin: Region,
    pub(super) items: Vec<Item>,
    leaves: BTreeMap<Offset, Leaf>,
}

impl Source {
    pub(super) fn new(number: u128, origin: &str) -> Self {
        let log = LogId::from_u128(number);
        Self { log, origin: region(origin), items: Vec::new(), leaves: BTreeMap::new() }
    }

    pub(super) fn end(&self) -> Offset {
        self.items.last().map_or(Offset(0), |item| item.range().to)
    }

    pub(super) fn head(&self) -> Head {
        self.items.last().map_or(Head::initial(self.log), Item::after)
    }

    pub(super) fn head_at(&self, offset: Offset) -> Option<Head> {
        if offset == Offset(0) {
            return Some(Head::initial(self.log));
        }
        self.items.iter().find(|item| item.range().to == offset).map(Item::after)
    }

    /// The number of the item that begins at an offset.
    pub(super) fn item_at(&self, offset: Offset) -> usize {
        self.items.iter().take_while(|item| item.range().to <= offset).count()
    }

    /// The batch of its own that begins at an offset.
    pub(super) fn batch_at(&self, offset: Offset) -> Option<&Shipped> {
        self.items.iter().find_map(|item| match item {
            Item::Batch(shipped) if shipped.base == offset => Some(shipped),
            _ => None,
        })
    }

    /// The log goes on by an item.
    pub(super) fn grow(&mut self, dice: &mut Dice<'_>) {
        let (base, nth) = (self.end(), self.items.len() as u64);
        if dice.below(4) == 0 {
            let range = OffsetRange::new(base, base.plus(1 + dice.below(4)));
            let reason = dice.pick(&SkipReason::ALL);
            let after = Head([nth as u8 + 1; 32]);
            self.items.push(Item::Skip(Skip { range, reason, after, verified: !dice.one_in(3) }));
            return;
        }
        let count = 1 + dice.below(3) as u32;
        // Under the id of somebody who publishes here too.
        let (batch, leaf) = built((7, nth, count, dice.one_in(5), &[]));
        let (here, elsewhere) = (region("h"), region("z"));
        let only = |regions: &[&Region]| RegionSet::only(regions.iter().copied());
        let stamp = match dice.below(8) {
            0 => Stamp { regions: only(&[&elsewhere]), allowed: RegionSet::Everywhere },
            1 => Stamp { regions: RegionSet::Everywhere, allowed: only(&[&self.origin]) },
            2 => Stamp { regions: only(&[&here, &elsewhere]), allowed: only(&[&here, &self.origin]) },
            _ => Stamp::default(),
        };
        let after = self.head().after(base, &leaf);
        let appended_at = UnixMs(500 + nth);
        self.leaves.insert(base, leaf);
        self.items.push(Item::Batch(Shipped { base, appended_at, stamp, batch, after }));
    }

    /// What of its items travels to a region, as a shipper that is `right` would say it.
    fn travelling(&self, item: &Item, right: bool) -> Item {
        match item {
            Item::Batch(shipped) if right && !shipped.stamp.admits(&region("h")) => {
                let (range, after) = (item.range(), item.after());
                Item::Skip(Skip { range, reason: SkipReason::Narrowed, after, verified: true })
            }
            item => item.clone(),
        }
    }

    /// The frame of some items. The head before it is left out where that may be, if `headless`.
    pub(super) fn frame(
        &self,
        items: std::ops::Range<usize>,
        epoch: RouteEpoch,
        right: bool,
        headless: bool,
    ) -> Verified {
        let from = self.items[items.start].range().from;
        let items: Vec<Item> = self.items[items].iter().map(|item| self.travelling(item, right)).collect();
        let unverified = matches!(items[0], Item::Skip(Skip { verified: false, .. }));
        let before = self.head_at(from).filter(|_| !(headless && unverified));
        let leaves = items.iter().filter(|item| matches!(item, Item::Batch(_)));
        let leaves = leaves.map(|item| self.leaves[&item.range().from]).collect();
        let frame = Frame::new(self.log, epoch, from, before, items).expect("a frame");
        Verified::trust(frame, leaves).expect("a leaf for each batch")
    }

    /// A frame that fits an offset, of a history that this log never had.
    pub(super) fn forged(&self, at: Offset, epoch: RouteEpoch) -> Verified {
        let (batch, leaf) = built((7, 1_000, 1, false, &[]));
        let before = Head([0xee; 32]);
        let after = before.after(at, &leaf);
        let item =
            Item::Batch(Shipped { base: at, appended_at: UnixMs(1), stamp: Stamp::default(), batch, after });
        let frame = Frame::new(self.log, epoch, at, Some(before), vec![item]).expect("a frame");
        Verified::trust(frame, vec![leaf]).expect("a leaf")
    }
}
