//! One run: machine and model side by side, compared and restored after every command.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use meridian_model::{Head, LogId, Offset, Stamp, UnixMs};

use super::coverage::Coverage;
use super::model::{From, Known, Model, Part, Stored, What};
use super::operation::Sources;
use super::{CELL, SMALL, operation, ship};
use crate::command::{PartitionCommand, PartitionPolicy, append_batch_at};
use crate::partition::{OriginBatch, OriginSkip, OriginView, PartitionMachine};
use crate::{Command, Effect, EntryId, IndexRow, Provenance, Row, Table};

pub(super) const LOG: LogId = LogId::from_u128(0xfeed);
const SEGMENT_ENTRIES: u64 = 6;

/// What the effects leave on disk.
#[derive(Clone, Default)]
pub(super) struct Disk {
    pub(super) rows: BTreeMap<(Table, Vec<u8>), Vec<u8>>,
    pub(super) index: BTreeMap<Offset, IndexRow>,
    pub(super) entries: BTreeMap<u64, Bytes>,
}

impl Disk {
    /// Writes the effects of one entry, and refuses what no entry should do.
    pub(super) fn write(&mut self, at: EntryId, effects: &[Effect]) -> Result<(), String> {
        let mut touched = BTreeSet::new();
        for effect in effects {
            match effect {
                Effect::Put(row) => {
                    ensure(touched.insert((row.table, row.key.clone())), || format!("{row:?} put twice"))?;
                    self.rows.insert((row.table, row.key.clone()), row.value.clone());
                }
                Effect::Delete { table, key } => {
                    ensure(touched.insert((*table, key.clone())), || format!("{table:?} deleted too"))?;
                    let known = self.rows.remove(&(*table, key.clone())).is_some();
                    ensure(known, || format!("nothing in {table:?}"))?;
                }
                Effect::DeleteRange { table, from, to } => {
                    ensure(from < to, || format!("an empty range of {table:?}"))?;
                    let within = |key: &(Table, Vec<u8>)| key.0 == *table && (from..to).contains(&&key.1);
                    self.rows.retain(|key, _| !within(key));
                }
                Effect::Index { base, row } => {
                    ensure(row.index == at.index, || format!("{row:?} at {at:?}"))?;
                    ensure(self.index.insert(*base, *row).is_none(), || format!("offset {base} again"))?;
                }
                Effect::SegmentClosed { .. } => {}
                Effect::Trimmed { start, at } => {
                    self.index = self.index.split_off(start);
                    self.entries = self.entries.split_off(&(at.index + 1));
                }
            }
        }
        Ok(())
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = Row> {
        self.rows.iter().map(|((table, key), value)| Row {
            table: *table,
            key: key.clone(),
            value: value.clone(),
        })
    }

    fn of(&self, table: Table) -> impl Iterator<Item = (&[u8], &[u8])> {
        let all = (table, Vec::new())..;
        let rows = self.rows.range(all).take_while(move |((of, _), _)| *of == table);
        rows.map(|((_, key), value)| (&key[..], &value[..]))
    }

    pub(super) fn batches(&self, of: u32) -> Vec<OriginBatch> {
        let rows = self.of(Table::OriginBatch).map(|(key, value)| OriginBatch::decode(key, value));
        rows.flatten().filter(|(number, _)| *number == of).map(|(_, batch)| batch).collect()
    }

    pub(super) fn skips(&self, of: u32) -> Vec<OriginSkip> {
        let rows = self.of(Table::OriginSkip).map(|(key, value)| OriginSkip::decode(key, value));
        rows.flatten().filter(|(number, _)| *number == of).map(|(_, skip)| skip).collect()
    }

    pub(super) fn bytes_of(&self, row: &IndexRow) -> Result<Bytes, String> {
        let entry = self.entries.get(&row.index).ok_or("an entry that is not kept")?;
        append_batch_at(entry, row.position).map_err(|why| why.to_string())
    }
}

pub(super) struct Run {
    pub(super) model: Model,
    pub(super) machine: PartitionMachine,
    pub(super) disk: Disk,
    pub(super) sources: Sources,
    index: u64,
}

/// Runs a tape, one command for each of its cells.
pub(super) fn run(tape: &[[u8; CELL]], met: &mut Coverage) -> Result<(), String> {
    let mut run = Run::new(met)?;
    for cell in tape {
        let command = operation::command(cell, &run.model, &mut run.sources, met);
        run.step(command, met)?;
        if cell[CELL - 1] % 3 == 0 {
            run.restore()?;
        }
    }
    run.restore()?;
    run.compare_all()?;
    ship::check(&run, met)
}

impl Run {
    pub(super) fn new(met: &mut Coverage) -> Result<Self, String> {
        let mut run = Run {
            model: Model::new(LOG, SMALL, SEGMENT_ENTRIES),
            machine: PartitionMachine::with_bounds(LOG, SMALL),
            disk: Disk::default(),
            sources: Sources::default(),
            index: 0,
        };
        let policy = PartitionPolicy {
            segment_bytes: u64::MAX,
            segment_entries: SEGMENT_ENTRIES,
            ..PartitionPolicy::default()
        };
        run.step(Some(PartitionCommand::SetPolicy { stamp: UnixMs(0), control_index: 0, policy }), met)?;
        Ok(run)
    }

