//! Reads delivered messages from a local replica when the leader sends only their positions.
//!
//! All consumers whose streams end on this node share one batch cache per partition.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_api::{FollowGuard, ReadCommitted};
use meridian_model::{GroupId, Offset};
use meridian_proto::v1::StoredBatch;
use meridian_proto::v1::subscribe_response::Response;
use parking_lot::Mutex;

use crate::batch_cache::{BatchCache, BatchCacheBudget, CachedBatch};
use crate::frames::stored_message;

/// How long to wait for the replica to catch up with a delivered offset.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
/// Target size of one read, in bytes.
const READ_BYTES: usize = 512 * 1024;

type Shared = tokio::sync::Mutex<BatchCache>;

/// The batch caches of the local replicas that consumers read from, by partition.
#[derive(Default)]
pub(crate) struct ReplicaCaches(Mutex<BTreeMap<GroupId, Weak<Shared>>>);

/// One consumer's handle to the local replica of a partition.
#[derive(Clone)]
pub struct LocalReplica {
    log: Arc<dyn ReadCommitted>,
    group: GroupId,
    /// Shared by all consumers whose streams end at this node.
    cache: Arc<Shared>,
    /// Makes the replica learn of commits promptly, because the leader delivers messages right after their commit.
    _following: FollowGuard,
}

impl ReplicaCaches {
    /// Returns `None` if this node has no readable replica of the partition.
    pub(crate) fn of(
        &self,
        group: GroupId,
        log: &Arc<dyn ReadCommitted>,
        budget: &Arc<BatchCacheBudget>,
    ) -> Option<LocalReplica> {
        log.bounds(group).ok()?;
        let mut replica_caches = self.0.lock();
        let cache = replica_caches.get(&group).and_then(Weak::upgrade).unwrap_or_else(|| {
            replica_caches.retain(|_, cache| cache.strong_count() > 0);
            let cache = Arc::new(Shared::new(BatchCache::new(Arc::clone(budget))));
            replica_caches.insert(group, Arc::downgrade(&cache));
            cache
        });
        Some(LocalReplica { log: Arc::clone(log), group, cache, _following: log.follow(group) })
    }
}

impl LocalReplica {
    /// Fills in the messages or batches of a frame that has only positions. Returns `None` if this replica cannot
    /// supply them.
    pub async fn filled(self, mut response: Response) -> Option<Response> {
        self.fill(&mut response).await.then_some(response)
    }

    async fn fill(&self, response: &mut Response) -> bool {
        match response {
            Response::Messages(frame) => {
                let mut last: Option<Arc<CachedBatch>> = None;
                for delivered in &mut frame.messages {
                    let Some(named) = delivered.message.as_ref() else { return false };
                    let (offset, appended_at_ms) = (Offset(named.offset), named.appended_at_ms);
                    if !last.as_ref().is_some_and(|cached| cached.holds(offset)) {
                        last = self.holding(offset).await;
                    }
                    let message = last.as_ref().and_then(|cached| stored_message(cached, offset));
                    match message.filter(|message| message.appended_at_ms == appended_at_ms) {
                        Some(message) => delivered.message = Some(message),
                        None => return false,
                    }
                }
                true
            }
            Response::Batches(frame) => {
                for named in &mut frame.batches {
                    match self.holding(Offset(named.base_offset)).await {
                        Some(cached) if is_named(&cached, named) => {
                            named.batch = cached.stored.bytes.clone();
                        }
                        _ => return false,
                    }
                }
                true
            }
            _ => true,
        }
    }

    /// The batch that contains an offset. On a cache miss the first caller reads while the others wait.
    async fn holding(&self, offset: Offset) -> Option<Arc<CachedBatch>> {
        let mut cache = self.cache.lock().await;
        if let Some(cached) = cache.holding(offset) {
            return Some(Arc::clone(cached));
        }
        let there = self.log.wait_beyond(self.group, offset);
        tokio::time::timeout(CATCH_UP_TIMEOUT, there).await.ok()?.ok()?;
        let read = self.log.read_kept(self.group, offset, READ_BYTES).await.ok()?;
        let mut holding = None;
        for stored in read {
            let cached = cache.keep(stored).ok()?;
            if cached.holds(offset) {
                holding = Some(cached);
            }
        }
        holding
    }
}

/// Whether the local batch is the one that the leader refers to.
fn is_named(cached: &CachedBatch, named: &StoredBatch) -> bool {
    let stored = &cached.stored;
    (stored.base.0, stored.count, stored.appended_at.0)
        == (named.base_offset, named.count, named.appended_at_ms)
}
