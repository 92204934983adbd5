//! Spreads one consumer's flow-control credit over the partitions that it is attached to.
//!
//! A dispatcher delivers only what it was granted. Each partition gets an equal share of the credit, but at least one
//! message while any credit is left, so that idle partitions cannot starve a busy one. Deliveries that exceed the
//! credit as a result wait in the session.

use std::collections::BTreeMap;

/// Maximum number of messages granted to one partition.
const MESSAGES_MAX: u64 = 2_048;
/// Minimum bytes granted to one partition while there is credit, since one message may be that large.
const BYTES_MIN: u64 = 64 * 1024;
/// Maximum bytes granted to one partition.
const BYTES_MAX: u64 = 16 * 1024 * 1024;
/// Bytes granted to all partitions together at first, so that a consumer with a large credit that receives nothing ties
/// up little memory. The total then grows to twice the bytes sent to the consumer.
const BYTES_FIRST: u64 = 1024 * 1024;
/// Maximum outstanding credit of a consumer, in messages.
pub(super) const CREDIT_MESSAGES_MAX: u64 = 1_000_000;
pub(super) const CREDIT_BYTES_MAX: u64 = 1 << 32;

/// An amount of credit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Amount {
    pub(super) messages: u64,
    pub(super) bytes: u64,
}

/// A consumer's remaining credit and the grants made from it.
#[derive(Debug, Default)]
pub(super) struct Credit {
    /// Negative if the last delivery exceeded the remaining credit.
    messages: i64,
    bytes: i64,
    /// Total bytes sent to the consumer.
    taken: u64,
    /// The unused (messages, bytes) grant of each source. Negative after an overrun by the last message or batch.
    granted: BTreeMap<u32, (i64, i64)>,
    /// The largest grant of each source that has a delivery quota.
    caps: BTreeMap<u32, Amount>,
}

impl Credit {
    /// Adds credit. Returns `false` and changes nothing if the total would exceed the limits.
    pub(super) fn add(&mut self, more: Amount) -> bool {
        if more.messages > CREDIT_MESSAGES_MAX || more.bytes > CREDIT_BYTES_MAX {
            return false;
        }
        let (messages, bytes) = (self.messages + more.messages as i64, self.bytes + more.bytes as i64);
        let within = messages <= CREDIT_MESSAGES_MAX as i64 && bytes <= CREDIT_BYTES_MAX as i64;
        if within {
            (self.messages, self.bytes) = (messages, bytes);
        }
        within
    }

    /// Whether both message and byte credit remain.
    pub(super) fn is_left(&self) -> bool {
        self.messages > 0 && self.bytes > 0
    }

    /// Charges a delivery that was sent to the consumer.
    pub(super) fn spend(&mut self, spent: Amount) {
        self.messages = self.messages.saturating_sub_unsigned(spent.messages);
        self.bytes = self.bytes.saturating_sub_unsigned(spent.bytes);
        self.taken = self.taken.saturating_add(spent.bytes);
    }

    /// Adds a source, with nothing granted yet.
    pub(super) fn attached(&mut self, source: u32) {
        self.granted.insert(source, (0, 0));
    }

    /// Replaces the limits on the grants of sources. Grants already made stay.
    pub(super) fn set_caps(&mut self, caps: BTreeMap<u32, Amount>) {
        self.caps = caps;
    }

    pub(super) fn is_capped(&self, source: u32) -> bool {
        self.caps.contains_key(&source)
    }

    /// Removes a source and forgets its grant.
    pub(super) fn detached(&mut self, source: u32) {
        self.granted.remove(&source);
    }

    /// Charges a delivery from a source against its grant.
    pub(super) fn came(&mut self, source: u32, amount: Amount) {
        if let Some((messages, bytes)) = self.granted.get_mut(&source) {
            *messages = messages.saturating_sub_unsigned(amount.messages);
            *bytes = bytes.saturating_sub_unsigned(amount.bytes);
        }
    }

