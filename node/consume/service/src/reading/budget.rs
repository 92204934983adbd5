//! Limits the memory held by responses that this node's readers and consumers have not taken yet.

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use meridian_proto::v1::{ErrorReason, Failure, ReadResponse};
use meridian_publish::{Enforcement, TenantPermit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use super::tenants::Tenants;

/// How long a reader waits for others to release budget.
const ROOM_MAX: Duration = Duration::from_secs(5);

/// A page is in memory twice: as read, and encoded for sending.
const COPIES: usize = 2;

/// The memory budget shared by all readers and consumers of a node.
#[derive(Clone)]
pub struct ReadBudget {
    semaphore: Arc<Semaphore>,
    bytes_max: usize,
    tenants: Option<Arc<Tenants>>,
    /// The tenant whose part of the budget this handle draws on.
    tenant: Option<Arc<str>>,
}

/// Memory of a [`ReadBudget`], released on drop.
pub struct ReadPermit {
    node: OwnedSemaphorePermit,
    tenant: Option<TenantPermit>,
}

impl ReadPermit {
    /// Releases all but `bytes`.
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        drop(self.node.split(self.node.num_permits().saturating_sub(bytes)));
        if let Some(tenant) = &mut self.tenant {
            tenant.shrink_to(bytes);
        }
    }
}

impl ReadBudget {
    /// Creates a budget of `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Self {
        Self { semaphore: Arc::new(Semaphore::new(bytes_max)), bytes_max, tenants: None, tenant: None }
    }

    /// Limits each tenant to a part of the budget while the cluster uses tenancy.
    pub fn among_tenants(self, enforcement: Arc<Enforcement>) -> Self {
        Self { tenants: Some(Arc::new(Tenants::new(enforcement, self.bytes_max))), ..self }
    }

    /// Returns a handle whose reservations count against `tenant`.
    pub fn of(&self, tenant: &str) -> Self {
        Self { tenant: Some(tenant.into()), ..self.clone() }
    }

    /// Waits until the tenant may read a page. The caller holds the result while it reads.
    pub(super) async fn page_read(&self) -> Option<OwnedSemaphorePermit> {
        self.tenants.as_ref()?.page_read(self.tenant.as_ref()?).await
    }

    /// Reserves memory for a page of up to `bytes` bytes. The caller should release any surplus. Fails with `THROTTLED`
    /// if the budget stays exhausted.
    pub async fn reserve(&self, bytes: usize) -> Result<ReadPermit, Failure> {
        let needed = (COPIES * bytes).min(self.bytes_max);
        let permit = async {
            let tenant = match (&self.tenants, &self.tenant) {
                (Some(tenants), Some(tenant)) => tenants.memory(tenant, needed).await,
                _ => None,
            };
            let node = Arc::clone(&self.semaphore).acquire_many_owned(counted(needed)).await.ok()?;
            Some(ReadPermit { node, tenant })
        };
        tokio::time::timeout(ROOM_MAX, permit).await.ok().flatten().ok_or_else(full)
    }

    /// Charges the budget for pages that another node reads on behalf of a client of this node.
    pub fn passed_on(
        self,
        pages: impl Stream<Item = Result<ReadResponse, Status>> + Send + 'static,
    ) -> impl Stream<Item = Result<ReadResponse, Status>> + Send + 'static {
        let begun = (self, Box::pin(pages), None::<ReadPermit>, false);
        stream::unfold(begun, |(budget, mut pages, held, over)| async move {
            // The client has taken the previous page.
            drop(held);
            if over {
                return None;
            }
            let mut page = pages.next().await?;
            let mut held = None;
            if let Ok(read) = &page {
                match budget.reserve(bytes_of(read)).await {
                    Ok(permit) => held = Some(permit),
                    Err(failure) => page = Err(failure.into()),
                }
            }
            let over = page.is_err();
            Some((page, (budget, pages, held, over)))
        })
    }
}

fn counted(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

fn full() -> Failure {
    Failure::new(
        ErrorReason::Throttled,
        "this node's read budget (limits.reading_bytes) is exhausted; try again",
    )
}

/// Returns the budget that a finished page needs.
pub(super) fn needed(page: &ReadResponse) -> usize {
    COPIES * bytes_of(page)
}

/// Returns the bytes of a page's batches and message bodies.
fn bytes_of(page: &ReadResponse) -> usize {
    let batches: usize = page.batches.iter().map(|stored| stored.batch.len()).sum();
    let messages: usize = page.messages.iter().map(|message| message.body.len()).sum();
    batches + messages
}
