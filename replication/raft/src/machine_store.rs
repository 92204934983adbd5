//! The state machine of one group, on the shared engine.
//!
//! Applying an entry changes memory and hands the effects and the applied position to the writer, as one atomic write
//! after the log's own writes. It never waits for the disk, and the writer holds back rows that may soon change again.
//! Whatever a crash loses is applied again from the log.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use meridian_control::ControlCommand;
use meridian_machine::{Command, Effect, Table};
use meridian_model::{GroupId, LogId as HistoryId};
use meridian_storage::keys::{index, meta, state};
use meridian_storage::{Disk, Durability, Family, WriteSet, WriterHandle};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot};
use tokio::sync::watch;

use crate::digest;
use crate::log_store::LogStore;
use crate::snapshot::{
    Cursor, Installing, Outgoing, SnapshotData, Staging, boundary, boundary_of, encode_boundary,
};
use crate::tables::{self, Boundaries, invalid};
use crate::types::{Entry, LogId, Payload, Reply, SnapshotMeta, StoredMembership, TypeConfig};
use crate::view::{GroupView, Machine};
use crate::wire;

/// Bytes of effects that are queued as one write.
const WRITE_BYTES: usize = 512 * 1024;

/// One replica's state machine, its stored rows, and its readers' view. A clone is meant for the next openraft
/// instance: both change the same view, so only one may apply entries.
#[derive(Clone)]
pub struct MachineStore {
    group: GroupId,
    history: HistoryId,
    writer: WriterHandle,
    disk: Disk,
    view: Arc<GroupView>,
    applied: Option<LogId>,
    membership: Membership,
    tables_at: Option<LogId>,
    /// The membership that held at each closed segment's end.
    boundaries: Boundaries,
    trimmed: watch::Sender<u64>,
    snapshot_untrimmed: bool,
    /// A digest of the tables is due after the entry just applied.
    digest_due: bool,
}

/// The current membership. Every write includes it, so its encoding is cached.
#[derive(Clone)]
struct Membership {
    stored: StoredMembership,
    row: Vec<u8>,
}

impl Membership {
    fn new(stored: StoredMembership) -> Self {
        Self { row: wire::encode_stored_membership(&stored), stored }
    }
}

impl MachineStore {
    /// Opens the machine of `group` from what is stored; finishes a snapshot that a crash interrupted.
    pub async fn open(
        group: GroupId,
        history: HistoryId,
        writer: WriterHandle,
        disk: Disk,
        log: LogStore,
    ) -> Result<Self, io::Error> {
        // An earlier replica of this group may have left rows with the writer.
        writer.write(WriteSet::default(), Durability::Ordered).await?;
        let fact = |fact| meta::encode(group, fact);
        let key = fact(meta::MetaKey::Installing);
        if let Some(bytes) = disk.read(move |engine| engine.get(Family::Meta, &key)).await? {
            Installing::decode(bytes)?.run(group, &writer, &disk).await?;
        }
        let keys = [fact(meta::MetaKey::Applied), fact(meta::MetaKey::TablesAt)];
        let facts = disk.read(move |engine| {
            Ok((engine.get(Family::Meta, &keys[0])?, engine.get(Family::Meta, &keys[1])?))
        });
        let (applied, tables_at) = facts.await?;
        let (applied, membership) = match boundary_of(applied)? {
            Some((at, membership)) => (Some(at), membership),
            None => (None, StoredMembership::default()),
        };
        let tables_at = match tables_at {
            Some(bytes) => Some(decode_position(&bytes)?),
            None => None,
        };
        let (machine, boundaries) =
            disk.read(move |engine| Ok(tables::read(engine, group, history))).await??;
        let view = Arc::new(GroupView::new(group, disk.clone(), log, machine, tables_at.is_some()));
        let key = fact(meta::MetaKey::Boundary);
        if let Some((at, _)) = boundary_of(disk.read(move |engine| engine.get(Family::Meta, &key)).await?)? {
            view.find_gap(at.index);
        }
        view.publish(applied.map(|id| id.index), &[], tables_at.is_some());
        let trimmed = watch::Sender::new(0);
        Ok(Self {
            group,
            history,
            writer,
            disk,
            view,
            applied,
            membership: Membership::new(membership),
            tables_at,
            boundaries,
            trimmed,
            snapshot_untrimmed: false,
            digest_due: false,
        })
    }

    /// Also builds a snapshot when nothing was trimmed, as openraft's test suite requires. A replica that installed
    /// such a snapshot would lack messages, so groups never enable this.
    pub fn with_untrimmed_snapshots(mut self) -> Self {
        self.snapshot_untrimmed = true;
        self
    }

    /// The last entry that it has applied.
    pub(crate) fn applied(&self) -> Option<LogId> {
        self.applied
    }

    /// The view that readers hold.
    pub fn view(&self) -> Arc<GroupView> {
        Arc::clone(&self.view)
    }

