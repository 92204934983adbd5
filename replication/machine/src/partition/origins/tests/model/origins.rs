//! The model of opening, rerouting and closing origin logs.

use meridian_model::{LogId, Region};

use super::super::coverage::{Coverage, Met};
use super::{Known, Model};
use crate::command::OriginCommand;
use crate::partition::{OriginRefusal, PartitionReply};
use meridian_geo_protocol::RouteEpoch;
use meridian_model::{Head, Offset};

impl Model {
    pub(super) fn change(
        &mut self,
        index: u64,
        command: &OriginCommand,
        met: &mut Coverage,
    ) -> Result<PartitionReply, OriginRefusal> {
        match command {
            OriginCommand::SetRegions { control_index, here, replicated, .. } => {
                self.set_regions(*control_index, here, replicated.as_ref(), met)
            }
            OriginCommand::OpenOrigin { log, origin, upstream, epoch, .. } => {
                self.open(*log, origin, upstream, epoch.0, met)
            }
            OriginCommand::Reroute { log, upstream, epoch, .. } => self.reroute(*log, upstream, epoch.0, met),
            OriginCommand::CloseOrigin { log, epoch, .. } => self.close(index, *log, epoch.0, met),
            OriginCommand::Ingest { .. } => unreachable!("frames are judged elsewhere"),
        }
    }

    fn opened(&self, log: LogId) -> PartitionReply {
        let known = &self.known[&log];
        let head = known.parts.last().map_or(Head::initial(log), |part| Head(part.after));
        PartitionReply::OriginOpened { watermark: Offset(known.watermark()), head }
    }

    fn open(
        &mut self,
        log: LogId,
        origin: &Region,
        upstream: &Region,
        epoch: u64,
        met: &mut Coverage,
    ) -> Result<PartitionReply, OriginRefusal> {
        let refused = |met: &mut Coverage, condition, refusal| {
            met.met(condition);
            Err(refusal)
        };
        if self.sealed {
            return refused(met, Met::OpenSealed, OriginRefusal::Sealed);
        }
        let Some(here) = &self.here else {
            return refused(met, Met::OpenNoRegion, OriginRefusal::NoRegion);
        };
        if self.own.iter().any(|(_, own)| *own == log) || origin == here {
            return refused(met, Met::OpenOwn, OriginRefusal::Own);
        }
        match self.known.get_mut(&log) {
            Some(known) if known.origin != *origin => {
                return refused(met, Met::OpenOtherOrigin, OriginRefusal::OtherOrigin);
            }
            Some(known) if known.closed.is_some() && epoch <= known.epoch => {
                let current = RouteEpoch(known.epoch);
                return refused(met, Met::ReopenStale, OriginRefusal::StaleEpoch { current });
            }
            Some(known) if known.closed.is_some() => {
                met.met(Met::Reopened);
                (known.closed, known.epoch, known.upstream) = (None, epoch, upstream.clone());
            }
            Some(_) => met.met(Met::OpenedAgain),
            None => {
                self.make_room(met)?;
                met.met(Met::Opened);
                self.numbers += 1;
                let known = Known {
                    number: self.numbers,
                    origin: origin.clone(),
                    upstream: upstream.clone(),
                    epoch,
                    closed: None,
                    halted: None,
                    parts: Vec::new(),
                    violations: 0,
                };
                self.known.insert(log, known);
            }
        }
        Ok(self.opened(log))
    }

    /// Forgets the log that was closed first, of those of which nothing is kept, where there is no room.
    fn make_room(&mut self, met: &mut Coverage) -> Result<(), OriginRefusal> {
        if self.known.len() < self.bounds.origins_max {
            return Ok(());
        }
        let boundary = self.boundary;
        let gone = |known: &&LogId| self.known[known].parts.iter().all(|part| part.index <= boundary);
        let closed = self.known.keys().filter(|log| self.known[log].closed.is_some()).filter(gone);
        match closed.min_by_key(|log| self.known[log].closed).copied() {
            Some(log) => {
                met.met(Met::OpenForgetsClosed);
                self.known.remove(&log);
                Ok(())
            }
            None => {
                met.met(Met::OpenAtBound);
                Err(OriginRefusal::TooManyOrigins)
            }
        }
    }

    fn reroute(
        &mut self,
        log: LogId,
        upstream: &Region,
        epoch: u64,
        met: &mut Coverage,
    ) -> Result<PartitionReply, OriginRefusal> {
        if self.here.is_none() {
            met.met(Met::OpenNoRegion);
            return Err(OriginRefusal::NoRegion);
        }
        let Some(known) = self.known.get_mut(&log).filter(|known| known.closed.is_none()) else {
            met.met(Met::RerouteUnknown);
            return Err(OriginRefusal::Unknown);
        };
        if epoch < known.epoch || (epoch == known.epoch && *upstream != known.upstream) {
            met.met(Met::RerouteStale);
            return Err(OriginRefusal::StaleEpoch { current: RouteEpoch(known.epoch) });
        }
        met.met(Met::Rerouted);
        (known.epoch, known.upstream) = (epoch, upstream.clone());
        Ok(self.opened(log))
    }

    fn close(
        &mut self,
        index: u64,
        log: LogId,
        epoch: u64,
        met: &mut Coverage,
    ) -> Result<PartitionReply, OriginRefusal> {
        if self.here.is_none() {
            met.met(Met::OpenNoRegion);
            return Err(OriginRefusal::NoRegion);
        }
        let Some(known) = self.known.get_mut(&log) else {
            met.met(Met::CloseUnknown);
            return Err(OriginRefusal::Unknown);
        };
        if epoch < known.epoch {
            met.met(Met::CloseStale);
            return Err(OriginRefusal::StaleEpoch { current: RouteEpoch(known.epoch) });
        }
        met.met(Met::Closed);
        known.epoch = epoch;
        known.closed.get_or_insert(index);
        Ok(PartitionReply::OriginClosed)
    }
}
