//! Rows that the writer adds to synced writes, so that they need no sync of their own.

use crate::engine::WriteSet;

/// Supplies rows for the end of each synced write.
pub trait Trailer: Send + Sync + 'static {
    /// The rows for the write that is about to begin. `changes_log`: it holds rows that were queued with
    /// [`Durability::Ahead`](crate::Durability::Ahead), as Raft's entries and votes are. Called on the writer's thread.
    fn rows(&self, changes_log: bool) -> WriteSet;

    /// The oldest write with `changes_log` that was still under way is on disk. Called before anything else in that
    /// write is completed.
    fn log_synced(&self);
}