    pub(super) fn step(
        &mut self,
        command: Option<PartitionCommand>,
        met: &mut Coverage,
    ) -> Result<(), String> {
        self.index += 1;
        let index = self.index;
        self.apply(index, command.clone(), met).map_err(|why| format!("at {index}: {command:?}: {why}"))
    }

    fn apply(
        &mut self,
        index: u64,
        command: Option<PartitionCommand>,
        met: &mut Coverage,
    ) -> Result<(), String> {
        let at = EntryId { term: 1 + index / 50, index };
        let mut effects = Vec::new();
        match command {
            None => {
                self.model.skip(index);
                self.machine.skip(at, &mut effects);
            }
            Some(command) => {
                let entry = Command::Partition(command).encode();
                let Ok(Command::Partition(command)) = Command::decode(entry.clone()) else {
                    return Err("does not decode".into());
                };
                let bytes = entry.len() as u64;
                self.disk.entries.insert(index, entry);
                let expected = self.model.apply(index, &command, met);
                let got = self.machine.apply(at, bytes, &command, &mut effects);
                ensure(got == expected, || format!("{got:?}, the model says {expected:?}"))?;
            }
        }
        self.disk.write(at, &effects)?;
        self.compare()?;
        if index.is_multiple_of(8) {
            self.compare_all()?;
        }
        Ok(())
    }

    /// The rows are the whole state.
    fn restore(&self) -> Result<(), String> {
        let restored = PartitionMachine::restore_with_bounds(LOG, self.disk.rows(), SMALL);
        let restored = restored.map_err(|why| format!("at {}: {why}", self.index))?;
        ensure(restored == self.machine, || {
            format!("at {}: restored {restored:?}, live {:?}", self.index, self.machine)
        })
    }

    fn compare(&self) -> Result<(), String> {
        let (machine, model) = (&self.machine, &self.model);
        let same = |what: &str, same: bool| ensure(same, || format!("{what} differs"));
        same("start", machine.start() == Offset(model.start))?;
        same("end", machine.end() == Offset(model.end))?;
        same("head", machine.head() == model.head)?;
        same("sealed", machine.sealed() == model.sealed)?;
        same("delayed", machine.delayed_messages() == model.delayed)?;
        same("region", machine.region() == model.here.as_ref())?;
        same("stamp in force", machine.stamp_in_force() == model.replicated.as_ref())?;
        same("regions' index", machine.regions_control_index() == model.control_index)?;
        self.compare_producers()?;
        same("logs", machine.origins().map(|view| view.log).eq(model.known.keys().copied()))?;
        machine.origins().try_for_each(|view| self.compare_origin(&view, &model.known[&view.log]))
    }

    /// All rows, which takes a while: not after every command.
    fn compare_all(&self) -> Result<(), String> {
        self.compare_index()?;
        self.machine.origins().try_for_each(|view| self.compare_rows(&view, &self.model.known[&view.log]))
    }

    /// LOG-5: what comes from elsewhere is no part of what anybody publishes here.
    fn compare_producers(&self) -> Result<(), String> {
        let next = self.model.sent.last().map(|(first, count, _)| first + u64::from(*count));
        let known = self.machine.producer(operation::PRODUCER).map(|view| view.next_sequence);
        let expected = usize::from(next.is_some());
        ensure(known == next && self.machine.producers_count() == expected, || {
            format!("producer at {known:?}, the model says {next:?}")
        })
    }

