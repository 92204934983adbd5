//! Applies the geo-replication commands that set regions and that open, reroute and close origin logs.

use meridian_geo_protocol::RouteEpoch;
use meridian_model::{LogId, Region, Stamp};

use super::origin::Origin;
use super::{Known, OriginRefusal, keys};
use crate::command::OriginCommand;
use crate::partition::{Bounds, PartitionMachine, PartitionReply};
use crate::{Effect, EntryId, Table};

impl PartitionMachine {
    pub(in crate::partition) fn apply_origin(
        &mut self,
        at: EntryId,
        command: &OriginCommand,
        effects: &mut Vec<Effect>,
    ) -> PartitionReply {
        let done = match command {
            OriginCommand::SetRegions { control_index, here, replicated, .. } => {
                self.set_regions(*control_index, here, replicated.as_ref())
            }
            OriginCommand::OpenOrigin { log, origin, upstream, epoch, .. } => {
                self.open_origin(*log, origin, upstream, *epoch)
            }
            OriginCommand::Reroute { log, upstream, epoch, .. } => {
                let route = (upstream.clone(), *epoch);
                self.of_a_region().and_then(|known| known.reroute(*log, route))
            }
            OriginCommand::CloseOrigin { log, epoch, .. } => {
                self.of_a_region().and_then(|known| known.close(at, *log, *epoch))
            }
            OriginCommand::Ingest { upstream, frame, .. } => {
                return PartitionReply::Ingested(self.ingest(at, upstream, frame, effects));
            }
        };
        done.unwrap_or_else(PartitionReply::OriginRefused)
    }

    fn of_a_region(&mut self) -> Result<&mut Known, OriginRefusal> {
        self.origins.known.as_deref_mut().ok_or(OriginRefusal::NoRegion)
    }

    fn set_regions(
        &mut self,
        control_index: u64,
        here: &Region,
        replicated: Option<&Stamp>,
    ) -> Result<PartitionReply, OriginRefusal> {
        let (start, end, most) = (self.start(), self.core.end, self.bounds.stamps_max);
        if replicated.is_some_and(|stamp| !stamp.fits()) {
            return Err(OriginRefusal::TooManyRegions);
        }
        let is_new = self.origins.known.is_none();
        let known = self.origins.known.get_or_insert_with(|| Box::new(Known::new(here.clone())));
        if known.coverage.here() != here {
            return Err(OriginRefusal::OtherRegion);
        }
        if control_index < known.control_index && !planted!(OldRegionsWin) {
            return Err(OriginRefusal::StaleControl { current: known.control_index });
        }
        if !known.stamps.set(replicated, end, start, most, &mut known.journal) {
            return Err(OriginRefusal::TooManyStamps);
        }
        known.control_index = control_index;
        let row = known.row();
        match is_new {
            true => known.journal.insert(Table::Regions, Vec::new(), row),
            false => known.journal.update(Table::Regions, Vec::new(), row),
        }
        Ok(PartitionReply::RegionsSet)
    }

    fn open_origin(
        &mut self,
        log: LogId,
        origin: &Region,
        upstream: &Region,
        epoch: RouteEpoch,
    ) -> Result<PartitionReply, OriginRefusal> {
        if self.core.sealed {
            return Err(OriginRefusal::Sealed);
        }
        let (is_own, bounds) = (self.own_log(log).is_some(), self.bounds);
        let known = self.of_a_region()?;
        if is_own || origin == known.coverage.here() {
            return Err(OriginRefusal::Own);
        }
        known.open(log, (origin, upstream, epoch), &bounds)
    }
}

impl Known {
    fn open(
        &mut self,
        log: LogId,
        (origin, upstream, epoch): (&Region, &Region, RouteEpoch),
        bounds: &Bounds,
    ) -> Result<PartitionReply, OriginRefusal> {
        let is_new = !self.logs.contains_key(&log);
        if is_new {
            self.make_room(bounds.origins_max)?;
        }
        self.coverage.open(log, origin.clone(), upstream.clone(), epoch)?;
        let number = self.next_number;
        let opened = self.logs.entry(log).or_insert_with(|| Origin::new(number, log));
        opened.closed_at = 0;
        if is_new {
            self.next_number += 1;
            if let Some(row) = self.coverage.row(log) {
                self.journal.insert(Table::Origin, keys::log(log), opened.encode(row));
            }
        }
        self.write(log);
        self.opened(log)
    }

    fn opened(&self, log: LogId) -> Result<PartitionReply, OriginRefusal> {
        let row = self.coverage.row(log).ok_or(OriginRefusal::Unknown)?;
        Ok(PartitionReply::OriginOpened { watermark: row.watermark, head: row.head })
    }

    /// At the limit, forgets the earliest closed log that has no retained rows. Its offsets could be stored again if it
    /// were reopened, but a log is closed permanently when it is deleted.
    fn make_room(&mut self, most: usize) -> Result<(), OriginRefusal> {
        if self.next_number == u32::MAX {
            return Err(OriginRefusal::TooManyOrigins);
        }
        if self.logs.len() < most {
            return Ok(());
        }
        let idle = self.logs.iter().filter(|(_, origin)| origin.closed_at > 0 && origin.kept.is_empty());
        let first = idle.min_by_key(|(_, origin)| origin.closed_at).map(|(log, _)| *log);
        let forgotten = first.ok_or(OriginRefusal::TooManyOrigins)?;
        self.coverage.forget(forgotten);
        self.logs.remove(&forgotten);
        self.journal.delete(Table::Origin, keys::log(forgotten));
        Ok(())
    }

    fn reroute(
        &mut self,
        log: LogId,
        (upstream, epoch): (Region, RouteEpoch),
    ) -> Result<PartitionReply, OriginRefusal> {
        self.coverage.reroute(log, upstream, epoch)?;
        self.write(log);
        self.opened(log)
    }

    fn close(&mut self, at: EntryId, log: LogId, epoch: RouteEpoch) -> Result<PartitionReply, OriginRefusal> {
        self.coverage.close(log, epoch)?;
        if let Some(origin) = self.logs.get_mut(&log).filter(|origin| origin.closed_at == 0) {
            origin.closed_at = at.index;
        }
        if planted!(CloseForgetsWatermark) {
            self.coverage.forget(log);
        }
        self.write(log);
        Ok(PartitionReply::OriginClosed)
    }
}
