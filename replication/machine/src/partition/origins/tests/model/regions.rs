//! The model of region settings and stamps.

use meridian_model::{Region, Stamp};

use super::super::coverage::{Coverage, Met};
use super::Model;
use crate::partition::{OriginRefusal, PartitionReply};

impl Model {
    pub(super) fn set_regions(
        &mut self,
        control_index: u64,
        here: &Region,
        replicated: Option<&Stamp>,
        met: &mut Coverage,
    ) -> Result<PartitionReply, OriginRefusal> {
        if self.here.as_ref().is_some_and(|known| known != here) {
            met.met(Met::RegionsElsewhere);
            return Err(OriginRefusal::OtherRegion);
        }
        if self.here.is_none() {
            met.met(Met::RegionsFirst);
            self.here = Some(here.clone());
        }
        if control_index < self.control_index {
            met.met(Met::RegionsStale);
            return Err(OriginRefusal::StaleControl { current: self.control_index });
        }
        if self.replicated.as_ref() == replicated {
            met.met(Met::RegionsSame);
            self.control_index = control_index;
            return Ok(PartitionReply::RegionsSet);
        }
        let is_new = replicated.is_some_and(|stamp| !self.stamps.iter().any(|(known, _)| known == stamp));
        // The one in force is needed no longer where no message that is kept could have it.
        let needed =
            |(stamp, _): &&(Stamp, u64)| Some(stamp) != self.replicated.as_ref() || self.end > self.start;
        if is_new && self.stamps.iter().filter(needed).count() >= self.bounds.stamps_max {
            met.met(Met::RegionsAtBound);
            return Err(OriginRefusal::TooManyStamps);
        }
        for (stamp, to) in &mut self.stamps {
            if Some(&*stamp) == self.replicated.as_ref() {
                *to = self.end;
            }
        }
        met.met(match replicated {
            None => Met::RegionsNone,
            Some(_) if is_new => Met::RegionsNew,
            Some(_) => Met::RegionsBack,
        });
        if let Some(stamp) = replicated.filter(|_| is_new) {
            self.stamps.push((stamp.clone(), 0));
        }
        (self.control_index, self.replicated) = (control_index, replicated.cloned());
        self.forget_stamps(met);
        Ok(PartitionReply::RegionsSet)
    }

    pub(super) fn forget_stamps(&mut self, met: &mut Coverage) {
        let (start, current, before) = (self.start, self.replicated.clone(), self.stamps.len());
        self.stamps.retain(|(stamp, to)| Some(stamp) == current.as_ref() || *to > start);
        if self.stamps.len() < before {
            met.met(Met::StampForgotten);
        }
    }
}