    /// Changes whenever a trim leaves a new start boundary, which calls for a snapshot and a purge.
    pub fn trims(&self) -> watch::Receiver<u64> {
        self.trimmed.subscribe()
    }

    /// Applies one entry in memory and adds its writes to `set`.
    fn apply_entry(&mut self, entry: Entry, set: &mut WriteSet) -> Result<Reply, io::Error> {
        let at = wire::at_of(&entry.log_id);
        if let Payload::Membership(membership) = &entry.payload {
            let stored = StoredMembership::new(Some(entry.log_id), membership.clone());
            self.membership = Membership::new(stored);
        }
        self.applied = Some(entry.log_id);
        let mut effects = Vec::new();
        let mut reply = Reply::Nothing;
        // The tables may be ahead of the log, from a snapshot: then only position and membership are tracked.
        let skipping = self.tables_at.is_some_and(|tables_at| entry.log_id <= tables_at);
        if !skipping {
            reply = self.run_machine(at, &entry.payload, &mut effects)?;
        }
        if self.tables_at.is_some_and(|tables_at| entry.log_id >= tables_at) {
            self.tables_at = None;
            set.delete(Family::Meta, meta::encode(self.group, meta::MetaKey::TablesAt));
        }
        for effect in &effects {
            self.write_effect(effect, set);
        }
        self.view.publish(Some(entry.log_id.index), &effects, self.tables_at.is_some());
        Ok(reply)
    }

    fn run_machine(
        &self,
        at: meridian_machine::EntryId,
        payload: &Payload,
        effects: &mut Vec<Effect>,
    ) -> Result<Reply, io::Error> {
        let command = match payload {
            Payload::Normal(command) => Some(Command::decode(command.0.clone()).map_err(invalid)?),
            _ => None,
        };
        let control = match &command {
            Some(Command::Control(entry)) => Some(ControlCommand::decode(entry).map_err(invalid)?),
            _ => None,
        };
        let bytes = match payload {
            Payload::Normal(command) => command.0.len() as u64,
            _ => 0,
        };
        self.view.change(|machine| match (machine, command, control) {
            (Machine::Partition(machine), Some(Command::Partition(command)), _) => {
                Ok(Reply::Partition(machine.apply(at, bytes, &command, effects)))
            }
            (Machine::Control(machine), _, Some(command)) => {
                Ok(Reply::Control(machine.apply(at, &command, effects)))
            }
            (Machine::Partition(machine), None, _) => {
                machine.skip(at, effects);
                Ok(Reply::Nothing)
            }
            (Machine::Control(machine), None, _) => {
                machine.skip(at, effects);
                Ok(Reply::Nothing)
            }
            _ => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the log holds a command for another kind of group",
            )),
        })
    }

    fn write_effect(&mut self, effect: &Effect, set: &mut WriteSet) {
        let group = self.group;
        match effect {
            Effect::Put(row) => {
                set.put(Family::State, state::encode(group, row.table, &row.key), row.value.clone());
            }
            Effect::Delete { table, key } => set.delete(Family::State, state::encode(group, *table, key)),
            Effect::DeleteRange { table, from, to } => {
                set.delete_range(Family::State, state::range(group, *table, from, to));
            }
            Effect::Index { base, row } => {
                set.put(Family::Index, index::encode(group, *base), index::encode_row(row));
            }
            Effect::SegmentClosed { at } => {
                self.digest_due |= digest::is_due(at.index);
                self.boundaries.insert(at.index, self.membership.stored.clone());
                let key = state::encode(group, Table::BoundaryMembership, &at.index.to_be_bytes());
                set.put(Family::State, key, self.membership.row.clone());
            }
            Effect::Trimmed { at, start } => {
                let membership = self.boundaries.get(&at.index).unwrap_or(&self.membership.stored).clone();
                let stored = encode_boundary(&wire::log_id_of(*at), &membership);
                set.put(Family::Meta, meta::encode(group, meta::MetaKey::Boundary), stored);
                let later = self.boundaries.split_off(&at.index);
                for index in std::mem::replace(&mut self.boundaries, later).into_keys() {
                    set.delete(
                        Family::State,
                        state::encode(group, Table::BoundaryMembership, &index.to_be_bytes()),
                    );
                }
                set.delete_range(Family::Index, index::range(group, meridian_model::Offset(0), *start));
                self.trimmed.send_replace(at.index);
            }
        }
    }

    /// Hands `set` to the writer, together with the applied position.
    fn submit(&self, mut set: WriteSet) {
        let Some(applied) = self.applied else { return };
        let stored = boundary(&applied, &self.membership.row);
        set.put(Family::Meta, meta::encode(self.group, meta::MetaKey::Applied), stored);
        let end = self.view.applied().end;
        // The view holds a handle to the writer, which must not keep itself alive.
        let view = Arc::downgrade(&self.view);
        self.writer.hold(self.group, set, move |result| {
            if let (Ok(()), Some(view)) = (result, view.upgrade()) {
                view.flushed(end, applied.index);
            }
        });
        if self.group.is_control() {
            // The control state rarely changes, and `unsafe-recover` reads it from a stopped node's disk.
            self.writer.release(self.group);
        }
    }

    /// Freezes the tables as of this entry and computes their digest in a separate task.
    fn take_digest(&self) {
        let (frozen, disk, view, group) =
            (self.writer.freeze(), self.disk.clone(), Arc::clone(&self.view), self.group);
        tokio::spawn(async move {
            let Some(frozen) = frozen.await else { return };
            match digest::of(group, frozen, &disk).await {
                Ok(Some(digest)) => view.remember_digest(digest),
                Ok(None) => {}
                Err(error) => tracing::warn!(%group, %error, "the tables could not be read for a digest"),
            }
        });
    }

    fn builder(&self) -> SnapshotBuilder {
        SnapshotBuilder {
            group: self.group,
            writer: self.writer.clone(),
            disk: self.disk.clone(),
            untrimmed: self.snapshot_untrimmed,
        }
    }

    /// Copies another replica's snapshot rows into staging, as if they had been received.
    async fn stage(&self, outgoing: &Outgoing) -> Result<(), io::Error> {
        let mut staging = Staging::begin(self.group, self.writer.clone()).await?;
        let mut cursor = Cursor::State(None);
        while let Some((rows, next)) = outgoing.chunk(cursor).await? {
            staging.add(rows).await?;
            cursor = next;
        }
        Ok(())
    }
}

type FullSnapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>;

fn decode_position(bytes: &Bytes) -> Result<LogId, io::Error> {
    let (term, index) = meta::decode_position(bytes).map_err(invalid)?;
    Ok(crate::types::log_id(term, index))
}

/// Builds the snapshot that makes openraft purge through the last trim's boundary.
pub struct SnapshotBuilder {
    group: GroupId,
    writer: WriterHandle,
    disk: Disk,
    untrimmed: bool,
}

impl SnapshotBuilder {
    async fn take(&self) -> Result<Option<FullSnapshot>, io::Error> {
        // What was applied in memory must be on disk, in order, before it is frozen.
        self.writer.write(WriteSet::default(), Durability::Ordered).await?;
        let taken = Outgoing::take(self.group, &self.disk, self.untrimmed).await?;
        Ok(taken.map(|(meta, outgoing)| Snapshot { meta, snapshot: SnapshotData::Outgoing(outgoing) }))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<FullSnapshot, io::Error> {
        let taken = self.take().await?;
        taken.ok_or_else(|| io::Error::other("a snapshot was requested before anything was trimmed"))
    }
}

impl RaftStateMachine<TypeConfig> for MachineStore {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.stored.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + openraft::OptionalSend,
    {
        let mut set = WriteSet::default();
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let index = entry.log_id.index;
            let reply = self.apply_entry(entry, &mut set)?;
            self.view.log().applied(index);
            if let Some(responder) = responder {
                responder.send(reply);
            }
            let digest_due = std::mem::take(&mut self.digest_due);
            if digest_due || set.bytes() > WRITE_BYTES {
                self.submit(std::mem::take(&mut set));
            }
            if digest_due {
                self.take_digest();
            }
        }
        self.submit(set);
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        self.builder()
    }

    async fn install_snapshot(
        &mut self,
        snapshot_meta: &SnapshotMeta,
        data: SnapshotData,
    ) -> Result<(), io::Error> {
        let tables_at = match data {
            SnapshotData::Received(received) => received.tables_at,
            SnapshotData::Outgoing(outgoing) => {
                self.stage(&outgoing).await?;
                outgoing.tables_at
            }
        };
        // An empty snapshot changes nothing.
        let Some(boundary) = snapshot_meta.last_log_id else { return Ok(()) };
        let membership = snapshot_meta.last_membership.clone();
        let installing = Installing { boundary, membership, tables_at };
        installing.run(self.group, &self.writer, &self.disk).await?;
        let (group, history) = (self.group, self.history);
        let read = self.disk.read(move |engine| Ok(tables::read(engine, group, history)));
        let (machine, boundaries) = read.await??;
        self.boundaries = boundaries;
        self.applied = Some(boundary);
        self.membership = Membership::new(installing.membership);
        self.tables_at = (tables_at > boundary).then_some(tables_at);
        self.view.change(|current| *current = machine);
        self.view.reset_rows();
        self.view.find_gap(boundary.index);
        self.view.publish(Some(boundary.index), &[], self.tables_at.is_some());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<FullSnapshot>, io::Error> {
        let taken = self.builder().take().await?;
        Ok(taken.filter(|snapshot| snapshot.meta.last_log_id.is_some()))
    }
}
