//! The compiled-in limits of the system, with compile-time checks of how they relate.
//!
//! A name includes its unit, unless the limit is a count. Maximums are inclusive.

/// The maximum size of a message's body, key and properties together.
pub const MESSAGE_BYTES_MAX: usize = 1024 * 1024;
/// The maximum stored size of a batch, including its header.
pub const BATCH_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The maximum decompressed size of a batch's body, which a reader must be able to hold in memory.
pub const BATCH_RAW_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The maximum number of messages in a batch.
pub const BATCH_MESSAGES_MAX: u32 = 65_536;
/// The maximum size of the batches that the proposer combines into one Raft entry.
pub const ENTRY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The maximum number of batches in one Raft entry.
pub const ENTRY_BATCHES_MAX: usize = 1024;
/// The maximum size of the entries in one append frame between two nodes.
pub const FRAME_BYTES_MAX: usize = 1024 * 1024;
/// The largest gRPC message that a node accepts on any listener.
pub const RPC_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The largest gRPC message that a node sends to a client. It is the default receive limit of gRPC libraries.
pub const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The largest decompressed message that fits into a response. Only a batch that a client encoded itself can contain
/// a message above [`MESSAGE_BYTES_MAX`].
pub const DELIVERABLE_BYTES_MAX: usize = RESPONSE_BYTES_MAX - 64 * 1024;

/// The maximum length of a message key.
pub const KEY_BYTES_MAX: usize = 4 * 1024;
/// The maximum number of properties of a message, not counting dead-letter properties.
pub const PROPERTIES_MAX: usize = 64;
/// The maximum length of a name, such as that of a tenant, namespace, topic or producer.
pub const NAME_BYTES_MAX: usize = 128;
/// The maximum number of regions that a batch can name.
pub const REGIONS_MAX: usize = 16;

/// The longest delivery delay if neither the topic nor its namespace sets one: 7 days.
pub const DELAY_MS_DEFAULT: u64 = 7 * 24 * 3_600_000;
/// The highest value for a topic's maximum delivery delay and for its TTL: 366 days.
pub const DELAY_MS_MAX: u64 = 366 * 24 * 3_600_000;

/// The maximum number of producers that a partition tracks. At the limit, new producers are rejected; none is
/// forgotten early.
pub const PRODUCERS_MAX: usize = 100_000;
/// The deduplication window: how many recent batches of a producer a partition keeps the sequence and offset of. An
/// older batch that is resent fails with `DuplicateBeyondWindow` and is never stored again.
pub const DEDUP_WINDOW_BATCHES: usize = 64;
/// The maximum number of in-flight batches per producer and partition. It is within the deduplication window, so that
/// a resent batch is always recognized.
pub const PRODUCER_INFLIGHT_BATCHES_MAX: usize = 32;
/// How long a partition remembers an unnamed producer after its last batch: 7 days.
pub const DEDUP_HORIZON_MS: u64 = 7 * 24 * 3600 * 1000;
/// The maximum number of producers that one trim removes, because each can take a row deletion per batch of its
/// window. The next trim removes the rest.
pub const PRODUCERS_FORGOTTEN_PER_TRIM_MAX: usize = 256;

/// The size of entries at which a segment is closed. A segment is the unit that retention removes.
pub const SEGMENT_BYTES: u64 = 8 * 1024 * 1024;
/// The number of entries at which a segment is closed, whatever their size.
pub const SEGMENT_ENTRIES: u64 = 16_384;
/// How long a segment stays open after its first message, by append timestamps. This is the precision of retention by
/// age.
pub const SEGMENT_AGE_MS: u64 = 60_000;

/// The maximum number of subscriptions of a partition. Further ones are rejected.
pub const SUBSCRIPTIONS_PARTITION_MAX: usize = 256;
/// The number of dropped subscriptions whose last control index a partition remembers, so that a late command cannot
/// recreate them. The one with the lowest control index is forgotten first.
pub const SUBSCRIPTIONS_DROPPED_MAX: usize = 1_024;
/// The number of deleted replicated subscriptions that a region remembers, because other regions may still report
/// them.
pub const SUBSCRIPTIONS_ENDED_MAX: usize = 4_096;
/// The maximum number of settled ranges of ordinary messages above the ack floor, per subscription and partition.
/// Each takes about 50 bytes of memory and a row of 32 bytes.
pub const SETTLED_RANGES_MAX: usize = 16_384;
/// Like [`SETTLED_RANGES_MAX`], for delayed messages.
pub const SETTLED_DELAYED_MAX: usize = 16_384;
/// The maximum number of messages with failed attempts, per subscription and partition. Each takes about 60 bytes of
/// memory and a row.
pub const ATTEMPTS_MAX: usize = 16_384;
/// The maximum number of dead letters that have not reached their destination, per subscription and partition.
pub const DEAD_LETTERS_MAX: usize = 4_096;
/// The maximum number of logs that dead letters were sent to, per subscription and partition. The next sequence for
/// each is kept as long as that log exists.
pub const DEAD_LETTER_DESTINATIONS_MAX: usize = 64;
/// The maximum number of messages that a reconnecting consumer can claim to hold, plus one batch if it receives whole
/// batches.
pub const KEPT_MESSAGES_MAX: u32 = 20_000;
/// The maximum number of settlements in one entry.
pub const SETTLE_PARTS_MAX: usize = 1_024;
/// The maximum total number of ranges, nacks and dead letters in one settlement.
pub const SETTLE_ITEMS_MAX: usize = 4_096;
/// The maximum number of delayed batches below the log start whose rows one command removes.
pub const DELAYED_SWEPT_MAX: usize = 4_096;
/// The maximum stored size of a partition's relocated batches, which were rewritten at the end of the log because
/// subscriptions still need them. At the limit, retention stops.
pub const RELOCATED_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// The maximum number of relocated batches of a partition. Each takes about 80 bytes of memory and a row of 52 bytes.
pub const RELOCATED_BATCHES_MAX: usize = 16_384;

