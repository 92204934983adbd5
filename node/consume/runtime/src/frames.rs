//! Encodes a dispatcher's actions for one consumer into as few response frames as possible.

use std::sync::Arc;

use bytes::Bytes;
use meridian_consume_core::subscription::{Action, Delivery, Epochs, Revoked};
use meridian_model::limits::{BATCH_BYTES_MAX, DELIVERABLE_BYTES_MAX, RESPONSE_BYTES_MAX};
use meridian_model::{GroupId, Offset, Place, SubscriptionId};
use meridian_proto::v1::subscribe_response::Response;
use meridian_proto::v1::{
    DeliveredBatches, DeliveredMessage, DeliveredMessages, DeliveredRange, DeliveryEpochs, RevokeReason,
    StoredBatch, StoredMessage, SubscribeConfirmed, SubscribeDrained, SubscribeRefused, SubscribeRevoked,
};

use crate::batch_cache::CachedBatch;
use crate::failures::of_refusal;

/// Maximum payload bytes per frame, small enough to stay in the CPU cache while the frame is copied several times.
/// A single larger message or batch gets a frame of its own.
const FRAME_BYTES: usize = 256 * 1024;
/// Maximum ranges per frame.
const FRAME_RANGES_MAX: usize = 16_384;
/// Maximum encoded size of a range, in bytes.
const RANGE_BYTES_MAX: usize = 35;

const _: () =
    assert!(BATCH_BYTES_MAX + FRAME_BYTES + FRAME_RANGES_MAX * RANGE_BYTES_MAX < RESPONSE_BYTES_MAX);

/// How deliveries are encoded for a consumer.
#[derive(Clone, Copy)]
pub(crate) struct FrameFormat {
    /// The number that identifies the partition on the consumer's stream.
    pub(crate) source: u32,
    /// Deliver whole batches instead of single messages.
    pub(crate) batches: bool,
    /// Omit the contents, which the consumer's node reads from its own replica.
    pub(crate) places_only: bool,
}

/// Builds the frames for one consumer and one partition.
pub(crate) struct Frames {
    format: FrameFormat,
    frames: Vec<Response>,
    bytes: usize,
}

fn encode_epochs(epochs: Epochs) -> DeliveryEpochs {
    DeliveryEpochs { dispatch: epochs.dispatch, owner: epochs.owner, seek: epochs.seek }
}

fn reason(why: Revoked) -> RevokeReason {
    match why {
        Revoked::LeaseEnded => RevokeReason::LeaseEnded,
        Revoked::Settled => RevokeReason::Settled,
        Revoked::Sought => RevokeReason::Sought,
        Revoked::Trimmed => RevokeReason::Trimmed,
        Revoked::NotKept => RevokeReason::NotKept,
    }
}

impl Frames {
    pub(crate) fn new(format: FrameFormat) -> Self {
        Self { format, frames: Vec::new(), bytes: 0 }
    }

    pub(crate) fn into_frames(self) -> Vec<Response> {
        self.frames
    }

    /// Adds a delivery, given the batch that contains the message. Returns `false` if the message is unreadable or
    /// too large.
    pub(crate) fn deliver(&mut self, delivery: &Delivery, cached: &Arc<CachedBatch>) -> bool {
        match self.format.batches {
            true => {
                self.batch(delivery, cached);
                true
            }
            false => self.message(delivery, cached),
        }
    }

    fn message(&mut self, delivery: &Delivery, cached: &CachedBatch) -> bool {
        let offset = delivery.position.offset;
        let message = match self.format.places_only {
            true => Some(named(cached, offset)),
            false => stored_message(cached, offset),
        };
        if message.is_none() {
            return false;
        }
        let delivered = DeliveredMessage {
            message,
            attempt: delivery.attempt,
            lease_until_ms: delivery.lease_until.0,
            deliver_at_ms: delivery.position.deliver_at.0,
        };
        let (epochs, credit_bytes) = (Some(encode_epochs(delivery.epochs)), cached.credit_bytes(offset));
        self.bytes += credit_bytes as usize;
        match self.frames.last_mut() {
            Some(Response::Messages(frame)) if frame.epochs == epochs && self.bytes <= FRAME_BYTES => {
                frame.messages.push(delivered);
                frame.credit_bytes += credit_bytes;
            }
            _ => {
                self.bytes = credit_bytes as usize;
                let (source, messages) = (self.format.source, vec![delivered]);
                let frame = DeliveredMessages { source, epochs, messages, credit_bytes };
                self.frames.push(Response::Messages(frame));
            }
        }
        true
    }

