//! Size and time limits of a dispatcher.

use meridian_model::limits;

/// Limits of one dispatcher. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DispatchBounds {
    /// Maximum consumers of one subscription in one partition.
    pub consumers_max: usize,
    /// Maximum unacked messages per consumer. Messages kept across a reconnect count towards it, but are kept even
    /// if they exceed it.
    pub unacked_consumer_max: usize,
    /// Maximum messages that a consumer may claim when it joins. Larger than `unacked_consumer_max`, because a
    /// consumer also claims messages whose acks are not committed yet.
    pub kept_max: usize,
    /// Maximum unacked messages of all consumers together.
    pub unacked_max: usize,
    /// Size of the read window: messages that are fetched but not delivered. The log and the delay index each have
    /// at most one fetch in flight, which starts when the window is at least half empty.
    pub window_messages_max: usize,
    /// Size of the read window in credit bytes. Smaller than the partition's batch cache, so that few batches are
    /// read twice.
    pub window_bytes_max: u64,
    /// Target size of one fetch, in bytes.
    pub fetch_bytes: usize,
    /// Maximum settled ranges above the ack floor. This and the next four limits mirror limits that the partition's
    /// state machine enforces, and must not exceed them.
    pub settled_ranges_max: usize,
    /// Maximum settled ranges above the delayed floor.
    pub settled_delayed_max: usize,
    /// Maximum messages with failed attempts.
    pub attempts_max: usize,
    /// Maximum distinct dead-letter destinations over the subscription's life.
    pub destinations_max: usize,
    /// Maximum ranges, nacks and dead letters in one settlement.
    pub settle_items_max: usize,
    /// Maximum ranges of settled messages that are remembered in order to confirm duplicate acks.
    pub settled_known_ranges_max: usize,
    /// Maximum requests per consumer that wait for a commit.
    pub unconfirmed_max: usize,
    /// Maximum credit of a consumer, in messages.
    pub credit_messages_max: u64,
    /// Maximum credit of a consumer, in bytes.
    pub credit_bytes_max: u64,
    /// How long a consumer has to reconnect before its messages are redelivered to others.
    pub grace_ms: u64,
    /// How long a consumer may be silent before it is disconnected.
    pub silence_ms: u64,
    /// Delay before a failed commit or fetch is retried.
    pub retry_ms: u64,
}

impl Default for DispatchBounds {
    fn default() -> Self {
        Self {
            consumers_max: 1_000,
            unacked_consumer_max: 10_000,
            kept_max: (limits::KEPT_MESSAGES_MAX + limits::BATCH_MESSAGES_MAX) as usize,
            unacked_max: 50_000,
            window_messages_max: 16_384,
            window_bytes_max: 8 * 1024 * 1024,
            fetch_bytes: 512 * 1024,
            settled_ranges_max: limits::SETTLED_RANGES_MAX,
            settled_delayed_max: limits::SETTLED_DELAYED_MAX,
            attempts_max: limits::ATTEMPTS_MAX,
            destinations_max: limits::DEAD_LETTER_DESTINATIONS_MAX,
            settle_items_max: limits::SETTLE_ITEMS_MAX,
            settled_known_ranges_max: 10_000,
            unconfirmed_max: 10_000,
            credit_messages_max: 1_000_000,
            credit_bytes_max: 1 << 32,
            grace_ms: 2_000,
            silence_ms: 30_000,
            retry_ms: 100,
        }
    }
}
