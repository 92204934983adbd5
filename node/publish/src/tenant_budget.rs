//! Divides one of a node's budgets among tenants, so that none can use it up.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_net::budget::may_take;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A budget of which each tenant may hold as much as [`may_take`] allows.
#[derive(Debug)]
pub struct TenantBudget {
    accounts: Mutex<Accounts>,
    released: Notify,
}

#[derive(Debug)]
struct Accounts {
    free: usize,
    /// Only tenants that hold something have an entry.
    held: BTreeMap<Arc<str>, usize>,
}

/// Units of a [`TenantBudget`], released on drop.
#[derive(Debug)]
pub struct TenantPermit {
    budget: Arc<TenantBudget>,
    tenant: Arc<str>,
    units: usize,
}

impl TenantBudget {
    /// Creates a budget of `units` units.
    pub fn new(units: usize) -> Arc<Self> {
        let accounts = Mutex::new(Accounts { free: units, held: BTreeMap::new() });
        Arc::new(Self { accounts, released: Notify::new() })
    }

    /// Takes `units` for the tenant, or returns `None` if that exceeds its part of the budget.
    pub fn try_take(self: &Arc<Self>, tenant: &Arc<str>, units: usize) -> Option<TenantPermit> {
        let mut accounts = self.accounts.lock();
        let held = accounts.held.get(tenant).copied().unwrap_or(0);
        if !may_take(held, units, accounts.free) {
            return None;
        }
        if units > 0 {
            accounts.free -= units;
            accounts.held.insert(Arc::clone(tenant), held + units);
        }
        Some(TenantPermit { budget: Arc::clone(self), tenant: Arc::clone(tenant), units })
    }

    /// Waits until the tenant may take `units`, which must not exceed the whole budget. Cancel safe.
    pub async fn take(self: &Arc<Self>, tenant: &Arc<str>, units: usize) -> TenantPermit {
        loop {
            // Created before the attempt, so that no release in between is missed.
            let released = self.released.notified();
            if let Some(permit) = self.try_take(tenant, units) {
                return permit;
            }
            released.await;
        }
    }
}

impl TenantPermit {
    /// Releases all but `units`.
    pub fn shrink_to(&mut self, units: usize) {
        let surplus = self.units.saturating_sub(units);
        if surplus == 0 {
            return;
        }
        self.units -= surplus;
        let mut accounts = self.budget.accounts.lock();
        accounts.free += surplus;
        if let Some(held) = accounts.held.get_mut(&self.tenant) {
            *held -= surplus;
            if *held == 0 {
                accounts.held.remove(&self.tenant);
            }
        }
        drop(accounts);
        self.budget.released.notify_waiters();
    }
}

impl Drop for TenantPermit {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn greedy_tenant_leaves_room_for_another() {
        let (budget, greedy) = (TenantBudget::new(100), Arc::<str>::from("greedy"));
        let permits: Vec<_> = std::iter::from_fn(|| budget.try_take(&greedy, 5)).collect();
        assert_eq!(permits.len(), 15);
        assert!(budget.try_take(&"other".into(), 25).is_some());
        drop(permits);
        let accounts = budget.accounts.lock();
        assert_eq!((accounts.free, accounts.held.len()), (100, 0));
    }

    #[test]
    fn waiter_proceeds_when_a_permit_shrinks() {
        let (budget, tenant) = (TenantBudget::new(100), Arc::<str>::from("acme"));
        let mut first = budget.try_take(&tenant, 70).expect("the budget is free");
        let mut second = Box::pin(budget.take(&tenant, 20));
        assert!((&mut second).now_or_never().is_none());
        first.shrink_to(10);
        assert!(second.now_or_never().is_some());
    }
}
