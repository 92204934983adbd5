//! The rule by which accounts, such as tenants, share a budget of a node.

/// Whether an account that holds `held` units of a budget may take `wanted` more, while `free` units are unused.
///
/// An account that holds nothing may take whatever is free. Any other may hold at most three times what would stay
/// free. One account therefore gets three quarters of the budget, and each of `n` greedy ones `3 / (3n + 1)`.
pub fn may_take(held: usize, wanted: usize, free: usize) -> bool {
    let Some(left) = free.checked_sub(wanted) else { return false };
    held == 0 || held.saturating_add(wanted) <= left.saturating_mul(3)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets `accounts` accounts take single units in turn until none may, and returns what each holds.
    fn greedy(accounts: usize, budget: usize) -> Vec<usize> {
        let (mut holdings, mut free) = (vec![0; accounts], budget);
        for _ in 0..budget {
            for held in &mut holdings {
                if may_take(*held, 1, free) {
                    (*held, free) = (*held + 1, free - 1);
                }
            }
        }
        holdings
    }

    #[test]
    fn greedy_accounts_leave_room_for_another() {
        assert_eq!(greedy(1, 1_000), [750]);
        assert_eq!(greedy(3, 1_000), [300, 300, 300]);
    }

    #[test]
    fn account_that_holds_nothing_may_take_all_that_is_free() {
        assert!(may_take(0, 10, 10));
        assert!(!may_take(0, 11, 10));
        assert!(!may_take(1, 10, 10));
        assert!(!may_take(usize::MAX, usize::MAX, usize::MAX));
    }
}
