//! Tests that unapplied entries take priority over applied ones in the log cache.

use meridian_model::Offset;
use meridian_raft::log_store::TailBudget;

use crate::partition::Partition;

const BUDGET_BYTES: usize = 1024 * 1024;
const BATCH_BYTES: usize = 200 * 1024;

#[tokio::test]
async fn applied_entries_do_not_evict_unapplied_ones() {
    let budget = TailBudget::new(BUDGET_BYTES);
    let (first, second) = (Partition::within(&budget).await, Partition::within(&budget).await);
    let read_at_start = [&first, &second].map(|partition| partition.disk.log_rows_read());
    for partition in [&first, &second] {
        for _ in 0..10 {
            partition.publish(1, BATCH_BYTES).await;
        }
    }
    assert_eq!([&first, &second].map(|partition| partition.disk.log_rows_read()), read_at_start);

    let is_in_memory = async |offset| {
        let before = first.disk.log_rows_read();
        first.group.view().read(Offset(offset), 1).await.expect("reads");
        first.disk.log_rows_read() == before
    };
    assert!(is_in_memory(9).await, "the last one is kept for readers");
    assert!(!is_in_memory(4).await, "six of them are more than the budget");
}
