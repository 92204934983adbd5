//! Self-describing message bodies for `bench consume`.
//!
//! A body starts with its producer, counter and send time. The rest is pseudorandom and derived from the producer and
//! counter, so a consumer can verify every byte of it.

use bytes::{BufMut, Bytes, BytesMut};

use crate::random::{SplitMix64, mix};

/// Size of the header: producer, counter and time.
pub(crate) const STAMP_BYTES: usize = 20;
/// Minimum size of the random pool that bodies are sliced from.
const POOL_BYTES_MIN: usize = 1 << 20;

/// The header of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) producer: u32,
    pub(crate) counter: u64,
    /// When the message was sent or scheduled, in nanoseconds since the start of the run.
    pub(crate) at_ns: u64,
}

/// Generates and verifies stamped bodies. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Stamps {
    pool: Bytes,
    size: usize,
}

impl Stamps {
    /// Creates a generator for bodies of `size` bytes, but at least [`STAMP_BYTES`].
    pub(crate) fn new(seed: u64, size: usize) -> Self {
        let mut words = SplitMix64::of(seed);
        let pool = (0..POOL_BYTES_MIN.max(2 * size) / 8).flat_map(|_| words.next_word().to_le_bytes());
        Self { pool: pool.collect(), size: size.max(STAMP_BYTES) }
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    pub(crate) fn write(&self, body: &mut BytesMut, producer: u32, counter: u64, at_ns: u64) {
        body.put_u32_le(producer);
        body.put_u64_le(counter);
        body.put_u64_le(at_ns);
        body.extend_from_slice(self.rest(producer, counter));
    }

    /// Parses a body's header. Returns `None` if the body was not generated with this seed and size, or was altered.
    pub(crate) fn read(&self, body: &[u8]) -> Option<Stamp> {
        let (producer, after) = body.split_first_chunk()?;
        let (counter, after) = after.split_first_chunk()?;
        let (at_ns, rest) = after.split_first_chunk()?;
        let (producer, counter) = (u32::from_le_bytes(*producer), u64::from_le_bytes(*counter));
        let stamp = Stamp { producer, counter, at_ns: u64::from_le_bytes(*at_ns) };
        (rest == self.rest(producer, counter)).then_some(stamp)
    }

    fn rest(&self, producer: u32, counter: u64) -> &[u8] {
        let size = self.size - STAMP_BYTES;
        let places = (self.pool.len() - size) as u64;
        let from = (mix(counter ^ u64::from(producer) << 48) % places) as usize;
        &self.pool[from..from + size]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamp_round_trips_and_altered_body_is_rejected() {
        for size in [STAMP_BYTES, 100, 1024, 1 << 20] {
            let stamps = Stamps::new(7, size);
            let mut body = BytesMut::new();
            stamps.write(&mut body, 3, 1 << 40, 99);
            assert_eq!(body.len(), size);
            assert_eq!(stamps.read(&body), Some(Stamp { producer: 3, counter: 1 << 40, at_ns: 99 }));
            assert_eq!(stamps.read(&body[..size - 1]), None);
            if size > STAMP_BYTES {
                body[size - 1] ^= 1;
                assert_eq!(stamps.read(&body), None);
            }
        }
    }
}
