//! One write as it stands in a file of the journal.
//!
//! A record begins on a block of its own, so that what comes behind a damaged one can still be found:
//!
//! | bytes | field |
//! |---|---|
//! | 4 | `MJ`, 0, version: 1, or 2 if it is salted |
//! | 4 | CRC32C of everything from here through the last item |
//! | 8 | the file, so that nothing that lay there before is taken for a record |
//! | 8 | sequence: records count from 1, over all files |
//! | 8 | through which sequence the disk had said "synced" when this one was written |
//! | 4, 4, 4 | number of values, bytes of the values, bytes of the rows |
//! | 4 | CRC32C of the rows |
//! | 24 each | items: key 16, bytes 4, CRC32C 4, one for each value |
//! | | the values |
//! | | the rows |
//! | | zeros up to the next block |
//!
//! Numbers are little-endian. What the rows are is for whoever writes them to know.
//!
//! In version 2 (data directory format 3) the file is XORed with the first 8 bytes of the [`Salt`], and the CRC of the head
//! continues from the value of its last 4.

use super::salt::Salt;

/// Records begin at multiples of this.
pub(crate) const BLOCK_BYTES: u64 = 4096;
/// Bytes of the fields in front.
pub(crate) const HEAD_BYTES: usize = 48;
/// Bytes of one item.
pub(crate) const ITEM_BYTES: usize = 24;
/// Bytes of the key that every value has.
pub const KEY_BYTES: usize = 16;

const MAGIC: [u8; 4] = *b"MJ\0\x01";
const SALTED_MAGIC: [u8; 4] = *b"MJ\0\x02";
/// The CRC covers what stands behind itself.
const COVERED_FROM: usize = 8;

/// The fields in front.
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

    /// Where the values begin, from the beginning of the record.
    pub(crate) fn values_at(&self) -> u64 {
        (HEAD_BYTES + self.items_bytes()) as u64
    }

    /// Where the rows begin, from the beginning of the record.
    pub(crate) fn rows_at(&self) -> u64 {
        self.values_at() + u64::from(self.values_bytes)
    }

    /// Bytes from here to the next record.
    pub(crate) fn record_bytes(&self) -> u64 {
        (self.rows_at() + u64::from(self.rows_bytes)).next_multiple_of(BLOCK_BYTES)
    }

    /// Head and items as they are written.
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

    /// The fields, not yet checked: the items are needed for that, and this says how many there are.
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

    /// Whether head and items, as they were read, are what was written.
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
    // From the beginning of the part at hand.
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

/// What is said of one value in front of the values.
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

/// Where a value lies, and what it must be: what stands in its row in place of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The file.
    pub file: u64,
    /// Where it begins there.
    pub at: u64,
    /// Its length.
    pub bytes: u32,
    /// Its CRC32C.
    pub crc: u32,
}

/// Bytes of a place in a row.
pub const PLACE_BYTES: usize = 25;
/// What a row begins with whose value lies in the journal. Such a value may begin with anything.
pub const ELSEWHERE: u8 = 0;

impl Place {
    /// As it stands in a row.
    pub fn encode(&self) -> [u8; PLACE_BYTES] {
        let mut out = [ELSEWHERE; PLACE_BYTES];
        out[1..9].copy_from_slice(&self.file.to_le_bytes());
        out[9..17].copy_from_slice(&self.at.to_le_bytes());
        out[17..21].copy_from_slice(&self.bytes.to_le_bytes());
        out[21..].copy_from_slice(&self.crc.to_le_bytes());
        out
    }

    /// Back from a row. `None` if it has another shape.
    pub fn decode(row: &[u8]) -> Option<Place> {
        let row: &[u8; PLACE_BYTES] = row.try_into().ok()?;
        let place =
            Place { file: u64_at(row, 1), at: u64_at(row, 9), bytes: u32_at(row, 17), crc: u32_at(row, 21) };
        (row[0] == ELSEWHERE).then_some(place)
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
        fn one_flipped_bit_in_front_is_always_found(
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
        fn places_round_trip(file: u64, at: u64, bytes: u32, crc: u32) {
            let place = Place { file, at, bytes, crc };
            prop_assert_eq!(Place::decode(&place.encode()), Some(place));
        }

        #[test]
        fn any_bytes_decode_without_panic(row in prop::collection::vec(any::<u8>(), 0..60)) {
            prop_assert!(Place::decode(&row).is_none_or(|_| row.len() == PLACE_BYTES));
            let _ = Head::holds(&row, None);
        }
    }
}
