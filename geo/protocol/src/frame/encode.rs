//! The little-endian encoding of a frame.
//!
//! Item offsets follow from the counts and are not written. A frame uses the lowest version that can represent it;
//! version 2 added skips of batches that came from another region. A frame's *account* is its encoding without the
//! batch bytes, which a Raft entry stores in front of the batches.

use super::{Frame, Item, Shipped, Skip};

/// The highest version that this build reads and writes.
pub(super) const VERSION_MAX: u8 = 2;
/// Version, log, epoch, from, to, whether the head is present, head, item count.
pub(crate) const PREFIX_BYTES: usize = 1 + 16 + 8 + 8 + 8 + 1 + 32 + 4;
pub(super) const TAG_BATCH: u8 = 1;
pub(super) const TAG_SKIP: u8 = 2;
/// Tag, reason, verified flag, count, head. No item is smaller.
pub(super) const SKIP_BYTES: usize = 1 + 1 + 1 + 8 + 32;

pub(super) fn item_bytes(item: &Item) -> usize {
    match item {
        Item::Batch(shipped) => {
            let stamp = shipped.stamp.regions.bytes() + shipped.stamp.allowed.bytes();
            1 + 8 + stamp + 4 + shipped.batch.bytes().len() + 32
        }
        Item::Skip(_) => SKIP_BYTES,
    }
}

pub(super) fn frame_bytes(frame: &Frame) -> usize {
    PREFIX_BYTES + frame.items.iter().map(item_bytes).sum::<usize>()
}

impl Frame {
    /// Appends the encoded frame to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.reserve(self.bytes());
        self.write(out, true);
    }

    /// Appends the frame's account to `out`: its encoding without the batch bytes.
    pub fn encode_account(&self, out: &mut Vec<u8>) {
        self.write(out, false);
    }

    /// Returns the lowest version that can represent this frame.
    pub(super) fn version(&self) -> u8 {
        let since = |item: &Item| match item {
            Item::Batch(_) => 1,
            Item::Skip(skip) => skip.reason.since(),
        };
        self.items.iter().map(since).max().unwrap_or(1)
    }

    fn write(&self, out: &mut Vec<u8>, batches: bool) {
        out.push(self.version());
        out.extend_from_slice(&self.log.0);
        for number in [self.epoch.0, self.from.0, self.to().0] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.push(u8::from(self.before.is_some()));
        out.extend_from_slice(&self.before.map_or([0; 32], |head| head.0));
        out.extend_from_slice(&(self.items.len() as u32).to_le_bytes());
        for item in &self.items {
            match item {
                Item::Batch(shipped) => encode_batch(shipped, batches, out),
                Item::Skip(skip) => encode_skip(skip, out),
            }
        }
    }
}

fn encode_batch(shipped: &Shipped, with_bytes: bool, out: &mut Vec<u8>) {
    out.push(TAG_BATCH);
    out.extend_from_slice(&shipped.appended_at.0.to_le_bytes());
    shipped.stamp.encode(out);
    out.extend_from_slice(&(shipped.batch.bytes().len() as u32).to_le_bytes());
    if with_bytes {
        out.extend_from_slice(shipped.batch.bytes());
    }
    out.extend_from_slice(&shipped.after.0);
}

fn encode_skip(skip: &Skip, out: &mut Vec<u8>) {
    out.push(TAG_SKIP);
    out.push(skip.reason.to_wire());
    out.push(u8::from(skip.verified));
    out.extend_from_slice(&skip.range.len().to_le_bytes());
    out.extend_from_slice(&skip.after.0);
}
