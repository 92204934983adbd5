//! Restores a group's state machine from its rows, page by page, skipping the tables that it never reads.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use meridian_control::ControlMachine;
use meridian_machine::partition::PartitionMachine;
use meridian_machine::{Row, Table};
use meridian_model::{GroupId, LogId as HistoryId};
use meridian_storage::engine::Range;
use meridian_storage::keys::state;
use meridian_storage::{Engine, Family};

use crate::types::StoredMembership;
use crate::view::Machine;
use crate::wire;

/// Rows and bytes that are read at once, and held at once.
const PAGE_ROWS: usize = 4_096;
const PAGE_BYTES: usize = 1024 * 1024;

/// The membership that held at each closed segment's end.
pub(crate) type Boundaries = BTreeMap<u64, StoredMembership>;

/// Reads a group's state machine and this crate's boundary memberships from disk. Blocks on the disk.
pub(crate) fn read(
    engine: &Arc<dyn Engine>,
    group: GroupId,
    history: HistoryId,
) -> Result<(Machine, Boundaries), io::Error> {
    let mut rows = Rows::of(engine, group);
    let machine = match group.is_control() {
        true => ControlMachine::restore(&mut rows).map(|machine| Machine::Control(Box::new(machine))),
        false => {
            PartitionMachine::restore(history, &mut rows).map(|machine| Machine::Partition(Box::new(machine)))
        }
    };
    // A disk error explains more than the missing rows that it causes, so it is returned first.
    let boundaries = rows.finish()?;
    Ok((machine.map_err(invalid)?, boundaries))
}

/// The rows of a group's state machine, for inspecting a stopped node.
pub(crate) fn stored_rows(engine: &Arc<dyn Engine>, group: GroupId) -> Result<Vec<Row>, io::Error> {
    let mut rows = Rows::of(engine, group);
    let found = rows.by_ref().collect();
    rows.finish().map(|_| found)
}

pub(crate) fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// The rows of a state machine in key order. The iteration ends at the first read error.
struct Rows<'a> {
    engine: &'a Arc<dyn Engine>,
    /// What is still to be read.
    ranges: VecDeque<Range>,
    page: std::vec::IntoIter<Row>,
    boundaries: Boundaries,
    failed: Option<io::Error>,
}

impl<'a> Rows<'a> {
    fn of(engine: &'a Arc<dyn Engine>, group: GroupId) -> Self {
        let ranges = ranges(group);
        Self { engine, ranges, page: Vec::new().into_iter(), boundaries: Boundaries::new(), failed: None }
    }

    fn finish(self) -> Result<Boundaries, io::Error> {
        self.failed.map_or(Ok(self.boundaries), Err)
    }

    /// The next page of rows. Empty at the end.
    fn read_page(&mut self) -> Result<Vec<Row>, io::Error> {
        let mut machine = Vec::new();
        while machine.is_empty()
            && let Some(range) = self.ranges.front_mut()
        {
            let rows = self.engine.scan(Family::State, range, PAGE_ROWS, PAGE_BYTES)?;
            let Some((last, _)) = rows.last() else {
                self.ranges.pop_front();
                continue;
            };
            range.from = [&last[..], &[0]].concat();
            for (key, value) in rows {
                let (_, table, key) = state::decode(&key).map_err(invalid)?;
                if table == Table::BoundaryMembership {
                    let index: [u8; 8] = key.try_into().map_err(invalid)?;
                    let membership = wire::decode_stored_membership(&value)?;
                    self.boundaries.insert(u64::from_be_bytes(index), membership);
                } else {
                    machine.push(Row { table, key: key.to_vec(), value: value.to_vec() });
                }
            }
        }
        Ok(machine)
    }
}

impl Iterator for Rows<'_> {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        if self.page.len() == 0 && self.failed.is_none() {
            match self.read_page() {
                Ok(page) => self.page = page.into_iter(),
                Err(error) => self.failed = Some(error),
            }
        }
        self.page.next()
    }
}

/// All rows of a group, without those of the tables that its machine only writes.
fn ranges(group: GroupId) -> VecDeque<Range> {
    let mut ranges = VecDeque::new();
    let mut rest = state::all(group);
    for table in Table::ALL.into_iter().filter(|table| table.is_only_written()) {
        let unread = Range::prefix(&state::encode(group, table, &[]));
        ranges.push_back(Range { from: std::mem::replace(&mut rest.from, unread.to), to: unread.from });
    }
    ranges.push_back(rest);
    ranges
}
