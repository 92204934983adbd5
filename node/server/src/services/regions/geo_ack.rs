//! Geo acks: waits until other regions have a message that was published in this region.

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_api::{Origins, ReadCommitted, ReadError, ReadOrigin};
use meridian_cluster::failures::{of_origins, of_read};
use meridian_control::ControlMachine;
use meridian_geo_link::RemoteWatermarks;
use meridian_geo_protocol::shipper::Piece;
use meridian_model::link::{Link, ShipFrom};
use meridian_model::{GroupId, LogId, Offset, Region, RegionSet, Stamp, TopicName, UnixMs};
use meridian_proto::v1::{AwaitRegionsRequest, AwaitRegionsResponse, ErrorReason, Failure};
use tokio::time::Instant;

use super::{RegionsHandler, until};
use crate::services::errors::partition_name;

/// Interval for checking that this node still leads the partition.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The attributes of a message that decide where links replicate it.
struct PublishedMessage {
    log: LogId,
    offset: Offset,
    appended_at: UnixMs,
    /// Its destination regions and allowed regions at the time it was stored.
    stamp: Stamp,
    /// The regions that its publisher named, if any.
    named: Vec<String>,
    /// The expiry time; 0 means never.
    expire_at: UnixMs,
}

/// A message's destination regions, other than this one.
#[derive(Default)]
struct Destinations {
    /// Regions that this region replicates to directly, and which therefore report their watermarks to it.
    direct: Vec<Region>,
    /// Regions that report nothing to this one, because another region replicates to them or this one no longer does.
    indirect: Vec<Region>,
    /// Regions that an operator has marked as lost. They are not waited for.
    lost: Vec<Region>,
}

impl RegionsHandler {
    /// Waits, at the leader, until enough regions have the message. Fails if the required confirmations can never
    /// arrive.
    pub(super) async fn await_geo_ack(
        &self,
        topic: &TopicName,
        group: GroupId,
        request: &AwaitRegionsRequest,
    ) -> Result<AwaitRegionsResponse, Failure> {
        let until = until(request.wait_ms_max);
        let message = self.published(group, Offset(request.offset)).await?;
        let destinations =
            self.routing.control.with_state(|machine| Destinations::of(machine, topic, &message));
        // A cluster that has no region has no destinations.
        let destinations = destinations.flatten().unwrap_or_default();
        destinations.check_confirmable(topic, request.regions_min as usize)?;
        let no_links = || {
            let why = format!("the geo links of node {} have not started yet; retry", self.routing.own.0);
            Failure::new(ErrorReason::Unavailable, why)
        };
        let arrivals =
            self.links.borrow().as_ref().map(|work| work.senders.arrivals().clone()).ok_or_else(no_links)?;
        let mut changes = arrivals.watch();
        loop {
            changes.mark_unchanged();
            let answer = destinations.answer(&arrivals, &message, request.regions_min as usize);
            self.check_still_replicated(group, &message)?;
            if answer.enough || Instant::now() >= until {
                return Ok(answer);
            }
            if self.registry.get(group).is_none_or(|group| !group.is_leader()) {
                // The other regions now report to the new leader.
                return Err(Failure::new(
                    ErrorReason::Unavailable,
                    format!("{} has a new leader; retry", partition_name(&self.routing, group)),
                ));
            }
            let look = tokio::time::sleep_until(until.min(Instant::now() + POLL_INTERVAL));
            tokio::select! {
                _ = changes.changed() => {}
                () = look => {}
            }
        }
    }

    /// Reads the message at `offset` the way a link does.
    async fn published(&self, group: GroupId, offset: Offset) -> Result<PublishedMessage, Failure> {
        let bounds = self.registry.bounds(group).map_err(|error| of_read(&error))?;
        let (start, end) = (bounds.start, bounds.end);
        let beyond = || of_read(&ReadError::OutOfRange { offset, start, end });
        let replica = self.registry.get(group).filter(|_| (start..end).contains(&offset));
        let log = replica.and_then(|group| group.view().partition(|machine| machine.log_at(offset)));
        let log = log.ok_or_else(beyond)?;
        let read = ReadOrigin { session: 0, from: offset, bytes: 1, expired_before: None };
        let reading =
            self.registry.read_origin(group, log, read).await.map_err(|error| of_origins(&error))?;
        match reading.pieces.into_iter().next() {
            Some(Piece::Batch { appended_at, stamp, batch, .. }) => {
                let (expire_at, named) = (batch.header().expire_at, batch.header().regions.clone());
                Ok(PublishedMessage { log, offset, appended_at, stamp, named, expire_at })
            }
            Some(Piece::Hole(_)) => {
                let why = format!(
                    "message {} of {} was published in another region or is no longer retained; \
                     send the request to the region where it was published",
                    offset.0,
                    partition_name(&self.routing, group)
                );
                Err(Failure::invalid("offset", why))
            }
            None => Err(beyond()),
        }
    }