/// How far a timestamp can be ahead of the quorum time, and how far the voters' clocks can differ before removal by
/// age pauses.
pub const CLOCK_SKEW_MS_MAX: u64 = 5_000;
/// The maximum age of a peer's clock sample that counts towards the quorum time.
pub const CLOCK_FRESH_MS: u64 = 10_000;

/// The maximum number of partitions of a topic.
pub const TOPIC_PARTITIONS_MAX: u32 = 1_024;
/// The maximum number of tenants in a cluster.
pub const TENANTS_MAX: usize = 1_000;
/// The maximum number of namespaces in a cluster.
pub const NAMESPACES_MAX: usize = 10_000;
/// The maximum number of topics in a cluster.
pub const TOPICS_MAX: usize = 10_000;
/// The maximum number of partitions in a cluster.
pub const GROUPS_MAX: u64 = 100_000;
/// The maximum number of nodes in a cluster.
pub const NODES_MAX: usize = 64;
/// The number of process runs that a node records on disk, to detect a rollback by comparing them with what its peers
/// remember.
pub const DISK_RUNS_MAX: usize = 256;
/// The number of earlier incarnations of each peer that a node remembers.
pub const REPLACED_INCARNATIONS_MAX: usize = 8;
/// The maximum length of a `host:port` address.
pub const ADDRESS_BYTES_MAX: usize = 512;
/// The maximum number of named producers whose epochs the control group stores.
pub const NAMED_PRODUCERS_MAX: usize = 100_000;
/// The maximum number of subscriptions of a topic, which is that of each of its partitions.
pub const SUBSCRIPTIONS_TOPIC_MAX: usize = SUBSCRIPTIONS_PARTITION_MAX;
/// The maximum number of subscriptions in a cluster. Each takes about 300 bytes of memory in the control group.
pub const SUBSCRIPTIONS_MAX: usize = 100_000;
/// How long a non-durable subscription survives without a consumer.
pub const FLEETING_IDLE_MS: u64 = 10_000;
/// The shortest lease on a message. It must leave a consumer time to respond.
pub const LEASE_MS_MIN: u64 = 100;
/// The longest lease on a message: 12 hours.
pub const LEASE_MS_MAX: u64 = 12 * 3_600_000;
/// The longest redelivery backoff: 7 days.
pub const BACKOFF_MS_MAX: u64 = 7 * 24 * 3_600_000;
/// The number of request ids of metadata changes that a cluster remembers. An id has at most [`NAME_BYTES_MAX`]
/// bytes.
pub const REQUEST_IDS_MAX: usize = 4_096;
/// The number of entries at which a segment of the control group's log is closed and the second-to-last one is
/// dropped. The log holds at most twice as many, plus those that arrive before the leader's next check.
pub const CONTROL_SEGMENT_ENTRIES: u64 = 1_024;
/// Like [`CONTROL_SEGMENT_ENTRIES`], for the size of the entries.
pub const CONTROL_SEGMENT_BYTES: u64 = 8 * 1024 * 1024;

/// The maximum length of a JWT's subject or of a client certificate's name.
pub const SUBJECT_BYTES_MAX: usize = 256;
/// The maximum length of the token in an `authorization` header.
pub const BEARER_TOKEN_BYTES_MAX: usize = 8 * 1024;
/// The maximum size of a JWKS, and of a file that the `[auth]` section names.
pub const KEY_DOCUMENT_BYTES_MAX: usize = 1024 * 1024;
/// The maximum number of usable keys in one JWKS or key file.
pub const KEYS_DOCUMENT_MAX: usize = 64;
/// The maximum number of verified JWTs that a node remembers.
pub const JWTS_CACHED_MAX: usize = 16_384;
/// The maximum number of API tokens of a tenant, and of the cluster's own principals.
pub const TOKENS_TENANT_MAX: usize = 500;
/// The maximum number of grants on a tenant and its resources, and on the cluster itself.
pub const GRANTS_TENANT_MAX: usize = 1_000;
/// The maximum number of quotas of a tenant and its resources.
pub const QUOTAS_TENANT_MAX: usize = 500;
/// The maximum number of quotas in a node's report to the quota coordinator.
pub const QUOTA_REPORT_KEYS_MAX: usize = 12_288;
/// The maximum number of held producer and connection slots in such a report.
pub const QUOTA_REPORT_SLOTS_MAX: usize = 100_000;
/// The maximum number of wanted slots in such a report. Further ones wait for the next.
pub const QUOTA_REPORT_WANTED_MAX: usize = 4_096;
/// The maximum number of partition sizes in such a report. Further ones wait for the next.
pub const QUOTA_REPORT_PARTITIONS_MAX: usize = 16_384;
/// The longest lifetime of an API token that expires: ten years.
pub const TOKEN_LIFETIME_MS_MAX: u64 = 3_660 * 24 * 3_600_000;

