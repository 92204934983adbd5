//! The residency rules, which decide the regions that a batch is sent to and stored in (GEO-5).
//!
//! The origin stamps each batch with two region sets: `regions`, to which it is replicated, and `allowed`, outside
//! which it must never be. The rules apply in this order:
//!
//! 1. At publish, [`Routes::check_set`] refuses a region set that omits a hop of its routes.
//! 2. When the sender reads a log, [`backfill`] adds a region that joined the namespace later to `regions`.
//! 3. The shipper replaces every batch that the destination must not or need not get with a skip.
//! 4. The destination's leader checks the stamps again, and refuses a frame that contains a forbidden batch.
//!
//! `geo/link` also checks the namespace's current region sets, on both sides, before it opens a log.

use meridian_model::limits::REGIONS_MAX;
use meridian_model::link::ShipFrom;
use meridian_model::{Offset, OffsetRange, Region, RegionSet, UnixMs};

use crate::frame::{Frame, Item, Skip, SkipReason};
use crate::route::Routes;
use crate::shipper::{Piece, Reading};

/// A region set that cannot be served, because the route to one of its regions passes a region outside it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("messages for {destination} pass {hop}, which the region set omits")]
pub struct OmitsHop {
    /// The destination.
    pub destination: Region,
    /// The hop that the set omits.
    pub hop: Region,
}

impl Routes {
    /// Checks that a region set contains every hop on the routes from `origin` to its regions. Called at publish: a
    /// batch that fails is refused and stored nowhere.
    pub fn check_set(&self, origin: &Region, set: &RegionSet) -> Result<(), OmitsHop> {
        let destinations = self.destinations(origin).filter(|destination| set.contains(destination));
        for destination in destinations {
            if let Some(hop) = self.hops(origin, destination).into_iter().find(|hop| !set.contains(hop)) {
                return Err(OmitsHop { destination: destination.clone(), hop: hop.clone() });
            }
        }
        Ok(())
    }
}

/// Prepares batches that were read for region `there`, which must share the log's namespace.
///
/// A stamp records a batch's regions when it was stored, but a region that joins the namespace later should get the
/// retained history too. So `there` is added to the stamp's `regions`, unless the publisher named other regions.
/// `allowed` is never widened. Batches older than the link's start time `from` become skips.
pub fn backfill(there: &Region, from: ShipFrom, mut reading: Reading) -> Reading {
    for piece in &mut reading.pieces {
        let Piece::Batch { base, appended_at, stamp, batch, after } = piece else { continue };
        match from {
            ShipFrom::Time(time) if *appended_at < time => {
                let range = OffsetRange::new(*base, base.plus(u64::from(batch.header().count)));
                let skip = Skip { range, reason: SkipReason::BeforeLink, after: *after, verified: true };
                *piece = Piece::Hole(skip);
            }
            _ => {
                let is_addressed = RegionSet::Everywhere.narrowed(&batch.header().regions).contains(there);
                if let RegionSet::Only(regions) = &mut stamp.regions
                    && is_addressed
                    && !regions.contains(there)
                {
                    // A stamp holds a limited number of regions. A later hop adds its own destination again.
                    if regions.len() >= REGIONS_MAX {
                        regions.pop_first();
                    }
                    regions.insert(there.clone());
                }
            }
        }
    }
    reading
}

/// The sender's filter, which decides whether a batch is sent to one destination.
#[derive(Clone, Debug)]
pub(crate) struct SendFilter {
    pub(crate) destination: Region,
    /// Batches that begin below this offset predate the link.
    pub(crate) begin: Offset,
}

impl SendFilter {
    /// Returns why a batch is not sent. Residency is checked first, because it reveals the least about the batch.
    fn skip_reason(&self, piece: &Piece, expired_before: Option<UnixMs>) -> Option<SkipReason> {
        let Piece::Batch { base, stamp, batch, .. } = piece else {
            return None;
        };
        let expires = batch.header().expire_at;
        if !stamp.allowed.contains(&self.destination) {
            Some(SkipReason::Residency)
        } else if !stamp.regions.contains(&self.destination) {
            Some(SkipReason::Narrowed)
        } else if *base < self.begin {
            Some(SkipReason::BeforeLink)
        } else if expires != UnixMs(0) && expired_before.is_some_and(|now| expires < now) {
            Some(SkipReason::Expired)
        } else {
            None
        }
    }

    /// Converts a piece into a frame item: the batch itself, or a skip.
    pub(crate) fn item(&self, piece: Piece, expired_before: Option<UnixMs>) -> Item {
        if let Some(reason) = self.skip_reason(&piece, expired_before).filter(|_| !planted!(ShipsNarrowed)) {
            return Item::Skip(piece.skipped(reason));
        }
        match piece.into_shipped() {
            Ok(shipped) => Item::Batch(shipped),
            Err(hole) => Item::Skip(hole),
        }
    }
}

/// Iterates over the batches of a frame that must not be stored in region `here`.
pub(crate) fn forbidden_batches<'a>(frame: &'a Frame, here: &'a Region) -> impl Iterator<Item = &'a Item> {
    frame.items().iter().filter(move |item| match item {
        Item::Batch(shipped) => !shipped.stamp.admits(here),
        Item::Skip(_) => false,
    })
}

#[cfg(test)]
mod tests {
    use meridian_model::batch::{Batch, BatchBuilder, Codec};
    use meridian_model::{Head, Message, Stamp};

    use super::*;

    fn region(name: &str) -> Region {
        Region::parse(name).expect("a region")
    }

    /// A batch stored when its namespace had only one region.
    fn stored(named: &[&str], appended_at: u64) -> Piece {
        let named: Vec<Region> = named.iter().map(|name| region(name)).collect();
        let mut builder = BatchBuilder::new(Codec::None).regions(&named);
        builder.push(&Message::new("m"));
        let batch: Batch = builder.build().expect("a batch");
        let allowed = RegionSet::only([&region("eu"), &region("us")]);
        let stamp = Stamp { regions: RegionSet::only([&region("eu")]), allowed };
        Piece::Batch { base: Offset(0), appended_at: UnixMs(appended_at), stamp, batch, after: Head([1; 32]) }
    }

    /// Whether the batch is sent to region `there`.
    fn gets(there: &str, from: ShipFrom, piece: Piece) -> bool {
        let reading =
            Reading { session: 0, from: Offset(0), before: None, pieces: vec![piece], expired_before: None };
        match backfill(&region(there), from, reading).pieces.remove(0) {
            Piece::Batch { stamp, .. } => stamp.admits(&region(there)),
            Piece::Hole(skip) => {
                assert_eq!(skip.reason, SkipReason::BeforeLink);
                false
            }
        }
    }

    #[test]
    fn backfill_sends_old_batches_to_an_added_region() {
        assert!(gets("us", ShipFrom::Retained, stored(&[], 5)));
        assert!(gets("us", ShipFrom::Retained, stored(&["us", "eu"], 5)));
        assert!(gets("us", ShipFrom::Time(UnixMs(5)), stored(&[], 5)));
    }

    /// GEO-5.
    #[test]
    fn backfill_respects_residency_publisher_regions_and_start_time() {
        assert!(!gets("ap", ShipFrom::Retained, stored(&[], 5)), "it may not be there");
        assert!(!gets("us", ShipFrom::Retained, stored(&["eu"], 5)), "its publisher named others");
        assert!(!gets("us", ShipFrom::Time(UnixMs(6)), stored(&[], 5)), "it is older than the link says");
    }
}
