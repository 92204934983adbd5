//! Decodes the messages of a batch.

use bytes::{Buf, Bytes};

use crate::batch::{Batch, BatchError, Codec, header};
use crate::letter::PROPERTIES_ALL_MAX;
use crate::{Message, limits};

/// Decodes all messages of a batch. The messages of an uncompressed batch share its buffer.
pub fn decode_messages(batch: &Batch) -> Result<Vec<Message>, BatchError> {
    decode_range(batch, 0, batch.header().count)
}

/// Decodes up to `count` messages, starting at the zero-based index `first` within the batch.
pub fn decode_range(batch: &Batch, first: u32, count: u32) -> Result<Vec<Message>, BatchError> {
    let head = batch.header();
    let table_start = head.header_bytes();
    let body_start = table_start + head.table_bytes();
    let table = &batch.bytes()[table_start..body_start];
    let body = match head.codec {
        Codec::None => batch.bytes().slice(body_start..),
        codec => Bytes::from(codec.decompress(&batch.bytes()[body_start..], head.raw_bytes as usize)?),
    };
    if body.len() != head.raw_bytes as usize {
        return Err(BatchError::Body("raw length"));
    }
    let mut messages = Vec::with_capacity(count.min(limits::BATCH_MESSAGES_MAX) as usize);
    let mut at = 0usize;
    for (number, row) in table.chunks_exact(header::ROW_BYTES).enumerate() {
        let length = u32::from_le_bytes([row[8], row[9], row[10], row[11]]) as usize;
        let end = at.checked_add(length).filter(|end| *end <= body.len());
        let end = end.ok_or(BatchError::Body("a message extends past the end of the body"))?;
        if number >= first as usize && messages.len() < count as usize {
            messages.push(decode_record(body.slice(at..end))?);
        }
        at = end;
    }
    if at != body.len() {
        return Err(BatchError::Body("trailing bytes after the last message"));
    }
    Ok(messages)
}

/// Returns the key hash and uncompressed length of each message, in order, without decompressing the body.
pub fn table(batch: &Batch) -> impl Iterator<Item = (u64, u32)> + '_ {
    let start = batch.header().header_bytes();
    let rows = &batch.bytes()[start..start + batch.header().table_bytes()];
    rows.chunks_exact(header::ROW_BYTES).map(|row| {
        let (mut key_hash, mut length) = ([0; 8], [0; 4]);
        key_hash.copy_from_slice(&row[..8]);
        length.copy_from_slice(&row[8..]);
        (u64::from_le_bytes(key_hash), u32::from_le_bytes(length))
    })
}

fn decode_record(mut record: Bytes) -> Result<Message, BatchError> {
    const SHORT: BatchError = BatchError::Body("a message is truncated");
    const TOO_MANY: BatchError = BatchError::Body("too many properties");
    let flags = record.try_get_u8().map_err(|_| SHORT)?;
    if flags & !3 != 0 {
        return Err(BatchError::Unsupported("a message flag"));
    }
    let mut message = Message::default();
    if flags & 1 != 0 {
        let length = record.try_get_u32_le().map_err(|_| SHORT)? as usize;
        message.key = Some(take(&mut record, length)?);
    }
    if flags & 2 != 0 {
        let count = usize::from(record.try_get_u16_le().map_err(|_| SHORT)?);
        if count > PROPERTIES_ALL_MAX {
            return Err(TOO_MANY);
        }
        for _ in 0..count {
            let length = usize::from(record.try_get_u16_le().map_err(|_| SHORT)?);
            let name = String::from_utf8(take(&mut record, length)?.to_vec())
                .map_err(|_| BatchError::Body("a property name is not UTF-8"))?;
            let length = record.try_get_u32_le().map_err(|_| SHORT)? as usize;
            message.properties.push((name, take(&mut record, length)?));
        }
        if !message.property_count_is_valid() {
            return Err(TOO_MANY);
        }
    }
    message.body = record;
    Ok(message)
}

fn take(record: &mut Bytes, length: usize) -> Result<Bytes, BatchError> {
    if length > record.len() {
        return Err(BatchError::Body("a message is truncated"));
    }
    Ok(record.split_to(length))
}