    /// Fails if links no longer replicate the message, because a region's watermark may then pass it without the region
    /// having it.
    fn check_still_replicated(&self, group: GroupId, message: &PublishedMessage) -> Result<(), Failure> {
        let gone = |what| {
            let why = format!(
                "message {} of {} {what}; it is unknown which regions received it",
                message.offset.0,
                partition_name(&self.routing, group)
            );
            Err(Failure::new(ErrorReason::OutOfRange, why))
        };
        let Some(replica) = self.registry.get(group) else { return Ok(()) };
        let expired = |now: UnixMs| message.expire_at != UnixMs(0) && message.expire_at < now;
        match replica.destructive_time() {
            _ if replica.view().applied().start > message.offset => gone("was removed by retention"),
            Some(now) if expired(now) => gone("has expired"),
            _ => Ok(()),
        }
    }
}

impl Destinations {
    fn of(machine: &ControlMachine, topic: &TopicName, message: &PublishedMessage) -> Option<Self> {
        let here = machine.region()?;
        // Regions that were added to the namespace later also receive the retained messages.
        let configured = machine.namespace_regions(topic.tenant(), topic.namespace());
        let now = configured.map_or_else(
            || RegionSet::only([here]),
            |configured| configured.regions.narrowed(&message.named),
        );
        let (RegionSet::Only(then), RegionSet::Only(now)) = (&message.stamp.regions, now) else {
            return None;
        };
        let meant: BTreeSet<&Region> = then.iter().chain(&now).collect();
        let may = |region: &&Region| *region != here && message.stamp.allowed.contains(region);
        let shipped_to = machine.downstreams_of(here, topic.tenant(), topic.namespace());
        let mut destinations = Self::default();
        for region in meant.into_iter().filter(may) {
            let among = match machine.link(region) {
                _ if machine.lost_since(region).is_some() => &mut destinations.lost,
                _ if !shipped_to.contains(&region) => &mut destinations.indirect,
                Some(link) if is_older(message, link) => continue,
                _ => &mut destinations.direct,
            };
            among.push(region.clone());
        }
        Some(destinations)
    }

    /// Fails if `regions_min` regions cannot confirm the message. 0 means all destinations.
    fn check_confirmable(&self, topic: &TopicName, regions_min: usize) -> Result<(), Failure> {
        let (left, lost) = (self.direct.len(), self.lost.first());
        if let Some(region) = lost.filter(|_| regions_min > left && regions_min <= left + self.lost.len()) {
            let why = format!(
                "region {region} is marked as lost: only {left} other regions can confirm this message of topic {topic}"
            );
            return Err(Failure::new(ErrorReason::RegionLost, why).with("region", region));
        }
        if regions_min > self.direct.len() {
            let why = format!("only {left} other regions can confirm this message of topic {topic}");
            return Err(Failure::invalid("regions_min", why));
        }
        match self.indirect.first() {
            Some(region) if regions_min == 0 => {
                let why = format!(
                    "region {region} cannot confirm the message: \
                     this region does not replicate topic {topic} to it directly"
                );
                Err(Failure::new(ErrorReason::Conflict, why).with("region", region))
            }
            _ => Ok(()),
        }
    }

    fn answer(
        &self,
        arrivals: &RemoteWatermarks,
        message: &PublishedMessage,
        regions_min: usize,
    ) -> AwaitRegionsResponse {
        let has = |region: &&Region| {
            arrivals.of(message.log, region).is_some_and(|watermark| watermark > message.offset)
        };
        let (reached, missing): (Vec<&Region>, Vec<&Region>) = self.direct.iter().partition(has);
        let enough = match regions_min {
            0 => missing.is_empty(),
            min => reached.len() >= min,
        };
        let names = |regions: Vec<&Region>| regions.into_iter().map(ToString::to_string).collect();
        AwaitRegionsResponse { enough, reached: names(reached), missing: names(missing) }
    }
}

/// Whether the link skips the message because it replicates only from a later time.
fn is_older(message: &PublishedMessage, link: &Link) -> bool {
    matches!(link.ship_from, ShipFrom::Time(time) if message.appended_at < time)
}
