//! The ack id of a pulled message: opaque to clients, and sufficient to find the message's lease.
//!
//! Every node of a mixed-version cluster reads the node from an id and forwards the rest unchanged, so the length and
//! the position of the node are fixed. Ids of release 0.1 have no checksum, and only their issuing node can interpret
//! them.

use bytes::Bytes;
use meridian_model::{ConsumerId, LogId, NodeId, SubscriptionId, hash};
use meridian_proto::v1::DeliveredRange;

/// Encoded length: the consumer id, six `u64` fields and the partition.
const BYTES: usize = 16 + 6 * 8 + 4;
/// Set in every checksum. Release 0.1 has an owner epoch in its place, which never gets this high.
const HAS_CHECKSUM: u64 = 1 << 63;

/// One incarnation of a subscription in one incarnation of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scope {
    /// The log with which the topic's first partition was created.
    pub(crate) topic: LogId,
    pub(crate) subscription: SubscriptionId,
}

/// One delivery of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AckId {
    /// The consumer created for the pull.
    pub(super) consumer: ConsumerId,
    /// The node that runs the consumer.
    pub(super) node: NodeId,
    pub(super) partition: u32,
    pub(super) offset: u64,
    pub(super) deliver_at_ms: u64,
    pub(super) dispatch_epoch: u64,
    pub(super) seek_epoch: u64,
    /// Covers the other fields and the scope. It detects mistakes and does not authenticate.
    pub(super) checksum: u64,
}

impl AckId {
    /// The same id with the checksum for `scope`.
    pub(super) fn within(self, scope: Scope) -> Self {
        let fields = Self { checksum: 0, ..self }.encode();
        let covered = [&fields[..], &scope.topic.0[..], &scope.subscription.0.to_le_bytes()[..]].concat();
        Self { checksum: hash::key_hash(&covered) | HAS_CHECKSUM, ..self }
    }

    pub(super) fn has_checksum(&self) -> bool {
        self.checksum & HAS_CHECKSUM != 0
    }

    /// Whether the id was issued for another scope or is damaged. Always `false` for an id without a checksum.
    pub(super) fn is_outside(&self, scope: Scope) -> bool {
        self.has_checksum() && self.within(scope) != *self
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(BYTES);
        out.extend_from_slice(&self.consumer.0);
        let Self { node, offset, deliver_at_ms, dispatch_epoch, checksum, seek_epoch, .. } = *self;
        for number in [node.0, offset, deliver_at_ms, dispatch_epoch, checksum, seek_epoch] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(&self.partition.to_le_bytes());
        out.into()
    }

    /// Returns `None` if the length is wrong.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.len() != BYTES {
            return None;
        }
        let number = |nth: usize| {
            let at = 16 + 8 * nth;
            bytes.get(at..at + 8)?.try_into().ok().map(u64::from_le_bytes)
        };
        Some(Self {
            consumer: ConsumerId(bytes[..16].try_into().ok()?),
            node: NodeId(number(0)?),
            offset: number(1)?,
            deliver_at_ms: number(2)?,
            dispatch_epoch: number(3)?,
            checksum: number(4)?,
            seek_epoch: number(5)?,
            partition: u32::from_le_bytes(bytes[BYTES - 4..].try_into().ok()?),
        })
    }

    /// The message as a delivered range.
    pub(super) fn range(&self) -> DeliveredRange {
        let to = self.offset.saturating_add(1);
        DeliveredRange { from: self.offset, to, deliver_at_ms: self.deliver_at_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCOPE: Scope = Scope { topic: LogId::from_u128(6), subscription: SubscriptionId(8) };
    const UNCHECKED: AckId = AckId {
        consumer: ConsumerId([7; 16]),
        node: NodeId(3),
        partition: 9,
        offset: u64::MAX,
        deliver_at_ms: 5,
        dispatch_epoch: 1,
        seek_epoch: 4,
        checksum: 0,
    };

    #[test]
    fn id_round_trips_and_wrong_length_is_rejected() {
        let id = UNCHECKED.within(SCOPE);
        assert_eq!(AckId::decode(&id.encode()), Some(id));
        assert_eq!(AckId::decode(&id.encode()[1..]), None);
        assert_eq!(AckId::decode(b""), None);
    }

    #[test]
    fn id_is_valid_only_in_its_scope_and_unchanged() {
        let id = UNCHECKED.within(SCOPE);
        assert!(!id.is_outside(SCOPE));
        assert!(id.is_outside(Scope { topic: LogId::from_u128(7), ..SCOPE }));
        assert!(id.is_outside(Scope { subscription: SubscriptionId(9), ..SCOPE }));
        assert!(AckId { offset: 0, ..id }.is_outside(SCOPE));
    }

    #[test]
    fn id_keeps_the_layout_by_which_the_first_release_forwards_it() {
        let bytes = UNCHECKED.within(SCOPE).encode();
        assert_eq!((bytes.len(), &bytes[16..24]), (68, &3u64.to_le_bytes()[..]));
        assert!(!UNCHECKED.is_outside(SCOPE), "its own ids are left to the node that gave them out");
    }
}
