//! The format of a journal record, which holds one write.
//!
//! Each record begins on a block boundary, so that the records after a damaged one can still be found:
//!
//! | bytes | field |
//! |---|---|
//! | 4 | `MJ`, 0, version: 1, or 2 if it is salted |
//! | 4 | CRC32C of everything from here through the last item |
//! | 8 | file number, so that the old contents of a recycled file are not taken for records |
//! | 8 | sequence number, from 1, across all files |
//! | 8 | the last synced sequence number when this record was written |
//! | 4, 4, 4 | number of values, bytes of the values, bytes of the rows |
//! | 4 | CRC32C of the rows |
//! | 24 each | items: key 16, bytes 4, CRC32C 4, one for each value |
//! | | the values |
//! | | the rows |
//! | | zeros up to the next block |
//!
//! Numbers are little-endian. The rows are opaque to the journal.
//!
//! In version 2 (data directory format 3) the file number is XORed with the first 8 bytes of the [`Salt`], and the
//! header's CRC is seeded with its last 4 bytes.

use super::salt::Salt;

/// Records begin at multiples of this.
pub(crate) const BLOCK_BYTES: u64 = 4096;
/// Size of the fixed header.
pub(crate) const HEAD_BYTES: usize = 48;
/// Size of one item.
pub(crate) const ITEM_BYTES: usize = 24;
/// Size of a value's key, in bytes.
pub const KEY_BYTES: usize = 16;

const MAGIC: [u8; 4] = *b"MJ\0\x01";
const SALTED_MAGIC: [u8; 4] = *b"MJ\0\x02";
/// The header CRC covers the bytes that follow it.
const COVERED_FROM: usize = 8;

/// The fixed header of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) file: u64,
    pub(crate) sequence: u64,
    pub(crate) synced: u64,
    pub(crate) values: u32,
    pub(crate) values_bytes: u32,
    pub(crate) rows_bytes: u32,
    pub(crate) rows_crc: u32,
}

impl Head {
    /// Bytes of the items.
    pub(crate) fn items_bytes(&self) -> usize {
        self.values as usize * ITEM_BYTES
    }

    /// The offset of the values within the record.
    pub(crate) fn values_at(&self) -> u64 {
        (HEAD_BYTES + self.items_bytes()) as u64
    }

    /// The offset of the rows within the record.
    pub(crate) fn rows_at(&self) -> u64 {
        self.values_at() + u64::from(self.values_bytes)
    }

    /// The size of the record, including padding.
    pub(crate) fn record_bytes(&self) -> u64 {
        (self.rows_at() + u64::from(self.rows_bytes)).next_multiple_of(BLOCK_BYTES)
    }

    /// Encodes the header and the items.
    pub(crate) fn encode(&self, items: &[u8], salt: Option<Salt>) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEAD_BYTES + items.len());
        out.extend_from_slice(&magic(salt));
        out.extend_from_slice(&[0; 4]);
        for number in [self.file ^ salt.map_or(0, Salt::file_mask), self.sequence, self.synced] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        for number in [self.values, self.values_bytes, self.rows_bytes, self.rows_crc] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(items);
        let crc = checksum(&out, salt);
        out[4..COVERED_FROM].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Parses the header without verifying it. The checksum covers the items, whose number the header gives.
    pub(crate) fn peek(bytes: &[u8; HEAD_BYTES], salt: Option<Salt>) -> Option<Head> {
        (bytes[..4] == magic(salt)).then(|| Head {
            file: u64_at(bytes, 8) ^ salt.map_or(0, Salt::file_mask),
            sequence: u64_at(bytes, 16),
            synced: u64_at(bytes, 24),
            values: u32_at(bytes, 32),
            values_bytes: u32_at(bytes, 36),
            rows_bytes: u32_at(bytes, 40),
            rows_crc: u32_at(bytes, 44),
        })
    }

    /// Whether the header and the items match their checksum.
    pub(crate) fn holds(front: &[u8], salt: Option<Salt>) -> bool {
        front.len() >= HEAD_BYTES && checksum(front, salt) == u32_at(front, 4)
    }
}

fn magic(salt: Option<Salt>) -> [u8; 4] {
    if salt.is_some() { SALTED_MAGIC } else { MAGIC }
}

fn checksum(front: &[u8], salt: Option<Salt>) -> u32 {
    crc32c::crc32c_append(salt.map_or(0, Salt::checksum_seed), &front[COVERED_FROM..])
}

/// Whether a block other than the first of the record made of `parts` may begin like an unsalted head.
pub(crate) fn imitates_head<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> bool {
    // Relative to the start of the current part.
    let mut next_block = BLOCK_BYTES as usize;
    for part in parts {
        while next_block < part.len() {
            if MAGIC.starts_with(&part[next_block..part.len().min(next_block + MAGIC.len())]) {
                return true;
            }
            next_block += BLOCK_BYTES as usize;
        }
        next_block -= part.len();
    }
    false
}

/// The descriptor of one value. Items precede the values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Item {
    pub(crate) key: [u8; KEY_BYTES],
    pub(crate) bytes: u32,
    pub(crate) crc: u32,
}