    /// LOG-4: each row is of the batch that was stored there, and finds it in its entry.
    fn compare_index(&self) -> Result<(), String> {
        let stored = || self.model.log.iter().filter(|stored| stored.base >= self.model.start);
        ensure(self.disk.index.len() == stored().count(), || "not as many index rows".into())?;
        let mut seen = BTreeSet::new();
        for (Stored { index, base, count, batch, at, head, from }, (offset, row)) in
            stored().zip(&self.disk.index)
        {
            let expected = (*base, *index, *count, *at, *head);
            let got = (offset.0, row.index, row.count, row.stamp, row.head);
            ensure(got == expected, || format!("index row {got:?}, the model says {expected:?}"))?;
            let bytes = self.disk.bytes_of(row)?;
            ensure(bytes == *batch.bytes(), || format!("other bytes at {base}"))?;
            let provenance = self.known_from(row.provenance)?;
            ensure(provenance == *from, || format!("{base} is of {provenance:?}, not {from:?}"))?;
            if let From::Log(log, offset) = from {
                ensure(seen.insert((*log, *offset)), || format!("{log} {offset} is here twice"))?;
            }
        }
        Ok(())
    }

    fn known_from(&self, provenance: Provenance) -> Result<From, String> {
        Ok(match provenance {
            Provenance::Unstamped => From::Here(None),
            Provenance::Stamped(number) => {
                let stamp: &Stamp = self.machine.stamp(number).ok_or("a stamp that is forgotten")?;
                From::Here(Some(stamp.clone()))
            }
            Provenance::Origin { number, offset } => {
                From::Log(self.machine.origin_of(number).ok_or("a log that is forgotten")?, offset.0)
            }
        })
    }

    /// GEO-1, GEO-3: rows account for every offset of the log, as it truly is, once, from where they were trimmed.
    fn compare_origin(&self, view: &OriginView<'_>, known: &Known) -> Result<(), String> {
        let row = view.coverage;
        let got = (view.number, &row.origin, &row.upstream, row.epoch.0, row.closed, row.halted);
        let expected =
            (known.number, &known.origin, &known.upstream, known.epoch, known.closed.is_some(), known.halted);
        ensure(got == expected, || format!("{got:?}, the model says {expected:?}"))?;
        let got = (row.watermark.0, row.unverified, row.residency_violations);
        let expected = (known.watermark(), known.unverified(), known.violations);
        ensure(got == expected, || format!("covered {got:?}, the model says {expected:?}"))?;
        let trimmed = known.parts.iter().filter(|part| part.index <= self.model.boundary);
        let start = trimmed.clone().next_back().map_or(0, |part| part.to);
        let mut unverified = trimmed.filter(|part| matches!(part.what, What::Skip(_, false)));
        let unverified = unverified.next_back().map_or(0, |part| part.to);
        let got = (view.start.0, view.start_unverified_to.0, view.start_head);
        let source = &self.sources.of(view.log).ok_or("a log that nobody made")?;
        let head = source.head_at(view.start).ok_or("no item ends at the start")?;
        ensure(got == (start, unverified, head), || format!("starts at {got:?}, not {start}, {unverified}"))?;
        ensure(source.head_at(row.watermark) == Some(row.head), || "another head".into())
    }

    fn compare_rows(&self, view: &OriginView<'_>, known: &Known) -> Result<(), String> {
        let kept = known.parts.iter().filter(|part| part.index > self.model.boundary);
        let batches = self.disk.batches(view.number);
        let skips = self.disk.skips(view.number);
        let counted = (view.batches, view.skips) == (batches.len() as u64, skips.len() as u64);
        ensure(counted, || "not as many rows as counted".into())?;
        let source = self.sources.of(view.log).ok_or("a log that nobody made")?;
        let (mut batches, mut skips) = (batches.into_iter(), skips.into_iter());
        for part @ Part { from, to, after, what, .. } in kept {
            let (got, head) = match what {
                What::Batch(here) => {
                    let batch = batches.next().ok_or("a batch without a row")?;
                    let row = self.disk.index.get(&batch.here).ok_or("a batch that is not here")?;
                    let truth = source.batch_at(batch.offset).ok_or("a batch that never was")?;
                    ensure(self.disk.bytes_of(row)? == *truth.batch.bytes(), || format!("not {part:?}"))?;
                    ensure(batch.here.0 == *here, || format!("{batch:?} is at {here}"))?;
                    ((batch.range().from.0, batch.range().to.0), batch.after)
                }
                What::Skip(reason, verified) => {
                    let OriginSkip(skip) = skips.next().ok_or("a skip without a row")?;
                    ensure((skip.reason, skip.verified) == (*reason, *verified), || format!("{skip:?}"))?;
                    ((skip.range.from.0, skip.range.to.0), skip.after)
                }
            };
            let expected = ((*from, *to), Head(*after));
            ensure((got, head) == expected, || format!("{got:?}, the model says {part:?}"))?;
        }
        Ok(())
    }
}

pub(super) fn ensure(holds: bool, why: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(why()) }
}
