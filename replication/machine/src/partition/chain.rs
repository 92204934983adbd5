//! The hash chain, which lets two logs be compared by a 32-byte head (LOG-4).

use meridian_model::{Head, Leaf, LogId, Offset};

/// The head of an empty log.
pub(super) fn initial(log: LogId) -> [u8; 32] {
    Head::initial(log).0
}

/// The head after a batch.
pub(super) fn advance(head: &[u8; 32], base: Offset, leaf: &Leaf) -> [u8; 32] {
    let base = if planted!(ChainWithoutOffset) { Offset(0) } else { base };
    Head(*head).after(base, leaf).0
}
