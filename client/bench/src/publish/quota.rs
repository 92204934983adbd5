//! Adapts `bench publish` to the rate quotas of its topic, and records whether they slowed it.

use std::time::Duration;

use meridian_sdk::{Client, Producer, QuotaKind, Throttled, TopicName};
use serde::Serialize;

/// The producers' buffers together hold this many seconds of a quota.
const BUFFERED_SECONDS: u64 = 2;
/// The smallest and largest buffer of one producer under a quota.
const BUFFER_BYTES: (u64, u64) = (16 * 1024, 32 * 1024 * 1024);
/// What the SDK charges to the buffer for each message in addition to its size.
const MESSAGE_OVERHEAD_BYTES: u64 = 128;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The rate quota that last slowed the run.
#[derive(Debug, Serialize)]
pub(super) struct ThrottledBy {
    pub(super) quota: String,
    pub(super) resource: String,
    /// Per second.
    pub(super) limit: u64,
}

/// The buffer of each producer if the topic has a rate quota. The default buffer could take minutes to drain after the
/// run. A cluster that does not answer the question is taken to have no quota.
pub(super) async fn buffer_bytes(client: &Client, topic: &str, producers: u32, size: usize) -> Option<usize> {
    let name = TopicName::parse(topic).ok()?;
    let resource = format!("{}/{}/{}", name.tenant(), name.namespace(), name.topic());
    let quotas = client.admin().quotas(&resource).await.ok()?;
    let rates = quotas.iter().filter_map(|quota| match quota.kind {
        QuotaKind::PublishBytes => quota.limit,
        QuotaKind::PublishMessages => Some(quota.limit?.saturating_mul(size as u64 + MESSAGE_OVERHEAD_BYTES)),
        _ => None,
    });
    let each = rates.min()?.saturating_mul(BUFFERED_SECONDS) / u64::from(producers);
    (each < BUFFER_BYTES.1).then_some(each.max(BUFFER_BYTES.0) as usize)
}

/// Records the quota that slows any of the producers. Never returns.
pub(super) async fn watch(producers: Vec<Producer>, last: &mut Option<ThrottledBy>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Some(Throttled { quota, resource, limit, .. }) = producers.iter().find_map(Producer::throttled)
        {
            *last = Some(ThrottledBy { quota, resource, limit });
        }
    }
}
