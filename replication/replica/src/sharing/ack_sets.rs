//! Translates settled local offsets into ack sets of origin offsets, which every region understands.

use std::collections::BTreeMap;

use meridian_api::ReadError;
use meridian_geo_protocol::{AckSet, Skip};
use meridian_machine::acking::{self, OriginRange};
use meridian_machine::command::{PartitionCommand, SettlePart, SharingCommand, StartAt, SubscriptionCommand};
use meridian_machine::partition::{OriginBatch, OriginSkip};
use meridian_machine::{Provenance, Table};
use meridian_model::{LogId, Offset, OffsetRange, OffsetRanges, SubscriptionId};
use meridian_raft::ProposeError;
use meridian_storage::Family;
use meridian_storage::keys::state;

use crate::Partition;

/// Rows of skips in one read.
const SKIPS_AT_ONCE: usize = 1_024;

impl Partition<'_> {
    /// The command to propose for `command`. For a shared subscription it also carries the ack sets for other
    /// regions.
    pub(crate) async fn with_ack_sets(
        &self,
        command: SubscriptionCommand,
    ) -> Result<PartitionCommand, ProposeError> {
        let is_shared =
            |id: SubscriptionId| self.view().partition(|machine| machine.shared(id).is_some()) == Some(true);
        let unread = |error: ReadError| ProposeError::Unavailable(error.to_string());
        match command {
            SubscriptionCommand::Settle { stamp, parts } if parts.iter().any(|part| is_shared(part.id)) => {
                let mut acks = Vec::with_capacity(parts.len());
                for part in &parts {
                    let ranges = if is_shared(part.id) { self.acked_by(part) } else { OffsetRanges::new() };
                    acks.push(self.ack_set_of(&ranges).await.map_err(unread)?);
                }
                Ok(SharingCommand::Acked { acks, of: SubscriptionCommand::Settle { stamp, parts } }.into())
            }
            SubscriptionCommand::Moved { id, destination, through_sequence, .. } if is_shared(id) => {
                let arrived = self.view().partition(|machine| {
                    let (mut places, view) = (OffsetRanges::new(), machine.subscription(id)?);
                    let (_, letters) = view.outbox().find(|(to, _)| *to == destination)?;
                    for (_, place) in letters.letters.range(..=through_sequence) {
                        places.insert(OffsetRange::one(place.offset));
                    }
                    Some(places)
                });
                let acks =
                    vec![self.ack_set_of(&arrived.flatten().unwrap_or_default()).await.map_err(unread)?];
                Ok(SharingCommand::Acked { acks, of: command }.into())
            }
            SubscriptionCommand::Seek { stamp, id, to } if is_shared(id) => {
                let settled = match to {
                    StartAt::Offset { offset, .. } => self.acks_below(offset).await.map_err(unread)?,
                    StartAt::Earliest | StartAt::Latest => AckSet::default(),
                };
                Ok(SharingCommand::BeginEpoch { stamp, id, above: 0, seek: Some((to, settled)) }.into())
            }
            command => Ok(PartitionCommand::Subscription(command)),
        }
    }

    /// The offsets that a settlement acks, in the main and the delayed cursor.
    fn acked_by(&self, part: &SettlePart) -> OffsetRanges {
        let (settlement, mut acked) = (&part.settlement, OffsetRanges::new());
        if let Some(below) = settlement.cumulative {
            let unsettled = self.view().partition(|machine| {
                let view = machine.subscription(part.id)?;
                Some(view.settled().absent_in(OffsetRange::new(view.floor(), below)))
            });
            for range in unsettled.flatten().unwrap_or_default() {
                acked.insert(range);
            }
            // Passed messages are still pending in the delayed cursor.
            for range in &settlement.delayed.passed {
                acked.remove(*range);
            }
        }
        let delayed = settlement.delayed.acked.iter().map(|delayed| delayed.range);
        for range in settlement.acked.iter().copied().chain(delayed) {
            acked.insert(range);
        }
        acked
    }

    /// The ack set that tells other regions that these local messages are acked.
    async fn ack_set_of(&self, ranges: &OffsetRanges) -> Result<AckSet, ReadError> {
        let mut told = AckSet::default();
        for range in ranges.iter() {
            let named = self.named(range).await?;
            self.view().partition(|machine| acking::acks(machine, range, &named, &mut told));
        }
        let own = self.view().partition(|machine| machine.own_logs().map(|own| own.log).collect::<Vec<_>>());
        let own = own.unwrap_or_default();
        let foreign: Vec<(LogId, OffsetRange)> = told
            .logs()
            .filter(|(log, _)| !own.contains(log))
            .filter_map(|(log, ranges)| {
                let (first, last) = (ranges.iter().next()?, ranges.iter().next_back()?);
                Some((log, OffsetRange::new(first.from, last.to)))
            })
            .collect();
        if !foreign.is_empty() {
            self.view().written().await?;
        }
        for (log, span) in foreign {
            let number = self.view().partition(|machine| machine.origin(log).map(|origin| origin.number));
            if let Some(number) = number.flatten() {
                acking::bridge(&mut told, log, &self.skips(number, span).await?);
            }
        }
        Ok(told)
    }

    /// The skips of origin log `number` within and next to `span`.
    async fn skips(&self, number: u32, span: OffsetRange) -> Result<Vec<Skip>, ReadError> {
        let range = |from, to| {
            let key = |offset| OriginBatch::key(number, offset);
            state::range(self.id(), Table::OriginSkip, &key(from), &key(to))
        };
        let below = range(Offset(0), span.from);
        let (mut skips, mut next) = (Vec::new(), span.from);
        loop {
            let (below, onward) = (below.clone(), range(next, span.to.plus(1)));
            let with_below = skips.is_empty();
            let read = self.disk().read(move |engine| {
                let last = if with_below { engine.last(Family::State, &below)? } else { None };
                Ok((last, engine.scan(Family::State, &onward, SKIPS_AT_ONCE, usize::MAX)?))
            });
            let (last, page) = read.await.map_err(|error| ReadError::Disk(error.to_string()))?;
            for (key, value) in last.iter().chain(&page) {
                let malformed = || self.view().damaged("a skip row of an origin log is malformed");
                let (_, _, key) = state::decode(key).map_err(|_| malformed())?;
                let (_, OriginSkip(skip)) = OriginSkip::decode(key, value).map_err(|_| malformed())?;
                next = skip.range.to;
                skips.push(skip);
            }
            if page.len() < SKIPS_AT_ONCE {
                return Ok(skips);
            }
        }
    }

    /// The ack set of all messages below local offset `place`.
    pub async fn acks_below(&self, place: Offset) -> Result<AckSet, ReadError> {
        let seen = self.view().partition(|machine| {
            let ends = machine.origins().map(|origin| (origin.log, origin.coverage.watermark));
            (machine.end(), ends.collect::<BTreeMap<LogId, Offset>>())
        });
        let (end, ends) = seen.unwrap_or_default();
        let (mut first, mut next) = (BTreeMap::<u32, OriginRange>::new(), place);
        // Find each origin log's first message from `place` on. Its later messages are certain to be above `place`.
        while next < end && first.len() < ends.len() {
            let page = self.view().rows_from(next, end).await?;
            let Some((base, last)) = page.last() else {
                return Err(self.view().damaged("an index row is missing"));
            };
            let to = base.plus(u64::from(last.count));
            for (base, row) in &page {
                let Provenance::Origin { number, .. } = row.provenance else { continue };
                let within = OffsetRange::new(next.max(*base), base.plus(u64::from(row.count)));
                if !within.is_empty() && !first.contains_key(&number) {
                    let row = [(*base, *row)];
                    let named = self.view().partition(|machine| acking::named(machine, &row, within));
                    first.extend(named.and_then(|named| named.first().copied()).map(|named| (number, named)));
                }
            }
            next = to;
        }
        let first: Vec<OriginRange> = first.into_values().collect();
        Ok(self.view().partition(|machine| acking::below(machine, place, &first, ends)).unwrap_or_default())
    }
}