impl Item {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.key);
        out.extend_from_slice(&self.bytes.to_le_bytes());
        out.extend_from_slice(&self.crc.to_le_bytes());
    }

    /// The items of a record, from their bytes.
    pub(crate) fn decode_all(bytes: &[u8]) -> impl Iterator<Item = Item> + '_ {
        bytes.chunks_exact(ITEM_BYTES).map(|item| {
            let mut key = [0; KEY_BYTES];
            key.copy_from_slice(&item[..KEY_BYTES]);
            Item { key, bytes: u32_at(item, 16), crc: u32_at(item, 20) }
        })
    }
}

/// The location and checksum of a value in the journal. RocksDB stores it in place of the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueLocation {
    /// The file number.
    pub file: u64,
    /// The byte offset in the file.
    pub at: u64,
    /// The length in bytes.
    pub bytes: u32,
    /// The CRC32C of the value.
    pub crc: u32,
}

/// Size of an encoded [`ValueLocation`], in bytes.
pub const LOCATION_BYTES: usize = 25;
/// The first byte of a row that holds a [`ValueLocation`]. The value itself may begin with any byte.
pub const ELSEWHERE: u8 = 0;

impl ValueLocation {
    /// Encodes the value of its row.
    pub fn encode(&self) -> [u8; LOCATION_BYTES] {
        let mut out = [ELSEWHERE; LOCATION_BYTES];
        out[1..9].copy_from_slice(&self.file.to_le_bytes());
        out[9..17].copy_from_slice(&self.at.to_le_bytes());
        out[17..21].copy_from_slice(&self.bytes.to_le_bytes());
        out[21..].copy_from_slice(&self.crc.to_le_bytes());
        out
    }

    /// Decodes the value of a row. Returns `None` if it is malformed.
    pub fn decode(row: &[u8]) -> Option<ValueLocation> {
        let row: &[u8; LOCATION_BYTES] = row.try_into().ok()?;
        let location = ValueLocation {
            file: u64_at(row, 1),
            at: u64_at(row, 9),
            bytes: u32_at(row, 17),
            crc: u32_at(row, 21),
        };
        (row[0] == ELSEWHERE).then_some(location)
    }
}

/// Callers have checked the length.
fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut number = [0; 8];
    number.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(number)
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut number = [0; 4];
    number.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(number)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn salted_head_has_fixed_bytes_and_needs_its_salt() {
        let salt = Salt([1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]);
        let head =
            Head { file: 3, sequence: 9, synced: 8, values: 0, values_bytes: 0, rows_bytes: 5, rows_crc: 2 };
        let (plain, salted) = (head.encode(&[], None), head.encode(&[], Some(salt)));
        assert_eq!((&plain[..4], &salted[..4]), (&b"MJ\0\x01"[..], &b"MJ\0\x02"[..]));
        assert_eq!(u32_at(&plain, 4), crc32c::crc32c(&plain[8..]));
        assert_eq!(u32_at(&salted, 4), crc32c::crc32c_append(0x0c0b_0a09, &salted[8..]));
        assert_eq!((&salted[8..16], &salted[16..]), (&[2, 2, 3, 4, 5, 6, 7, 8][..], &plain[16..]));
        assert!(!Head::holds(&salted, None) && !Head::holds(&salted, Some(Salt([1; 12]))));
    }

    #[test]
    fn imitated_head_is_found_at_block_starts_however_the_record_is_split() {
        for (at, found) in [(0, false), (4_095, false), (4_096, true), (4_097, false), (8_192, true)] {
            let mut record = vec![1; 9_000];
            record[at..at + 4].copy_from_slice(&MAGIC);
            for split in [0, 100, 4_096, 4_098, 8_193, 9_000] {
                assert_eq!(imitates_head([&record[..split], &record[split..]]), found, "{at}, {split}");
            }
        }
    }

    proptest! {
        #[test]
        fn header_bit_flip_is_always_detected(
            sequence: u64, keys in prop::collection::vec(any::<[u8; 16]>(), 0..5),
            at in any::<prop::sample::Index>(), bit in 0u8..8, salt: Option<[u8; 12]>,
        ) {
            let salt = salt.map(Salt);
            let mut items = Vec::new();
            keys.iter().for_each(|key| Item { key: *key, bytes: 7, crc: 9 }.encode(&mut items));
            let values = keys.len() as u32;
            let head = Head { file: 3, sequence, synced: 1, values, values_bytes: 7 * values, rows_bytes: 5, rows_crc: 2 };
            let mut front = head.encode(&items, salt);
            prop_assert_eq!(Head::peek(front.first_chunk().expect("a head"), salt), Some(head));
            prop_assert!(Head::holds(&front, salt));
            let back: Vec<_> = Item::decode_all(&front[HEAD_BYTES..]).map(|item| item.key).collect();
            prop_assert_eq!(back, keys);
            let at = at.index(front.len());
            front[at] ^= 1 << bit;
            let seen = Head::peek(front.first_chunk().expect("a head"), salt).is_some() && Head::holds(&front, salt);
            prop_assert!(!seen, "byte {}", at);
        }

        #[test]
        fn locations_round_trip(file: u64, at: u64, bytes: u32, crc: u32) {
            let location = ValueLocation { file, at, bytes, crc };
            prop_assert_eq!(ValueLocation::decode(&location.encode()), Some(location));
        }

        #[test]
        fn any_bytes_decode_without_panic(row in prop::collection::vec(any::<u8>(), 0..60)) {
            prop_assert!(ValueLocation::decode(&row).is_none_or(|_| row.len() == LOCATION_BYTES));
            let _ = Head::holds(&row, None);
        }
    }
}
