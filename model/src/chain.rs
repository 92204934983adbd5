//! The hash chain of a log, which summarizes its whole history in 32 bytes (LOG-4, GEO-1).
//!
//! Replicas and regions compare logs by their chains, so every build must compute the same values.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{LogId, Offset};

/// The hash of a log's history up to some offset.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Head(pub [u8; 32]);

/// The BLAKE3 hash of a batch, including its header. It is computed once, before the batch is proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leaf(pub [u8; 32]);

impl Leaf {
    /// Hashes an encoded batch.
    pub fn of(batch: &[u8]) -> Self {
        Self(*blake3::hash(batch).as_bytes())
    }
}

impl Head {
    /// The head of an empty log: the BLAKE3 hash of its id.
    pub fn initial(log: LogId) -> Self {
        Self(*blake3::hash(&log.0).as_bytes())
    }

    /// The head after appending a batch at offset `base`: the BLAKE3 hash of this head, the offset as a little-endian
    /// `u64`, and the leaf.
    pub fn after(self, base: Offset, leaf: &Leaf) -> Self {
        let mut input = [0; 72];
        input[..32].copy_from_slice(&self.0);
        input[32..40].copy_from_slice(&base.0.to_le_bytes());
        input[40..].copy_from_slice(&leaf.0);
        Self(*blake3::hash(&input).as_bytes())
    }
}

impl fmt::Debug for Head {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Head(")?;
        self.0[..4].iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        write!(f, ")")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All regions and all releases must agree on these values.
    #[test]
    fn chain_matches_its_specification() {
        let log = LogId::from_u128(7);
        let (initial, leaf) = (Head::initial(log), Leaf::of(b"a batch"));
        assert_eq!(initial.0, *blake3::hash(&7u128.to_be_bytes()).as_bytes());
        let joined = [&initial.0[..], &3u64.to_le_bytes()[..], blake3::hash(b"a batch").as_bytes()].concat();
        assert_eq!(initial.after(Offset(3), &leaf).0, *blake3::hash(&joined).as_bytes());
    }
}