/// The maximum encoded size of a frame between regions. A frame is applied as one Raft entry.
pub const GEO_FRAME_BYTES_MAX: usize = 3 * 1024 * 1024;
/// The maximum number of batches and skips in a frame between regions.
pub const GEO_FRAME_ITEMS_MAX: usize = 4_096;
/// The maximum size of the in-flight frames from one origin log to one destination.
pub const GEO_WINDOW_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The maximum number of origin logs whose coverage a partition keeps, including deleted and restored ones.
pub const GEO_ORIGINS_MAX: usize = 1_024;
/// The maximum number of distinct region stamps among a partition's retained batches. At the limit, frames from other
/// regions are rejected.
pub const GEO_STAMPS_MAX: usize = 1_024;
/// The maximum number of acked ranges of a replicated subscription in one partition, over all origin logs.
pub const GEO_ACK_RANGES_MAX: usize = 16_384;
/// The number of samples of an origin's clock and log end that are kept to compute the time lag.
pub const GEO_LAG_SAMPLES_MAX: usize = 256;
/// The maximum number of links of a region.
pub const LINKS_MAX: usize = REGIONS_MAX;
/// The maximum number of endpoints of a link.
pub const LINK_ENDPOINTS_MAX: usize = 16;
/// The maximum number of tokens that a link accepts: the old and the new one during a rotation.
pub const LINK_TOKENS_MAX: usize = 2;
/// The maximum length of a link token.
pub const LINK_TOKEN_BYTES_MAX: usize = 256;

/// The maximum number of regions that are remembered because a tenant once replicated to them.
pub const HOME_REACH_MAX: usize = 4 * REGIONS_MAX;
/// The maximum number of reported settings per tenant that came from its home and cannot be applied locally.
pub const HOME_MISFITS_MAX: usize = 16;
/// The maximum number of topics in one offer to a home.
pub const HOME_OFFERS_MAX: usize = 1_000;
/// The number of deletion records kept per tenant. A region that missed an older deletion keeps the topic as an
/// orphan.
pub const HOME_DELETIONS_MAX: usize = 1_024;
/// The maximum number of global limits in one call between regions, and in one control command.
pub const GLOBAL_LIMITS_BATCH_MAX: usize = 500;
/// The maximum size of a tenant's replicated metadata, which must fit into one control command.
pub const HOME_TOLD_BYTES_MAX: usize = 3 * 1024 * 1024;

const _: () = assert!(MESSAGE_BYTES_MAX < BATCH_BYTES_MAX);
const _: () = assert!(BATCH_BYTES_MAX < DELIVERABLE_BYTES_MAX);
const _: () = assert!(BATCH_BYTES_MAX <= ENTRY_BYTES_MAX);
const _: () = assert!(ENTRY_BYTES_MAX + 64 * 1024 < RPC_BYTES_MAX);
const _: () = assert!(PRODUCER_INFLIGHT_BATCHES_MAX * 2 <= DEDUP_WINDOW_BATCHES);
const _: () = assert!(CLOCK_SKEW_MS_MAX < CLOCK_FRESH_MS);
const _: () = assert!(DELAY_MS_DEFAULT <= DELAY_MS_MAX);
const _: () = assert!(BATCH_BYTES_MAX + 64 * 1024 < GEO_FRAME_BYTES_MAX);
// In an entry, a frame is preceded by a row of 36 bytes per batch and by a region name.
const _: () = assert!(GEO_FRAME_BYTES_MAX + GEO_FRAME_ITEMS_MAX * 36 + 1024 <= ENTRY_BYTES_MAX);
const _: () = assert!(GEO_FRAME_BYTES_MAX < GEO_WINDOW_BYTES_MAX);
// A settlement of the maximum size can be applied to an empty cursor.
const _: () = assert!(SETTLE_ITEMS_MAX <= SETTLED_RANGES_MAX && SETTLE_ITEMS_MAX <= SETTLED_DELAYED_MAX);
const _: () = assert!(SETTLE_ITEMS_MAX <= ATTEMPTS_MAX && SETTLE_ITEMS_MAX <= DEAD_LETTERS_MAX);
// An item takes at most 32 bytes on the wire, so a settlement fits into an entry.
const _: () = assert!(SETTLE_ITEMS_MAX * 32 < ENTRY_BYTES_MAX);
const _: () = assert!(DELAYED_SWEPT_MAX * 16 < ENTRY_BYTES_MAX);
