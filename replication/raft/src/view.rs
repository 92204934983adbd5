//! The applied state of a group, which readers watch, search by offset or time, and read as batches.
//!
//! Index rows are written asynchronously. Until they are on disk, they are served from memory.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use meridian_api::{ReadError, StoredBatch};
use meridian_control::ControlMachine;
use meridian_machine::command::append_batch_at;
use meridian_machine::partition::PartitionMachine;
use meridian_machine::{Effect, IndexRow};
use meridian_model::limits::FRAME_BYTES_MAX;
use meridian_model::{GroupId, LogId, Offset, UnixMs};
use meridian_storage::keys::index;
use meridian_storage::{Disk, Family};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::digest::{Digests, StateDigest};
use crate::gap::{Gap, LostMessages};
use crate::log_store::LogStore;
use crate::types::Payload;
use crate::written::Written;

/// Index rows kept in memory although they are on disk.
const RECENT_ROWS: usize = 512;
/// Batches in one read.
const READ_BATCHES_MAX: usize = 512;

/// The state machine of a group.
pub enum Machine {
    /// A partition's state machine.
    Partition(Box<PartitionMachine>),
    /// The control group's state machine.
    Control(Box<ControlMachine>),
}

/// A summary of the applied state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// The last applied index. `None` before the first entry.
    pub index: Option<u64>,
    /// The log that newly published messages belong to.
    pub log: LogId,
    /// The first retained offset.
    pub start: Offset,
    /// The next offset.
    pub end: Offset,
    /// The head of the hash chain at `end`.
    pub head: [u8; 32],
    /// The timestamp of the last applied command.
    pub stamp: UnixMs,
    /// Bytes of stored batches.
    pub log_bytes: u64,
    /// Whether an installed snapshot is still ahead of the log. Nothing may be served until the log catches up.
    pub catching_up: bool,
}

#[derive(Default)]
struct Rows {
    rows: BTreeMap<Offset, IndexRow>,
    /// Rows at or above are only in memory.
    flushed_end: Offset,
}

/// The applied state of one replica. Shared between the machine store, which changes it, and readers.
pub struct GroupView {
    group: GroupId,
    disk: Disk,
    log: LogStore,
    machine: RwLock<Machine>,
    rows: RwLock<Rows>,
    applied: watch::Sender<Applied>,
    written: Written,
    digests: Digests,
    gap: Mutex<Option<Gap>>,
}

impl GroupView {
    pub(crate) fn new(
        group: GroupId,
        disk: Disk,
        log: LogStore,
        machine: Machine,
        catching_up: bool,
    ) -> Self {
        let log_id = match &machine {
            Machine::Partition(machine) => machine.log(),
            Machine::Control(_) => LogId::default(),
        };
        let applied = watch::Sender::new(Applied { log: log_id, catching_up, ..Applied::default() });
        let digests = Digests::default();
        let view = Self {
            group,
            disk,
            log,
            machine: RwLock::new(machine),
            rows: RwLock::default(),
            applied,
            written: Written::default(),
            digests,
            gap: Mutex::default(),
        };
        view.reset_rows();
        view
    }

    /// The state as it is now.
    pub fn applied(&self) -> Applied {
        *self.applied.borrow()
    }

    /// Subscribes to changes of the state.
    pub fn watch(&self) -> watch::Receiver<Applied> {
        self.applied.subscribe()
    }

    /// Whether any reader is subscribed.
    pub(crate) fn is_awaited(&self) -> bool {
        self.applied.receiver_count() > 0
    }

    pub(crate) fn remember_digest(&self, digest: StateDigest) {
        self.digests.remember(digest);
    }

    /// The last digests of the tables, oldest first: to be compared with those of other replicas at equal indexes.
    pub fn digests(&self) -> Vec<StateDigest> {
        self.digests.all()
    }

    /// Runs `look` on the state machine. Keep it short, because it blocks the applying of entries.
    pub fn machine<R>(&self, look: impl FnOnce(&Machine) -> R) -> R {
        look(&self.machine.read())
    }

    /// Runs `look` on the control state machine. `None` for a partition.
    pub fn control<R>(&self, look: impl FnOnce(&ControlMachine) -> R) -> Option<R> {
        match &*self.machine.read() {
            Machine::Control(machine) => Some(look(machine)),
            Machine::Partition(_) => None,
        }
    }

    /// Runs `look` on the partition's state machine. `None` for the control group.
    pub fn partition<R>(&self, look: impl FnOnce(&PartitionMachine) -> R) -> Option<R> {
        match &*self.machine.read() {
            Machine::Partition(machine) => Some(look(machine)),
            Machine::Control(_) => None,
        }
    }

