//! Regions that an operator has marked as lost.
//!
//! Their links stay and replicate whenever the other end is reachable, and nothing is truncated. Retention,
//! cross-region acks and causal tokens stop waiting for them.

use meridian_machine::{Effect, Table};
use meridian_model::{Region, UnixMs};
use serde::{Deserialize, Serialize};

use super::row::{Stored, join_key};
use super::{ControlDone, ControlMachine, ControlRefusal, link};

/// The row of a lost region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LostRegion {
    pub(super) region: Region,
    /// When it was marked as lost.
    pub(super) since: UnixMs,
}

impl Stored for LostRegion {
    const TABLE: Table = Table::LostRegion;

    fn key(&self) -> Vec<u8> {
        join_key(&[self.region.name()])
    }
}

impl ControlMachine {
    /// When a region was marked as lost, or `None` if it is not.
    pub fn lost_since(&self, region: &Region) -> Option<UnixMs> {
        self.lost.get(region).copied()
    }

    /// Idempotent: the first timestamp is kept.
    pub(super) fn set_region_lost(
        &mut self,
        region: &Region,
        lost: bool,
        effects: &mut Vec<Effect>,
    ) -> Result<ControlDone, ControlRefusal> {
        if self.link(region).is_none() {
            return Err(ControlRefusal::not_found(link::resource(region)));
        }
        match lost {
            false => self.clear_region_lost(region, effects),
            true if self.lost.contains_key(region) => {}
            true => {
                let row = LostRegion { region: region.clone(), since: self.core.last_stamp };
                effects.push(row.put());
                self.lost.insert(row.region, row.since);
            }
        }
        Ok(ControlDone::Changed)
    }

    pub(super) fn clear_region_lost(&mut self, region: &Region, effects: &mut Vec<Effect>) {
        if let Some(since) = self.lost.remove(region) {
            effects.push(LostRegion { region: region.clone(), since }.delete());
        }
    }
}
