//! A secret per data directory that record headers depend on, so that no message can contain a valid header.

use std::io::{self, Read as _};

const SALT_BYTES: usize = 12;

/// 64 random bits that mask the file number in a header, and 32 that seed its checksum. A CRC alone would leave only 32
/// bits to guess, and one file has room for 32,768 guesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Salt(pub [u8; SALT_BYTES]);

impl Salt {
    /// A salt from the kernel's random source.
    pub fn random() -> io::Result<Salt> {
        let mut salt = [0; SALT_BYTES];
        std::fs::File::open("/dev/urandom")?.read_exact(&mut salt)?;
        Ok(Salt(salt))
    }

    pub(super) fn file_mask(self) -> u64 {
        let [mask @ .., _, _, _, _] = self.0;
        u64::from_le_bytes(mask)
    }

    pub(super) fn checksum_seed(self) -> u32 {
        let [.., a, b, c, d] = self.0;
        u32::from_le_bytes([a, b, c, d])
    }
}

/// The salt and the first file that uses it. Stored in RocksDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Salting {
    /// This file and all later ones hold only salted records, earlier ones only unsalted records.
    pub first_file: u64,
    /// The salt.
    pub salt: Salt,
}

impl Salting {
    /// Encodes the value of its row.
    pub fn encode(&self) -> Vec<u8> {
        [&self.first_file.to_be_bytes()[..], &self.salt.0].concat()
    }

    /// Decodes the value of a row. Returns `None` if it is malformed.
    pub fn decode(row: &[u8]) -> Option<Salting> {
        let (first_file, salt) = row.split_first_chunk()?;
        Some(Salting { first_file: u64::from_be_bytes(*first_file), salt: Salt(salt.try_into().ok()?) })
    }
}