    pub(crate) fn change<R>(&self, change: impl FnOnce(&mut Machine) -> R) -> R {
        change(&mut self.machine.write())
    }

    /// Makes an applied entry's index rows readable and its end visible.
    pub(crate) fn publish(&self, index: Option<u64>, effects: &[Effect], catching_up: bool) {
        {
            let mut rows = self.rows.write();
            for effect in effects {
                match effect {
                    Effect::Index { base, row } => drop(rows.rows.insert(*base, *row)),
                    Effect::Trimmed { at, start } => {
                        rows.rows = rows.rows.split_off(start);
                        self.gap.lock().take_if(|gap| gap.boundary <= at.index);
                    }
                    _ => {}
                }
            }
        }
        let mut applied = Applied { index, catching_up, ..Applied::default() };
        if let Machine::Partition(machine) = &*self.machine.read() {
            applied.log = machine.log();
            applied.start = machine.start();
            applied.end = machine.end();
            applied.head = machine.head();
            applied.stamp = machine.last_stamp();
            applied.log_bytes = match added_bytes(effects) {
                Some(added) => self.applied.borrow().log_bytes + added,
                None => machine.log_bytes(),
            };
        }
        self.applied.send_replace(applied);
    }

    /// Records that the index rows below `end` and the state rows of the entries through `index` are on disk.
    pub(crate) fn flushed(&self, end: Offset, index: u64) {
        self.written.through(index);
        let mut rows = self.rows.write();
        rows.flushed_end = rows.flushed_end.max(end);
        while rows.rows.len() > RECENT_ROWS {
            match rows.rows.first_key_value() {
                Some((base, row)) if base.plus(u64::from(row.count)) <= rows.flushed_end => {
                    let _ = rows.rows.pop_first();
                }
                _ => break,
            }
        }
    }

    /// Records that all rows are on disk, after opening or after installing a snapshot.
    pub(crate) fn reset_rows(&self) {
        let stands = self.partition(|machine| (machine.end(), machine.last_applied().index));
        let (end, index) = stands.unwrap_or_default();
        *self.rows.write() = Rows { rows: BTreeMap::new(), flushed_end: end };
        self.written.through(index);
    }

    /// Records as a gap the entries that the state machine refers to and that are at or below the snapshot boundary.
    /// Called after opening and after installing a snapshot.
    pub(crate) fn find_gap(&self, boundary: u64) {
        let start = self.partition(|machine| machine.start_boundary().map(|segment| segment.at.index));
        *self.gap.lock() = start.flatten().and_then(|start| Gap::between(start, boundary));
    }

    pub(crate) fn gap(&self) -> Option<Gap> {
        self.gap.lock().clone()
    }

    /// Records what became of the gap, unless a trim or a snapshot has ended it meanwhile.
    pub(crate) fn update_gap(&self, updated: Gap) {
        let mut gap = self.gap.lock();
        if gap.as_ref().is_some_and(|gap| gap.boundary == updated.boundary) {
            *gap = Some(updated).filter(|updated| !updated.entries.is_empty());
        }
    }

    /// The messages at the start of the log that this replica has given up, if there are any.
    pub fn lost_messages(&self) -> Option<LostMessages> {
        self.gap.lock().as_ref()?.lost.filter(|lost| !lost.offsets.is_empty())
    }

    /// The first readable offset of a log that starts at `start`, skipping lost messages.
    pub fn first_readable(&self, start: Offset) -> Offset {
        self.lost_messages().map_or(start, |lost| lost.offsets.to.max(start))
    }

    /// Drops the cached index rows and entries that are also on disk.
    pub(crate) fn release_memory(&self) {
        let mut rows = self.rows.write();
        let flushed_end = rows.flushed_end;
        rows.rows.retain(|base, row| base.plus(u64::from(row.count)) > flushed_end);
        drop(rows);
        self.log.forget_durable();
    }

    /// Waits until the rows of all entries applied so far can be read from disk. Cancel safe.
    pub async fn written(&self) -> Result<(), ReadError> {
        let index = self.partition(|machine| machine.last_applied().index);
        self.written.wait(index.unwrap_or(0), || self.log.release_rows()).await
    }

