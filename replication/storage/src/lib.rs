//! Node storage: the only crate that depends on RocksDB.
//!
//! [`Engine`] is the interface: ordered column families, atomic writes and snapshots. The production engine combines
//! RocksDB, for small rows, with the [`journal`], which receives every write first and keeps the messages. Tests and
//! simulations use [`MemoryEngine`], which can lose unsynced writes. The [`Writer`] batches the writes of all of a
//! node's groups into few synced writes, and [`keys`] defines the encodings.

mod completion;
pub mod directory;
pub mod disk;
pub mod engine;
mod held;
pub mod journal;
pub mod keys;
pub mod memory;
mod queue;
#[cfg(feature = "rocks")]
pub mod rocks;
mod trailer;
pub mod writer;

pub use completion::Syncer;
pub use disk::Disk;
pub use engine::{Engine, EngineError, EngineSnapshot, Family, Range, Value, Write, WriteSet};
pub use memory::MemoryEngine;
#[cfg(feature = "rocks")]
pub use rocks::RocksEngine;
pub use trailer::Trailer;
pub use writer::{Durability, Writer, WriterHandle};
