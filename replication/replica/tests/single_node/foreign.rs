//! A log of another region, and frames of it.

use bytes::Bytes;
use meridian_api::{Ingested, OriginRoute, Origins, OriginsError};
use meridian_geo_protocol::frame::Shipped;
use meridian_geo_protocol::{Frame, Item, RouteEpoch, Skip, SkipReason, Verified};
use meridian_model::{BatchBuilder, Codec, Head, Leaf, LogId, Message, Offset, OffsetRange, Stamp, UnixMs};

use crate::partition::{GROUP, Partition, region};

/// The reference contents of the log, from which frames are built.
pub(crate) struct Foreign {
    pub(crate) log: LogId,
    pub(crate) items: Vec<Item>,
}

impl Foreign {
    pub(crate) fn new(number: u128) -> Self {
        Self { log: LogId::from_u128(number), items: Vec::new() }
    }

    pub(crate) fn end(&self) -> Offset {
        self.items.last().map_or(Offset(0), |item| item.range().to)
    }

    fn head_before(&self, item: usize) -> Head {
        item.checked_sub(1).map_or(Head::initial(self.log), |before| self.items[before].after())
    }

    /// Adds a batch of `count` messages of `bytes` bytes each.
    pub(crate) fn publish(&mut self, count: u64, bytes: usize) {
        let mut builder = BatchBuilder::new(Codec::None);
        let base = self.end();
        (0..count)
            .for_each(|nth| builder.push(&Message::new(Bytes::from(vec![(base.0 + nth) as u8; bytes]))));
        let batch = builder.build().expect("a batch");
        let after = self.head_before(self.items.len()).after(base, &Leaf::of(batch.bytes()));
        let appended_at = UnixMs(base.0);
        self.items.push(Item::Batch(Shipped { base, appended_at, stamp: Stamp::default(), batch, after }));
    }

    pub(crate) fn skip(&mut self, count: u64) {
        let range = OffsetRange::new(self.end(), self.end().plus(count));
        let after = Head([range.to.0 as u8; 32]);
        self.items.push(Item::Skip(Skip { range, reason: SkipReason::Narrowed, after, verified: true }));
    }

    pub(crate) fn frame(&self, items: std::ops::Range<usize>) -> Verified {
        let (from, before) = (self.items[items.start].range().from, self.head_before(items.start));
        let items = self.items[items].to_vec();
        let frame = Frame::new(self.log, RouteEpoch(1), from, Some(before), items).expect("a frame");
        frame.verify().expect("it hashes to its heads")
    }

    pub(crate) async fn open(&self, at: &Partition) {
        let (origin, upstream, epoch) = (region("origin"), region("upstream"), RouteEpoch(1));
        let opening = OriginRoute { log: self.log, origin, upstream, epoch };
        at.registry.open(GROUP, opening).await.expect("let in");
    }

    pub(crate) async fn ship(
        &self,
        to: &Partition,
        items: std::ops::Range<usize>,
    ) -> Result<Ingested, OriginsError> {
        let ticket = to.registry.ingest(GROUP, region("upstream"), self.frame(items)).await?;
        ticket.await
    }

    /// Sends the items, one per frame.
    pub(crate) async fn ship_each(&self, to: &Partition, items: std::ops::Range<usize>) {
        for nth in items {
            let taken = self.ship(to, nth..nth + 1).await.expect("it continues");
            assert_eq!(taken.watermark, self.items[nth].range().to);
        }
    }
}
