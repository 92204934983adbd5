//! Collects the row changes of one entry, so that each row is written once.

use crate::{Effect, Row, Table};

/// One change to a row.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Change {
    table: Table,
    key: Vec<u8>,
    /// Whether the row existed before the change.
    stored: bool,
    /// The new value, or `None` for a deletion.
    value: Option<Vec<u8>>,
}

/// Changes in the order in which they were made, which is nearly key order. Empty between entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Journal(Vec<Change>);

impl Journal {
    /// Records a new row.
    pub(super) fn insert(&mut self, table: Table, key: Vec<u8>, value: Vec<u8>) {
        self.change(table, key, false, Some(value));
    }

    /// Records a new value for an existing row.
    pub(super) fn update(&mut self, table: Table, key: Vec<u8>, value: Vec<u8>) {
        self.change(table, key, true, Some(value));
    }

    /// Records the deletion of an existing row.
    pub(super) fn delete(&mut self, table: Table, key: Vec<u8>) {
        self.change(table, key, true, None);
    }

    fn change(&mut self, table: Table, key: Vec<u8>, stored: bool, value: Option<Vec<u8>>) {
        self.0.push(Change { table, key, stored, value });
    }

    /// Appends the changes of a journal that was begun after this one.
    pub(super) fn absorb(&mut self, later: Journal) {
        self.0.extend(later.0);
    }

    /// Emits one effect per changed row, in key order.
    pub(super) fn flush(&mut self, effects: &mut Vec<Effect>) {
        // The sort is stable, so the changes of one row keep their order.
        self.0.sort_by(|one, other| (one.table, &one.key).cmp(&(other.table, &other.key)));
        let mut changes = self.0.drain(..).peekable();
        while let Some(first) = changes.next() {
            // The first change tells whether the row existed before the entry.
            let Change { table, key, stored, mut value } = first;
            while let Some(later) = changes.next_if(|later| later.table == table && later.key == key) {
                value = later.value;
            }
            match value {
                Some(value) => effects.push(Effect::Put(Row { table, key, value })),
                None if stored => effects.push(Effect::Delete { table, key }),
                None => {}
            }
        }
    }
}
