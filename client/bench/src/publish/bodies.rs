//! Generates the message bodies to publish.
//!
//! Each body is derived from a seed, the producer and a counter, so it can be regenerated for verification.

use std::path::Path;

use bytes::{Bytes, BytesMut};

use crate::BenchError;
use crate::failure::local;
use crate::random::{SplitMix64, mix};
use crate::stamps::Stamps;

/// Bodies are generated in blocks of this many bytes and returned as slices of a block.
const BLOCK_BYTES: usize = 64 * 1024;

/// A source of bodies.
#[derive(Debug)]
pub(crate) enum Bodies {
    /// Incompressible bytes.
    Random { seed: u64, size: usize },
    /// Incompressible bytes with a header that identifies the producer and the send time.
    Stamped(Stamps),
    /// The lines of a file, repeated. Each producer starts at a different line.
    Lines { lines: Vec<Bytes>, producers: u32 },
}

impl Bodies {
    pub(super) fn lines(path: &Path, producers: u32) -> Result<Self, BenchError> {
        let text = Bytes::from(std::fs::read(path).map_err(local(&format!("read {}", path.display())))?);
        let lines: Vec<Bytes> = text
            .split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty())
            .map(|line| text.slice_ref(line))
            .collect();
        match lines.is_empty() {
            true => Err(BenchError::Usage(format!("{} has no lines", path.display()))),
            false => Ok(Bodies::Lines { lines, producers }),
        }
    }

    /// The bodies of one producer, in order.
    pub(super) fn of(&self, producer: u32) -> ProducerBodies<'_> {
        ProducerBodies { bodies: self, producer, next: 0, block: Bytes::new(), stamped: BytesMut::new() }
    }

    /// Whether `body` is the one that `producer` published as message number `counter`.
    pub(super) fn is(&self, producer: u32, counter: u64, body: &[u8]) -> bool {
        match self {
            Bodies::Random { seed, size } => {
                let mut words = words(*seed, producer, counter);
                let (whole, rest) = body.as_chunks::<8>();
                body.len() == *size
                    && whole.iter().all(|chunk| u64::from_le_bytes(*chunk) == words.next_word())
                    && rest == &words.next_word().to_le_bytes()[..rest.len()]
            }
            Bodies::Stamped(stamps) => {
                stamps.read(body).is_some_and(|stamp| (stamp.producer, stamp.counter) == (producer, counter))
            }
            Bodies::Lines { .. } => self.line(producer, counter) == body,
        }
    }

    fn line(&self, producer: u32, counter: u64) -> &Bytes {
        static NONE: Bytes = Bytes::new();
        match self {
            Bodies::Lines { lines, producers } => {
                let count = lines.len() as u64;
                let first = count * u64::from(producer) / u64::from(*producers).max(1);
                &lines[((first + counter) % count) as usize]
            }
            Bodies::Random { .. } | Bodies::Stamped(_) => &NONE,
        }
    }
}

/// The bodies of one producer, in order.
pub(super) struct ProducerBodies<'a> {
    bodies: &'a Bodies,
    producer: u32,
    next: u64,
    block: Bytes,
    stamped: BytesMut,
}

impl ProducerBodies<'_> {
    /// The next body, sent or scheduled `at_ns` nanoseconds after the start of the run.
    pub(super) fn take(&mut self, at_ns: u64) -> Bytes {
        let counter = self.next;
        self.next += 1;
        let (seed, size) = match self.bodies {
            Bodies::Random { seed, size } => (*seed, *size),
            Bodies::Stamped(stamps) => {
                if self.stamped.capacity() < stamps.size() {
                    self.stamped = BytesMut::with_capacity(stamps.size().max(BLOCK_BYTES));
                }
                stamps.write(&mut self.stamped, self.producer, counter, at_ns);
                return self.stamped.split().freeze();
            }
            Bodies::Lines { .. } => return self.bodies.line(self.producer, counter).clone(),
        };
        if self.block.len() < size {
            let count = (BLOCK_BYTES / size).max(1);
            let mut block = Vec::with_capacity(count * size);
            for counter in (counter..).take(count) {
                fill(&mut block, size, words(seed, self.producer, counter));
            }
            self.block = block.into();
        }
        self.block.split_to(size)
    }
}

/// Picks one of `keys` keys for message number `counter` of `producer`.
pub(super) fn key(keys: u32, producer: u32, counter: u64) -> String {
    format!("key-{}", words(0, producer, counter).next_word() % u64::from(keys))
}

fn fill(block: &mut Vec<u8>, size: usize, mut words: SplitMix64) {
    for _ in 0..size / 8 {
        block.extend_from_slice(&words.next_word().to_le_bytes());
    }
    block.extend_from_slice(&words.next_word().to_le_bytes()[..size % 8]);
}

fn words(seed: u64, producer: u32, counter: u64) -> SplitMix64 {
    SplitMix64::of(seed ^ mix(counter ^ u64::from(producer) << 48))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_verification_accepts_only_the_original() {
        for size in [1, 7, 8, 128, 1024, 100_001] {
            let bodies = Bodies::Random { seed: 7, size };
            let mut first = bodies.of(0);
            for counter in 0..200 {
                let body = first.take(0);
                assert_eq!(body.len(), size);
                assert!(bodies.is(0, counter, &body));
                if size >= 8 {
                    assert!(!bodies.is(1, counter, &body) && !bodies.is(0, counter + 1, &body));
                    let mut flipped = body.to_vec();
                    flipped[size - 1] ^= 1;
                    assert!(!bodies.is(0, counter, &flipped));
                    assert!(!bodies.is(0, counter, &body[..size - 1]));
                }
            }
        }
    }

    #[test]
    fn lines_keep_their_order_and_start_per_producer() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("lines");
        std::fs::write(&file, "a\n\nbb\nccc\ndddd").unwrap();
        let bodies = Bodies::lines(&file, 2).unwrap();
        let taken = |producer| {
            let mut of = bodies.of(producer);
            (0..5).map(|_| String::from_utf8(of.take(0).to_vec()).unwrap()).collect::<Vec<_>>()
        };
        assert_eq!(taken(0), ["a", "bb", "ccc", "dddd", "a"]);
        assert_eq!(taken(1), ["ccc", "dddd", "a", "bb", "ccc"]);
        assert!(bodies.is(1, 4, b"ccc") && !bodies.is(1, 4, b"a"));
    }

    #[test]
    fn random_bodies_do_not_compress() {
        let bodies = Bodies::Random { seed: 1, size: 1024 };
        let mut of = bodies.of(0);
        let mut counts = [0u32; 256];
        (0..64).for_each(|_| of.take(0).iter().for_each(|byte| counts[*byte as usize] += 1));
        assert!(counts.iter().all(|count| (150..400).contains(count)), "{counts:?}");
    }
}
