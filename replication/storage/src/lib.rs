//! Storage: the one room that knows RocksDB.
//!
//! [`Engine`] is the port: ordered families of rows, atomic writes, snapshots. Below it stand RocksDB, for what is
//! small, and the [`journal`], where every write goes first and messages stay; or, for tests and simulation,
//! [`MemoryEngine`], which forgets what was not synced. Above it the [`Writer`] turns the writes of all groups of a
//! node into few synced ones, and [`keys`] says where everything lies.

pub mod directory;
pub mod disk;
mod ending;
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

pub use disk::Disk;
pub use ending::Syncer;
pub use engine::{Engine, EngineError, EngineSnapshot, Family, Range, Value, Write, WriteSet};
pub use memory::MemoryEngine;
#[cfg(feature = "rocks")]
pub use rocks::RocksEngine;
pub use trailer::Trailer;
pub use writer::{Durability, Writer, WriterHandle};
