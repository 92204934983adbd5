//! Credit of a consumer, in messages and bytes.

/// The remaining flow-control credit of a consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::subscription) struct Credit {
    /// Negative after the rest of a batch overdrew the credit.
    messages: i64,
    /// Negative after a message larger than the remaining credit. This lets a message of any size be delivered.
    bytes: i64,
}

impl Credit {
    pub(in crate::subscription) fn is_left(&self) -> bool {
        self.messages > 0 && self.bytes > 0
    }

    /// Adds credit. Returns `false` and changes nothing if the result would exceed `max` (messages, bytes).
    pub(in crate::subscription) fn grant(&mut self, messages: u64, bytes: u64, max: (u64, u64)) -> bool {
        let over = |more: u64, has: i64, max: u64| i128::from(more) > i128::from(max) - i128::from(has);
        if over(messages, self.messages, max.0) || over(bytes, self.bytes, max.1) {
            return false;
        }
        // The sums are at most `max`, which is far below `i64::MAX`.
        self.messages = self.messages.saturating_add(i64::try_from(messages).unwrap_or(i64::MAX));
        self.bytes = self.bytes.saturating_add(i64::try_from(bytes).unwrap_or(i64::MAX));
        true
    }

    pub(in crate::subscription) fn spend(&mut self, bytes: u32) {
        if planted!(CreditNotSpent) {
            return;
        }
        self.messages -= 1;
        self.bytes -= i64::from(bytes);
    }
}
