//! Accounts: the callers that count as one against a node's limits, and what each holds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::budget::may_take;

/// How many entries a table may have beyond twice those that were in use when it was last pruned.
const IDLE_MAX: usize = 1_024;

/// The name under which a request counts. A request with this extension may hold only part of each request limit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Account(pub String);

/// One `T` for each account. An entry that nobody holds may be forgotten, which bounds the table.
#[derive(Default)]
pub struct Accounts<T>(Mutex<Table<T>>);

#[derive(Default)]
struct Table<T> {
    entries: BTreeMap<Account, Arc<T>>,
    /// The entries that remained after the last pruning.
    kept: usize,
}

impl<T: Default> Accounts<T> {
    /// The entry of `account`, which is created if there is none.
    pub fn get(&self, account: &Account) -> Arc<T> {
        let mut table = self.0.lock();
        if let Some(entry) = table.entries.get(account) {
            return Arc::clone(entry);
        }
        if table.entries.len() >= 2 * table.kept + IDLE_MAX {
            table.entries.retain(|_, entry| Arc::strong_count(entry) > 1);
            table.kept = table.entries.len();
        }
        Arc::clone(table.entries.entry(account.clone()).or_default())
    }
}

/// The units of one budget that one account holds.
pub(super) type Holding = Arc<AtomicUsize>;

/// Units of a budget, such as bytes, which also count against their account. Released on drop.
#[derive(Debug)]
pub struct Charge {
    permit: OwnedSemaphorePermit,
    holding: Option<Holding>,
}

impl Charge {
    /// Takes `units` from `budget`, or returns `None` if they are not free or the account may not have them.
    pub(super) fn take(budget: &Arc<Semaphore>, holding: Option<&Holding>, units: usize) -> Option<Self> {
        let count = u32::try_from(units).ok()?;
        let refuses =
            |held: &Holding| !may_take(held.load(Ordering::Relaxed), units, budget.available_permits());
        if units > 0 && holding.is_some_and(refuses) {
            return None;
        }
        let permit = Arc::clone(budget).try_acquire_many_owned(count).ok()?;
        if let Some(held) = holding {
            held.fetch_add(units, Ordering::Relaxed);
        }
        Some(Self { permit, holding: holding.cloned() })
    }

    /// The number of units.
    pub fn units(&self) -> usize {
        self.permit.num_permits()
    }

    /// Moves up to `units` units into a new charge.
    pub(super) fn split(&mut self, units: usize) -> Option<Self> {
        let units = units.min(self.units());
        Some(Self { permit: self.permit.split(units)?, holding: self.holding.clone() })
    }

    /// Adds a charge of the same budget and account.
    pub(super) fn merge(&mut self, mut other: Self) {
        let units = other.units();
        if let Some(permit) = other.permit.split(units) {
            self.permit.merge(permit);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if let Some(held) = &self.holding {
            held.fetch_sub(self.permit.num_permits(), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn account_gets_part_of_a_budget_and_leaves_the_rest() {
        let (budget, greedy, other) = (Arc::new(Semaphore::new(100)), Holding::default(), Holding::default());
        let taken: Vec<Charge> = std::iter::from_fn(|| Charge::take(&budget, Some(&greedy), 1)).collect();
        assert_eq!(taken.len(), 75);
        assert!(Charge::take(&budget, Some(&other), 25).is_some());
        assert!(Charge::take(&budget, None, 25).is_some());
        drop(taken);
        assert_eq!((budget.available_permits(), greedy.load(Ordering::Relaxed)), (100, 0));
    }

    #[test]
    fn split_and_merged_units_count_until_they_are_dropped() {
        let (budget, holding) = (Arc::new(Semaphore::new(100)), Holding::default());
        let mut charge = Charge::take(&budget, Some(&holding), 10).expect("free");
        charge.merge(Charge::take(&budget, Some(&holding), 20).expect("free"));
        let part = charge.split(12).expect("held");
        assert_eq!(holding.load(Ordering::Relaxed), 30);
        drop(charge);
        assert_eq!((budget.available_permits(), holding.load(Ordering::Relaxed)), (88, 12));
        drop(part);
        assert_eq!((budget.available_permits(), holding.load(Ordering::Relaxed)), (100, 0));
    }

    #[test]
    fn table_forgets_only_idle_accounts() {
        let (accounts, busy) = (Accounts::<AtomicUsize>::default(), Account("busy".into()));
        let held = accounts.get(&busy);
        for number in 0..5 * IDLE_MAX {
            accounts.get(&Account(number.to_string()));
        }
        assert!(accounts.0.lock().entries.len() <= IDLE_MAX + 2);
        assert!(Arc::ptr_eq(&held, &accounts.get(&busy)));
    }
}
