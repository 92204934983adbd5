//! What a group has applied, for readers: watched, searched by offset and time, read as batches.
//!
//! Rows of the index are written behind: until the writer has them they are found in memory here.

use std::collections::BTreeMap;
use std::io;

use meridian_commitlog::{ReadError, StoredBatch};
use meridian_machine::command::append_batch_at;
use meridian_machine::control::ControlMachine;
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
    /// Of a partition.
    Partition(Box<PartitionMachine>),
    /// Of the control group.
    Control(Box<ControlMachine>),
}

/// Where the applied state stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// The last applied index. `None`: nothing yet.
    pub index: Option<u64>,
    /// The log to which belongs what is published now.
    pub log: LogId,
    /// The first offset kept.
    pub start: Offset,
    /// The next offset.
    pub end: Offset,
    /// The head of the hash chain at `end`.
    pub head: [u8; 32],
    /// The last stamp.
    pub stamp: UnixMs,
    /// Bytes of stored batches.
    pub log_bytes: u64,
    /// Whether a snapshot is still ahead of the log: nothing may be served then.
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

    /// Follows the state.
    pub fn watch(&self) -> watch::Receiver<Applied> {
        self.applied.subscribe()
    }

    /// Whether anybody follows it now.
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

    /// Looks at the machine. Short: applying waits meanwhile.
    pub fn machine<R>(&self, look: impl FnOnce(&Machine) -> R) -> R {
        look(&self.machine.read())
    }

    /// Looks at the control machine. `None` for a partition.
    pub fn control<R>(&self, look: impl FnOnce(&ControlMachine) -> R) -> Option<R> {
        match &*self.machine.read() {
            Machine::Control(machine) => Some(look(machine)),
            Machine::Partition(_) => None,
        }
    }

    /// Looks at the partition's machine. `None` for the control group.
    pub fn partition<R>(&self, look: impl FnOnce(&PartitionMachine) -> R) -> Option<R> {
        match &*self.machine.read() {
            Machine::Partition(machine) => Some(look(machine)),
            Machine::Control(_) => None,
        }
    }

    pub(crate) fn change<R>(&self, change: impl FnOnce(&mut Machine) -> R) -> R {
        change(&mut self.machine.write())
    }

    /// After an entry: its rows become readable and its end visible.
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

    /// The writer has every row below `end`, and all that was made of the entries through `index`.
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

    /// All rows are on disk: after opening, after installing a snapshot.
    pub(crate) fn reset_rows(&self) {
        let stands = self.partition(|machine| (machine.end(), machine.last_applied().index));
        let (end, index) = stands.unwrap_or_default();
        *self.rows.write() = Rows { rows: BTreeMap::new(), flushed_end: end };
        self.written.through(index);
    }

    /// Notes the entries that the machine refers to and that lie at or below the snapshot boundary: after opening, after
    /// installing a snapshot.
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

    /// The first offset that can be read, where the log starts at `start`.
    pub(crate) fn first_readable(&self, start: Offset) -> Offset {
        self.lost_messages().map_or(start, |lost| lost.offsets.to.max(start))
    }

    /// Forgets what can be read from the disk as well.
    pub(crate) fn rest(&self) {
        let mut rows = self.rows.write();
        let flushed_end = rows.flushed_end;
        rows.rows.retain(|base, row| base.plus(u64::from(row.count)) > flushed_end);
        drop(rows);
        self.log.forget_durable();
    }

    /// Waits until every row of what the machine has applied by now can be read from the disk. Cancel safe.
    pub(crate) async fn written(&self) -> Result<(), ReadError> {
        let index = self.partition(|machine| machine.last_applied().index);
        self.written.wait(index.unwrap_or(0), || self.log.release_rows()).await
    }

    /// Batches from the one that holds `from` on, in order, at most about `bytes` of them (at least one).
    /// Empty at the end of the log. Messages before `from` are still in the first batch. Lost messages are out of range,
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
                    // Retention removed them under our hands.
                    return Err(ReadError::OutOfRange { offset: from, start: now.start, end: now.end });
                }
                if let Some(gap) = self.gap().filter(|gap| gap.lost.is_none()) {
                    let (group, index) = (self.group, gap.entries.start);
                    let why =
                        format!("{group} lacks log entry {index} and is asking its other replicas for it");
                    return Err(ReadError::Unavailable(why));
                }
                failed.and_then(|_| Err(self.damaged("the index points to nothing")))
            }
        }
    }

    /// The entries.
    pub(crate) fn log(&self) -> &LogStore {
        &self.log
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

    pub(crate) fn readable(&self) -> Result<Applied, ReadError> {
        let applied = self.applied();
        match applied.catching_up {
            // A snapshot was installed and the log has not caught up with it.
            true => Err(ReadError::Unavailable("it is catching up".into())),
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

    pub(crate) fn damaged(&self, why: &str) -> ReadError {
        ReadError::Disk(format!("{}: {why}", self.group))
    }

    /// Index rows from the batch that holds `from` on, in order: some, at least that one, unless `from` is the end.
    pub(crate) async fn rows_from(
        &self,
        from: Offset,
        end: Offset,
    ) -> Result<Vec<(Offset, IndexRow)>, ReadError> {
        self.rows_page(from, end, READ_BATCHES_MAX).await
    }

    /// The same, of the disk at most so many.
    pub(crate) async fn rows_page(
        &self,
        from: Offset,
        end: Offset,
        rows_max: usize,
    ) -> Result<Vec<(Offset, IndexRow)>, ReadError> {
        if let Some(rows) = self.rows_in_memory(from) {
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
            // Between the look at memory and the look at disk the rows moved; memory was right.
            return self.rows_in_memory(from).ok_or_else(|| self.damaged("no index row"));
        }
        let mut rows = Vec::with_capacity(found.len());
        for (key, value) in found {
            let (_, base) = index::decode(&key).map_err(|_| self.damaged("an index key is malformed"))?;
            let row = index::decode_row(&value).map_err(|_| self.damaged("an index row is malformed"))?;
            rows.push((base, row));
        }
        Ok(rows)
    }

    /// The index rows of the batches that hold messages of `from..to`, unless they are more than so many.
    pub(crate) async fn rows_between(
        &self,
        from: Offset,
        to: Offset,
        rows_max: usize,
    ) -> Result<Option<Vec<(Offset, IndexRow)>>, ReadError> {
        let (mut rows, mut next) = (Vec::new(), from);
        while next < to {
            let page = self.rows_from(next, to).await?;
            let Some((base, last)) = page.last() else { return Err(self.damaged("no index row")) };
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
            let bytes = bytes.map_err(|_| self.damaged("the index points into the void"))?;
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
            let (base, row) = rows.first().ok_or_else(|| self.damaged("no index row"))?;
            match row.stamp < time {
                true => low = base.plus(u64::from(row.count)),
                false => high = *base,
            }
        }
        Ok(low.max(applied.start))
    }
}

/// Bytes of the batches that an entry stored. `None` where it did more than store: then they are counted anew,
/// which takes time in the number of segments.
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
