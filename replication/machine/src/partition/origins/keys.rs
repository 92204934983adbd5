//! The keys of geo-replication rows: big-endian, so that the rows of one log are adjacent and ordered.

use meridian_model::{LogId, Offset};

use crate::wire::{OutOfBytes, Reader};

/// By number of a stamp. 4 bytes.
pub(super) fn stamp(number: u32) -> Vec<u8> {
    number.to_be_bytes().to_vec()
}

/// By log. 16 bytes.
pub(super) fn log(log: LogId) -> Vec<u8> {
    log.0.to_vec()
}

/// By number of a log and offset in it. 12 bytes.
pub(super) fn place(number: u32, offset: Offset) -> Vec<u8> {
    [&number.to_be_bytes()[..], &offset.0.to_be_bytes()].concat()
}

/// By Raft index of a segment's last entry and number of a log. 12 bytes.
pub(super) fn segment(index: u64, number: u32) -> Vec<u8> {
    [&index.to_be_bytes()[..], &number.to_be_bytes()].concat()
}

pub(super) fn read_stamp(key: &[u8]) -> Result<u32, OutOfBytes> {
    key.try_into().map(u32::from_be_bytes).map_err(|_| OutOfBytes)
}

pub(super) fn read_log(key: &[u8]) -> Result<LogId, OutOfBytes> {
    key.try_into().map(LogId).map_err(|_| OutOfBytes)
}

pub(super) fn read_place(key: &[u8]) -> Result<(u32, Offset), OutOfBytes> {
    let mut reader = Reader::new(key);
    let (number, offset) = (reader.array().map(u32::from_be_bytes)?, reader.array().map(u64::from_be_bytes)?);
    reader.end().map(|()| (number, Offset(offset)))
}

pub(super) fn read_segment(key: &[u8]) -> Result<(u64, u32), OutOfBytes> {
    let mut reader = Reader::new(key);
    let (index, number) = (reader.array().map(u64::from_be_bytes)?, reader.array().map(u32::from_be_bytes)?);
    reader.end().map(|()| (index, number))
}
