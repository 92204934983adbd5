//! Max-min fair division of a limit.

use meridian_model::quota::Share;

/// Divides `total` max-min fairly among `demands`, and spreads what nobody demands evenly.
///
/// The result is in the order of `demands`. It sums to at most `total`, and to less only by rounding.
pub fn allocate(total: Share, demands: &[Share]) -> Vec<Share> {
    let mut ascending: Vec<usize> = (0..demands.len()).collect();
    ascending.sort_by_key(|at| demands[*at]);
    let (mut shares, mut left) = (vec![0; demands.len()], total.0);
    for (served, at) in ascending.into_iter().enumerate() {
        shares[at] = demands[at].0.min(left / (demands.len() - served) as u32);
        left -= shares[at];
    }
    let spare = left.checked_div(demands.len() as u32).unwrap_or(0);
    shares.into_iter().map(|share| Share(share + spare)).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn divide(total: u32, demands: &[u32]) -> Vec<u32> {
        let demands: Vec<Share> = demands.iter().copied().map(Share).collect();
        allocate(Share(total), &demands).into_iter().map(|share| share.0).collect()
    }

    #[test]
    fn small_demands_are_met_and_large_ones_split_the_rest() {
        assert_eq!(divide(100, &[90, 10, 70]), [45, 10, 45]);
    }

    #[test]
    fn spare_is_spread_evenly() {
        assert_eq!(divide(100, &[0, 10, 30]), [20, 30, 50]);
        assert!(divide(100, &[]).is_empty());
    }

    proptest! {
        #[test]
        fn allocation_is_complete_and_max_min_fair(
            total in 0..=1_000_000_u32,
            demands in prop::collection::vec(0..1_500_000_u32, 1..8),
        ) {
            let shares = divide(total, &demands);
            let (sum, count) = (shares.iter().sum::<u32>(), demands.len() as u32);
            prop_assert!(sum <= total && total - sum < count);
            let largest = shares.iter().copied().max().unwrap_or(0);
            for (share, demand) in shares.iter().zip(&demands) {
                prop_assert!(share >= demand || share + 1 >= largest);
            }
        }
    }
}