    /// Batches in order, beginning with the one that holds `from`: about `bytes` bytes, and at least one batch. Empty
    /// at the end of the log. The first batch may also hold messages before `from`. Lost messages are out of range,
    /// like those that retention has removed.
    pub async fn read(&self, from: Offset, bytes: usize) -> Result<Vec<StoredBatch>, ReadError> {
        let applied = self.readable()?;
        let start = self.first_readable(applied.start);
        if from < start || from > applied.end {
            return Err(ReadError::OutOfRange { offset: from, start, end: applied.end });
        }
        if from == applied.end {
            return Ok(Vec::new());
        }
        match self.read_rows(from, applied.end, bytes).await {
            Ok(batches) if !batches.is_empty() => Ok(batches),
            failed => {
                let now = self.applied();
                if now.start > from {
                    // Retention removed them during the read.
                    return Err(ReadError::OutOfRange { offset: from, start: now.start, end: now.end });
                }
                if let Some(gap) = self.gap().filter(|gap| gap.lost.is_none()) {
                    let (group, index) = (self.group, gap.entries.start);
                    let why =
                        format!("{group} lacks log entry {index} and is asking its other replicas for it");
                    return Err(ReadError::Unavailable(why));
                }
                failed.and_then(|_| Err(self.damaged("an index row points to a missing log entry")))
            }
        }
    }

    /// The group's Raft log.
    pub(crate) fn log(&self) -> &LogStore {
        &self.log
    }

    /// The indexes of the missing log entries that this replica has given up. Empty if there are none.
    pub fn lost_entries(&self) -> Range<u64> {
        self.gap().filter(|gap| gap.lost.is_some()).map_or(0..0, |gap| gap.entries)
    }

    /// The encoded command of the entry at `index`. `None` if there is no such entry, or it holds no command.
    pub async fn command_at(&self, index: u64) -> Result<Option<Bytes>, ReadError> {
        let entries = self.log.read(index, index + 1, usize::MAX).await;
        let entries = entries.map_err(|error| ReadError::Disk(error.to_string()))?;
        Ok(match entries.into_iter().next().map(|entry| entry.payload) {
            Some(Payload::Normal(command)) => Some(command.0),
            _ => None,
        })
    }

    /// Bytes of the commands in the entries `from..to`, as far as they are not purged.
    pub async fn command_bytes(&self, from: u64, to: u64) -> Result<u64, io::Error> {
        let first = self.log.purged().await.map_or(0, |purged| purged.index + 1);
        let (mut next, mut total) = (from.max(first), 0);
        while next < to {
            let entries = self.log.read(next, to, FRAME_BYTES_MAX).await?;
            let Some(last) = entries.last() else { break };
            next = last.log_id.index + 1;
            total += entries
                .iter()
                .map(|entry| match &entry.payload {
                    Payload::Normal(command) => command.0.len() as u64,
                    _ => 0,
                })
                .sum::<u64>();
        }
        Ok(total)
    }

    /// The applied state, or `Unavailable` while the log is catching up with an installed snapshot.
    pub fn readable(&self) -> Result<Applied, ReadError> {
        let applied = self.applied();
        match applied.catching_up {
            // A snapshot was installed and the log has not caught up with it.
            true => Err(ReadError::Unavailable("the replica is catching up with a snapshot".into())),
            false => Ok(applied),
        }
    }

    async fn read_rows(
        &self,
        from: Offset,
        end: Offset,
        bytes: usize,
    ) -> Result<Vec<StoredBatch>, ReadError> {
        let mut rows = self.rows_from(from, end).await?;
        let mut total = 0;
        let within = |(_, row): &&(Offset, IndexRow)| {
            let fits = total == 0 || total + row.bytes as usize <= bytes;
            total += row.bytes as usize;
            fits
        };
        let fitting = rows.iter().take_while(within).count();
        rows.truncate(fitting);
        self.batches(&rows).await
    }

    /// The error for damaged data in this group.
    pub fn damaged(&self, why: &str) -> ReadError {
        ReadError::Disk(format!("{}: {why}", self.group))
    }

    /// Index rows in order, from the batch that holds `from` up to `end` (exclusive). Returns at least that first row,
    /// unless `from` is the end of the log.
    pub async fn rows_from(&self, from: Offset, end: Offset) -> Result<Vec<(Offset, IndexRow)>, ReadError> {
        self.rows_page(from, end, READ_BATCHES_MAX).await
    }

