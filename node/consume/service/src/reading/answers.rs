//! Builds read responses from pages of a log, as stored batches or as decoded messages.
//!
//! A page is limited by its stored size, but may be much larger once decoded. A response of messages therefore has its
//! own limit. If that is reached, even in the middle of a batch, the next response starts at the next message.

use meridian_api::StoredBatch;
use meridian_consume_core::Page;
use meridian_model::limits::{DELIVERABLE_BYTES_MAX, RESPONSE_BYTES_MAX};
use meridian_model::{Batch, BatchError, Offset, batch};
use meridian_proto::v1::{ErrorReason, Failure, OffsetRange, ReadResponse, StoredMessage};
use tonic::Status;

/// Limit on the bytes of messages in one response, and separately on the decompressed batches that they reference. A
/// single batch may exceed the latter. The remainder of a response is reserved for its other fields.
const ANSWER_BYTES: usize = RESPONSE_BYTES_MAX - 1024;
/// Bytes that a message costs beyond its content, in memory and as field tags on the wire.
const MESSAGE_OVERHEAD: usize = size_of::<StoredMessage>() + 80;
/// Bytes that a property costs beyond its name and value.
const PROPERTY_OVERHEAD: usize = 80;

// Every message that a publish admits fits into a response.
const _: () = assert!(DELIVERABLE_BYTES_MAX + MESSAGE_OVERHEAD + 128 * PROPERTY_OVERHEAD < ANSWER_BYTES);

/// Builds the responses of one read call.
pub struct Answers {
    /// The next offset to send.
    pub from: Offset,
    /// Whether to send decoded messages instead of stored batches.
    pub decode: bool,
    /// Number of messages left to send, if the call has a limit.
    pub left: Option<u64>,
}

impl Answers {
    /// Builds a response from the page at `from`. If `from` is still inside the page afterwards, the caller must read
    /// the rest again.
    pub fn answer(&mut self, page: Page) -> Result<ReadResponse, Status> {
        let bounds = page.bounds;
        let mut answer = Answer::default();
        if page.batches.is_empty() {
            self.from = page.next;
        }
        for stored in page.batches {
            if self.left == Some(0) {
                break;
            }
            let whole = match self.decode {
                true => self.decode(&stored, &mut answer)?,
                false => self.pass_on(stored, &mut answer),
            };
            if !whole {
                break;
            }
        }
        Ok(ReadResponse {
            batches: answer.batches,
            messages: answer.messages,
            skipped: page.skipped.map(|(from, to)| OffsetRange { from: from.0, to: to.0 }),
            next_offset: self.from.0,
            log_start: bounds.start.0,
            log_end: bounds.end.0,
            log_id: bounds.log.0.to_vec().into(),
        })
    }

    /// Returns how many of a batch's messages lie before `from`, and how many remain.
    fn parts(&self, stored: &StoredBatch) -> (u64, u64) {
        let before = self.from.0.saturating_sub(stored.base.0).min(u64::from(stored.count));
        (before, u64::from(stored.count) - before)
    }

    fn sent(&mut self, upto: Offset, count: u64) {
        self.from = upto;
        self.left = self.left.map(|left| left.saturating_sub(count));
    }

    fn pass_on(&mut self, stored: StoredBatch, answer: &mut Answer) -> bool {
        let (_, new) = self.parts(&stored);
        self.sent(stored.base.plus(u64::from(stored.count)), new);
        answer.batches.push(meridian_proto::v1::StoredBatch {
            base_offset: stored.base.0,
            count: stored.count,
            appended_at_ms: stored.appended_at.0,
            batch: stored.bytes,
        });
        true
    }

    /// Adds as many of a batch's messages as fit. Returns `false` if some are left over.
    fn decode(&mut self, stored: &StoredBatch, answer: &mut Answer) -> Result<bool, Status> {
        let base = stored.base.0;
        let damaged = |error: BatchError| {
            Failure::new(ErrorReason::Internal, format!("cannot decode the batch at offset {base}: {error}"))
        };
        let whole = Batch::verify(stored.bytes.clone()).map_err(damaged)?;
        let header = whole.header();
        let raw_bytes = header.raw_bytes as usize;
        if !answer.messages.is_empty() && answer.raw_bytes + raw_bytes > ANSWER_BYTES {
            return Ok(false);
        }
        answer.raw_bytes += raw_bytes;
        let (before, new) = self.parts(stored);
        // No more than this many messages can fit, however small they are.
        let room = (ANSWER_BYTES - answer.bytes.min(ANSWER_BYTES)) / MESSAGE_OVERHEAD + 1;
        let take = self.left.map_or(new, |left| left.min(new)).min(room as u64);
        let messages = batch::decode_range(&whole, before as u32, take as u32).map_err(damaged)?;
        let producer: bytes::Bytes = header.producer.0.to_vec().into();
        for (message, at) in messages.into_iter().zip(before..) {
            let message = StoredMessage {
                offset: stored.base.0 + at,
                appended_at_ms: stored.appended_at.0,
                key: message.key,
                properties: message.properties.into_iter().collect(),
                body: message.body,
                producer_id: producer.clone(),
                producer_epoch: header.epoch,
                sequence: header.first_sequence + at,
                deliver_at_ms: header.deliver_at.0,
                expire_at_ms: header.expire_at.0,
            };
            if !answer.take(message)? {
                return Ok(false);
            }
            self.sent(Offset(stored.base.0 + at + 1), 1);
        }
        Ok(take == new)
    }
}

/// The contents of a response under construction.
#[derive(Default)]
struct Answer {
    batches: Vec<meridian_proto::v1::StoredBatch>,
    messages: Vec<StoredMessage>,
    /// Bytes of the messages, including overhead.
    bytes: usize,
    /// Bytes of the decompressed batches that the messages reference.
    raw_bytes: usize,
}

impl Answer {
    /// Adds a message and returns whether it fitted. Fails if it would not fit even into an empty response.
    fn take(&mut self, message: StoredMessage) -> Result<bool, Status> {
        let properties = message.properties.iter().map(|(name, value)| name.len() + value.len());
        let properties: usize = properties.map(|bytes| bytes + PROPERTY_OVERHEAD).sum();
        let own = message.body.len() + message.key.as_ref().map_or(0, |key| key.len()) + properties;
        if own + MESSAGE_OVERHEAD > ANSWER_BYTES {
            let why = format!(
                "the message at offset {} is too large for a response; read it as batches",
                message.offset
            );
            return Err(Failure::new(ErrorReason::TooLarge, why).into());
        }
        if !self.messages.is_empty() && self.bytes + own + MESSAGE_OVERHEAD > ANSWER_BYTES {
            return Ok(false);
        }
        self.bytes += own + MESSAGE_OVERHEAD;
        self.messages.push(message);
        Ok(true)
    }
}

#[cfg(test)]
#[path = "answers_tests.rs"]
mod tests;