    fn batch(&mut self, delivery: &Delivery, cached: &CachedBatch) {
        let epochs = Some(encode_epochs(delivery.epochs));
        let bytes = cached.stored.bytes.len();
        let (attempt, lease_until_ms) = (delivery.attempt, delivery.lease_until.0);
        let credit_bytes = cached.credit_bytes(delivery.position.offset);
        if let Some(Response::Batches(frame)) = self.frames.last_mut()
            && frame.epochs == epochs
            && frame.ranges.len() < FRAME_RANGES_MAX
            && (frame.attempt, frame.lease_until_ms) == (attempt, lease_until_ms)
        {
            let same = frame.batches.last().is_some_and(|last| last.base_offset == cached.base().0);
            if same || self.bytes + bytes <= FRAME_BYTES {
                if !same {
                    self.bytes += bytes;
                    frame.batches.push(stored_batch(cached, self.format));
                }
                frame.credit_bytes += credit_bytes;
                add(&mut frame.ranges, delivery.position);
                return;
            }
        }
        self.bytes = bytes;
        self.frames.push(Response::Batches(DeliveredBatches {
            source: self.format.source,
            epochs,
            batches: vec![stored_batch(cached, self.format)],
            ranges: vec![one(delivery.position)],
            attempt,
            lease_until_ms,
            credit_bytes,
        }));
    }

    /// Adds a confirmation, refusal, revocation or drain completion. Other actions are ignored.
    pub(crate) fn push_action(&mut self, action: &Action, id: SubscriptionId, group: GroupId) {
        match action {
            Action::Confirm { request, .. } => match self.frames.last_mut() {
                Some(Response::Confirmed(frame)) => frame.requests.push(*request),
                _ => {
                    let frame = SubscribeConfirmed { requests: vec![*request] };
                    self.frames.push(Response::Confirmed(frame));
                }
            },
            Action::Refuse { request, refusal, .. } => {
                let failure = Some(of_refusal(refusal, id, group));
                let request = request.unwrap_or_default();
                self.frames.push(Response::Refused(SubscribeRefused { request, failure }));
            }
            Action::Revoke { position, why, .. } => {
                let (source, why) = (self.format.source, reason(*why) as i32);
                match self.frames.last_mut() {
                    Some(Response::Revoked(frame))
                        if frame.reason == why && frame.ranges.len() < FRAME_RANGES_MAX =>
                    {
                        add(&mut frame.ranges, *position);
                    }
                    _ => {
                        let frame = SubscribeRevoked { source, ranges: vec![one(*position)], reason: why };
                        self.frames.push(Response::Revoked(frame));
                    }
                }
            }
            Action::DrainComplete(_) => self.frames.push(Response::Drained(SubscribeDrained {})),
            _ => {}
        }
    }
}

fn one(position: Place) -> DeliveredRange {
    DeliveredRange {
        from: position.offset.0,
        to: position.offset.0 + 1,
        deliver_at_ms: position.deliver_at.0,
    }
}

/// Adds a position, extending the last range if it is adjacent.
fn add(ranges: &mut Vec<DeliveredRange>, position: Place) {
    match ranges.last_mut() {
        Some(range) if range.to == position.offset.0 && range.deliver_at_ms == position.deliver_at.0 => {
            range.to += 1
        }
        _ => ranges.push(one(position)),
    }
}

fn stored_batch(cached: &CachedBatch, format: FrameFormat) -> StoredBatch {
    let batch = if format.places_only { Bytes::new() } else { cached.stored.bytes.clone() };
    StoredBatch {
        base_offset: cached.base().0,
        count: cached.stored.count,
        appended_at_ms: cached.stored.appended_at.0,
        batch,
    }
}

/// A message with only the fields that identify it.
fn named(cached: &CachedBatch, offset: Offset) -> StoredMessage {
    let appended_at_ms = cached.stored.appended_at.0;
    StoredMessage { offset: offset.0, appended_at_ms, ..StoredMessage::default() }
}

/// A message in its wire form, or `None` if it is unreadable or too large for any response.
pub(crate) fn stored_message(cached: &CachedBatch, offset: Offset) -> Option<StoredMessage> {
    if cached.credit_bytes(offset) > DELIVERABLE_BYTES_MAX as u64 {
        return None;
    }
    let message = cached.message(offset).ok()?;
    let header = cached.batch().header();
    Some(StoredMessage {
        offset: offset.0,
        appended_at_ms: cached.stored.appended_at.0,
        key: message.key.clone(),
        properties: message.properties.iter().cloned().collect(),
        body: message.body.clone(),
        producer_id: cached.producer.clone(),
        producer_epoch: header.epoch,
        sequence: header.first_sequence + (offset.0 - cached.base().0),
        deliver_at_ms: header.deliver_at.0,
        expire_at_ms: header.expire_at.0,
    })
}
