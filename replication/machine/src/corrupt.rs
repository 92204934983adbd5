//! Errors for stored rows that are not a valid state.

use crate::Table;
use crate::wire::OutOfBytes;

/// A bound that no real index, offset, id, count or byte total reaches.
const COUNT_MAX: u64 = u64::MAX / 2;

/// The rows are not a state that this build could have written. They are never repaired by guessing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CorruptState {
    /// There are rows, but the core row is missing.
    #[error("the core row is missing")]
    NoCore,
    /// The rows were written by a newer build.
    #[error("state format {0} is not supported by this build")]
    Version(u8),
    /// The rows belong to a different log id.
    #[error("the stored state belongs to a different log")]
    OtherLog,
    /// A counter is too large to be real.
    #[error("a row of table {table:?} is damaged: a counter is out of range")]
    Uncountable {
        /// Its table.
        table: Table,
    },
    /// A row that does not decode, or contradicts another.
    #[error("a row of table {table:?} is damaged: {why}")]
    Row {
        /// Its table.
        table: Table,
        /// What is wrong with it.
        why: &'static str,
    },
}

impl CorruptState {
    /// A row of `table` that does not decode, or contradicts another.
    pub fn row(table: Table, why: &'static str) -> Self {
        CorruptState::Row { table, why }
    }

    /// Rejects numbers so large that they cannot be real and could overflow later.
    pub fn countable(table: Table, numbers: impl IntoIterator<Item = u64>) -> Result<(), Self> {
        match numbers.into_iter().all(|number| number < COUNT_MAX) {
            true => Ok(()),
            false => Err(CorruptState::Uncountable { table }),
        }
    }

    /// For `map_err` on a reader.
    pub(crate) fn length(table: Table) -> impl Fn(OutOfBytes) -> Self {
        move |OutOfBytes| CorruptState::Row { table, why: "invalid length or flag" }
    }
}
