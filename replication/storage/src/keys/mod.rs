//! The key and value encodings, one module per column family.
//!
//! Every key begins with its group id. Keys are big-endian, so that byte order equals numeric order.

pub mod entry;
pub mod index;
pub mod log;
pub mod meta;
pub mod state;

/// A key or value does not have the format of its column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a key or row of the {0} column family is malformed")]
pub struct Malformed(pub &'static str);

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..at + 8)?.try_into().ok().map(u64::from_be_bytes)
}
