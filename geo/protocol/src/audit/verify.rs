//! Recomputes a log's hash chain from the stored bytes, to find the first corrupt batch.

use meridian_model::{Head, Leaf, Offset};

use crate::frame::Skip;

/// The first corruption found. Later batches were not checked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// The stored bytes do not hash to the head that was computed when they were appended.
    #[error("the batch at {at} hashes to {found:?}, but its recorded head is {stored:?}")]
    Differs {
        /// The batch's first offset.
        at: Offset,
        /// The head recorded at the append.
        stored: Head,
        /// The head computed now.
        found: Head,
    },
    /// The bytes cannot be read, or fail their own checksum.
    #[error("the batch at {at} cannot be read: {why}")]
    Unreadable {
        /// The batch's first offset.
        at: Offset,
        /// The storage error.
        why: String,
    },
}

/// The state of a hash chain that is being recomputed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChainVerifier {
    at: Offset,
    head: Head,
    batches: u64,
    bytes: u64,
    unverifiable: u64,
}

impl ChainVerifier {
    /// Starts at a boundary whose head is known.
    pub fn new(at: Offset, head: Head) -> Self {
        Self { at, head, batches: 0, bytes: 0, unverifiable: 0 }
    }

    /// Checks the next batch, given the hash of its stored bytes and the head recorded for it.
    pub fn batch(
        &mut self,
        (base, count): (Offset, u32),
        (leaf, bytes): (&Leaf, usize),
        stored: Head,
    ) -> Result<(), Damage> {
        let found = self.head.after(base, leaf);
        if found != stored {
            return Err(Damage::Differs { at: base, stored, found });
        }
        (self.at, self.head) = (base.plus(u64::from(count)), found);
        (self.batches, self.bytes) = (self.batches + 1, self.bytes + bytes as u64);
        Ok(())
    }

    /// Advances over a skip. Nothing is stored for it, so its head is accepted as received.
    pub fn skip(&mut self, skip: &Skip) {
        (self.at, self.head) = (skip.range.to, skip.after);
        self.unverifiable += skip.range.len();
    }

    /// Returns the offset (exclusive) up to which the chain is intact.
    pub fn at(&self) -> Offset {
        self.at
    }

    /// Returns the number of batches checked.
    pub fn batches(&self) -> u64 {
        self.batches
    }

    /// Returns the total bytes of the batches checked.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the number of skipped offsets, which cannot be checked.
    pub fn unverifiable(&self) -> u64 {
        self.unverifiable
    }
}