    /// Returns the additional grants to send now, and records them.
    pub(super) fn grants(&mut self) -> Vec<(u32, Amount)> {
        if !self.is_left() || self.granted.is_empty() {
            return Vec::new();
        }
        let partitions = self.granted.len() as u64;
        let messages = (self.messages as u64 / partitions).clamp(1, MESSAGES_MAX);
        let bytes = (self.bytes as u64).min(self.taken.saturating_mul(2).max(BYTES_FIRST));
        let bytes = (bytes / partitions).clamp(BYTES_MIN, BYTES_MAX);
        let mut grants = Vec::new();
        for (source, granted) in &mut self.granted {
            let cap = self.caps.get(source).copied().unwrap_or(Amount { messages, bytes });
            let (messages, bytes) =
                (messages.min(cap.messages).cast_signed(), bytes.min(cap.bytes).cast_signed());
            // Top up only when half is used, so that grants are few and large.
            if granted.0 <= messages / 2 || granted.1 <= bytes / 2 {
                let missing = |of: i64, has: i64| of.saturating_sub(has).max(0).unsigned_abs();
                let more =
                    Amount { messages: missing(messages, granted.0), bytes: missing(bytes, granted.1) };
                granted.0 = granted.0.max(messages);
                granted.1 = granted.1.max(bytes);
                grants.push((*source, more));
            }
        }
        grants
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn amount(messages: u64, bytes: u64) -> Amount {
        Amount { messages, bytes }
    }

    #[test]
    fn credit_is_granted_in_equal_shares_and_large_steps() {
        let mut credit = Credit::default();
        (0..4).for_each(|source| credit.attached(source));
        assert_eq!(credit.grants(), []);
        assert!(credit.add(amount(1_000, 4 << 20)));
        assert_eq!(credit.grants(), (0..4).map(|source| (source, amount(250, 1 << 18))).collect::<Vec<_>>());
        credit.came(1, amount(100, 1_000));
        credit.spend(amount(100, 1_000));
        assert_eq!(credit.grants(), [], "half of it is left");
        credit.came(1, amount(45, 1_000));
        credit.spend(amount(45, 1_000));
        let [(1, more)] = credit.grants()[..] else { panic!("one grant") };
        assert_eq!(more.messages, 855 / 4 - 105);
    }

    #[test]
    fn byte_grant_starts_small_and_grows_with_consumption() {
        let mut credit = Credit::default();
        credit.attached(1);
        assert!(credit.add(amount(1_000_000, 1 << 32)));
        assert_eq!(credit.grants(), [(1, amount(MESSAGES_MAX, BYTES_FIRST))]);
        for taken in [1 << 20, 2 << 20, 4 << 20, 8 << 20] {
            credit.came(1, amount(1, taken));
            credit.spend(amount(1, taken));
            credit.grants();
        }
        assert_eq!(credit.granted[&1].1, BYTES_MAX.cast_signed());
    }

    #[test]
    fn every_partition_may_send_while_there_is_any_credit() {
        let mut credit = Credit::default();
        (0..100).for_each(|source| credit.attached(source));
        assert!(credit.add(amount(3, 1)));
        assert_eq!(credit.grants().len(), 100);
        credit.came(7, amount(1, 10));
        credit.spend(amount(3, 10));
        assert_eq!(credit.grants(), [], "there is none left");
        assert!(!credit.is_left());
    }

    #[test]
    fn next_grant_covers_partition_overrun() {
        let mut credit = Credit::default();
        credit.attached(1);
        assert!(credit.add(amount(10, 1 << 20)));
        assert_eq!(credit.grants(), [(1, amount(10, 1 << 20))]);
        credit.came(1, amount(25, 1_000));
        credit.spend(amount(25, 1_000));
        assert_eq!(credit.grants(), [], "nothing is left");
        assert!(credit.add(amount(19, 0)));
        let [(1, more)] = credit.grants()[..] else { panic!("one grant") };
        assert_eq!(more.messages, 15 + 4, "the partition owes fifteen");
    }

    #[test]
    fn cap_limits_the_grants_of_its_source_only() {
        let mut credit = Credit::default();
        (1..=2).for_each(|source| credit.attached(source));
        credit.set_caps(BTreeMap::from([(1, amount(2, 100))]));
        assert!(credit.add(amount(1_000, 1 << 20)));
        assert_eq!(credit.grants(), [(1, amount(2, 100)), (2, amount(500, 1 << 19))]);
        credit.came(1, amount(1, 5_000));
        assert_eq!(credit.grants(), [(1, amount(1, 5_000))], "a large message overran the grant");
    }

    #[test]
    fn too_much_credit_is_refused_and_changes_nothing() {
        let mut credit = Credit::default();
        assert!(credit.add(amount(5, 5)));
        assert!(!credit.add(amount(CREDIT_MESSAGES_MAX, 0)));
        assert!(!credit.add(amount(0, u64::MAX)));
        assert!(credit.is_left());
        credit.spend(amount(5, 9));
        assert!(!credit.is_left());
        assert!(credit.add(amount(1, 4)));
        assert!(!credit.is_left(), "a message that took more than was left is paid for");
        assert!(credit.add(amount(0, 1)));
        assert!(credit.is_left());
    }
}
