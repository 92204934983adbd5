//! Shares a node's read budget and its capacity for page reads among tenants.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_publish::{Enforcement, TenantBudget, TenantPermit};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The pages that one tenant may read and decode at a time while other tenants are active.
const PAGE_READS_MAX: usize = 2;

/// The tenants that read on one node.
pub(super) struct Tenants {
    enforcement: Arc<Enforcement>,
    /// Mirrors the read budget.
    memory: Arc<TenantBudget>,
    /// Unused entries are removed whenever one is added.
    page_reads: Mutex<BTreeMap<Arc<str>, Arc<Semaphore>>>,
}

impl Tenants {
    pub(super) fn new(enforcement: Arc<Enforcement>, bytes_max: usize) -> Self {
        Self { enforcement, memory: TenantBudget::new(bytes_max), page_reads: Mutex::default() }
    }

    /// Waits for `bytes` of the tenant's part of the budget. `None` if the cluster does not use tenancy.
    pub(super) async fn memory(&self, tenant: &Arc<str>, bytes: usize) -> Option<TenantPermit> {
        self.touch(tenant)?;
        Some(self.memory.take(tenant, bytes).await)
    }

    /// Waits until the tenant may read a page. `None` if there is no limit at the moment.
    pub(super) async fn page_read(&self, tenant: &Arc<str>) -> Option<OwnedSemaphorePermit> {
        if !self.touch(tenant)? {
            return None;
        }
        self.page_reads_of(tenant).acquire_owned().await.ok()
    }

    /// Records the tenant as active and returns whether others are. `None` if the cluster does not use tenancy.
    fn touch(&self, tenant: &Arc<str>) -> Option<bool> {
        let Enforcement { quotas, scheduler, .. } = &*self.enforcement;
        quotas.uses_tenancy().then(|| scheduler.touch(tenant, quotas.weight(tenant)))
    }

    fn page_reads_of(&self, tenant: &Arc<str>) -> Arc<Semaphore> {
        let mut page_reads = self.page_reads.lock();
        if !page_reads.contains_key(tenant) {
            page_reads.retain(|_, reads| Arc::strong_count(reads) > 1);
        }
        let new = || Arc::new(Semaphore::new(PAGE_READS_MAX));
        Arc::clone(page_reads.entry(Arc::clone(tenant)).or_insert_with(new))
    }
}

#[cfg(test)]
mod tests {
    use meridian_quota::Quotas;

    use super::*;

    #[tokio::test]
    async fn page_reads_are_limited_for_each_tenant_separately() {
        let tenants =
            Tenants::new(Arc::new(Enforcement::new(Quotas::unlimited(), 1 << 20, 1 << 20)), 1 << 20);
        let read = |tenant: &str| tenants.page_reads_of(&tenant.into()).try_acquire_owned().ok();
        let busy: Vec<_> = std::iter::from_fn(|| read("busy")).collect();
        assert_eq!(busy.len(), PAGE_READS_MAX);
        assert!(read("other").is_some());
        assert!(read("busy").is_none());
        drop(busy);
        assert!(read("third").is_some());
        assert_eq!(tenants.page_reads.lock().len(), 1);
    }
}