    /// Like [`Self::rows_from`], but reads at most `rows_max` rows from disk.
    pub async fn rows_page(
        &self,
        from: Offset,
        end: Offset,
        rows_max: usize,
    ) -> Result<Vec<(Offset, IndexRow)>, ReadError> {
        let in_memory = || {
            let mut rows = self.rows_in_memory(from)?;
            rows.truncate(rows.partition_point(|(base, _)| *base < end).max(1));
            Some(rows)
        };
        if let Some(rows) = in_memory() {
            return Ok(rows);
        }
        let group = self.group;
        let found = self.disk.read(move |engine| {
            let upto = index::range(group, Offset(0), from.plus(1));
            let Some((first, _)) = engine.last(Family::Index, &upto)? else { return Ok(Vec::new()) };
            let mut range = index::range(group, Offset(0), end);
            range.from = first.to_vec();
            engine.scan(Family::Index, &range, rows_max, usize::MAX)
        });
        let found = found.await.map_err(|error| ReadError::Disk(error.to_string()))?;
        if found.is_empty() {
            // The rows may have changed between the two lookups, so check memory again.
            return in_memory().ok_or_else(|| self.damaged("an index row is missing"));
        }
        let mut rows = Vec::with_capacity(found.len());
        for (key, value) in found {
            let (_, base) = index::decode(&key).map_err(|_| self.damaged("an index key is malformed"))?;
            let row = index::decode_row(&value).map_err(|_| self.damaged("an index row is malformed"))?;
            rows.push((base, row));
        }
        Ok(rows)
    }

    /// The index rows of the batches with messages in `from..to`. `None` if there are more than `rows_max`.
    pub async fn rows_between(
        &self,
        from: Offset,
        to: Offset,
        rows_max: usize,
    ) -> Result<Option<Vec<(Offset, IndexRow)>>, ReadError> {
        let (mut rows, mut next) = (Vec::new(), from);
        while next < to {
            let page = self.rows_from(next, to).await?;
            let Some((base, last)) = page.last() else { return Err(self.damaged("an index row is missing")) };
            next = base.plus(u64::from(last.count));
            rows.extend(page.into_iter().filter(|(base, _)| *base < to));
            if rows.len() > rows_max {
                return Ok(None);
            }
        }
        Ok(Some(rows))
    }

    fn rows_in_memory(&self, from: Offset) -> Option<Vec<(Offset, IndexRow)>> {
        let rows = self.rows.read();
        let (first, _) = rows.rows.range(..=from).next_back()?;
        Some(rows.rows.range(*first..).take(READ_BATCHES_MAX).map(|(base, row)| (*base, *row)).collect())
    }

    async fn batches(&self, rows: &[(Offset, IndexRow)]) -> Result<Vec<StoredBatch>, ReadError> {
        let (Some((_, first)), Some((_, last))) = (rows.first(), rows.last()) else { return Ok(Vec::new()) };
        let entries = self.log.read(first.index, last.index + 1, usize::MAX).await;
        let entries = entries.map_err(|error| ReadError::Disk(error.to_string()))?;
        let mut batches = Vec::with_capacity(rows.len());
        for (base, row) in rows {
            let entry = row.index.checked_sub(first.index).and_then(|at| entries.get(at as usize));
            let Some(entry) = entry else { break };
            let Payload::Normal(command) = &entry.payload else {
                return Err(self.damaged("the index points to an entry without messages"));
            };
            let bytes = append_batch_at(&command.0, row.position);
            let bytes = bytes.map_err(|_| {
                self.damaged("an index row points to a batch that its log entry does not hold")
            })?;
            batches.push(StoredBatch { base: *base, count: row.count, appended_at: row.stamp, bytes });
        }
        Ok(batches)
    }

    /// The offset of the first batch appended at or after `time`; the end if there is none.
    pub async fn offset_at(&self, time: UnixMs) -> Result<Offset, ReadError> {
        loop {
            let applied = self.readable()?;
            match self.search(&applied, time).await {
                // Retention removed what was searched: search what is left.
                Err(_) if self.applied().start > applied.start => {}
                found => return found,
            }
        }
    }

    async fn search(&self, applied: &Applied, time: UnixMs) -> Result<Offset, ReadError> {
        let (mut low, mut high) = (applied.start, applied.end);
        while low < high {
            let middle = Offset(low.0 + (high.0 - low.0) / 2);
            let rows = self.rows_from(middle, applied.end).await?;
            let (base, row) = rows.first().ok_or_else(|| self.damaged("an index row is missing"))?;
            match row.stamp < time {
                true => low = base.plus(u64::from(row.count)),
                false => high = *base,
            }
        }
        Ok(low.max(applied.start))
    }
}

/// Bytes of the batches that an entry stored. `None` if the total must be recounted, as after a trim, which takes
/// time proportional to the number of segments.
fn added_bytes(effects: &[Effect]) -> Option<u64> {
    if effects.is_empty() || effects.iter().any(|effect| matches!(effect, Effect::Trimmed { .. })) {
        return None;
    }
    let rows = effects.iter().map(|effect| match effect {
        Effect::Index { row, .. } => u64::from(row.bytes),
        _ => 0,
    });
    Some(rows.sum())
}
