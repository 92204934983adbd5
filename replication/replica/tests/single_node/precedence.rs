//! Tests when elections get precedence, and which rounds wait meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use meridian_model::{GroupId, NodeId, ReplicaId};
use meridian_raft::log_store::TailBudget;
use meridian_raft::{FailureDetector, FastFailover, Group, GroupIdentity, Registry};
use tokio::time::Instant;

use crate::partition::{OWN, Partition, parts, until};

const SMALL_BYTES: usize = 100;
const LARGE_BYTES: usize = 100 * 1024;
/// A round proceeds without a permit after this long.
const WAIT_MAX: Duration = Duration::from_millis(400);

/// A millisecond takes fifty from now on: a paused clock does not jump while a thread blocks.
fn slow_the_clock() {
    tokio::time::pause();
    tokio::spawn(async {
        while tokio::task::spawn_blocking(|| std::thread::sleep(Duration::from_millis(50))).await.is_ok() {
            tokio::time::advance(Duration::from_millis(1)).await;
        }
    });
}

#[tokio::test]
async fn small_rounds_wait_for_a_turn_but_not_large_ones_nor_the_first_of_a_new_leader() {
    let partition = Partition::new().await;
    slow_the_clock();
    let begun = Instant::now();
    partition.precedence.elections(100);
    let mut turns: Vec<_> =
        std::iter::from_fn(|| partition.precedence.turn().now_or_never().flatten()).collect();

    for bytes in [SMALL_BYTES, SMALL_BYTES, LARGE_BYTES] {
        partition.publish(1, bytes).await;
    }
    assert!(begun.elapsed() < WAIT_MAX, "none of these waits");

    let mut small = partition.publish(1, SMALL_BYTES).boxed_local();
    assert!((&mut small).now_or_never().is_none());
    for entries in [100, 200] {
        partition.segments_of(entries).await;
    }
    assert_eq!(partition.look(|machine| machine.end()).0, 3, "commands that came later have passed it");
    turns.pop();
    small.await;
    assert!(begun.elapsed() < WAIT_MAX, "it had its turn");
}

#[tokio::test]
async fn elections_go_first_once_a_node_is_lost_and_many_groups_have_no_leader() {
    let (parts, registry) = (parts(&Arc::default(), TailBudget::new(0)), Arc::<Registry>::default());
    let voters: BTreeMap<_, _> = (1..=3).map(|id| (ReplicaId(id), NodeId(id))).collect();
    for group in (1..=20).map(GroupId) {
        let identity = GroupIdentity { group, history: OWN, replica: ReplicaId(1) };
        let group = Group::open(identity, parts.clone()).await.expect("opens");
        group.initialize(voters.clone()).await.expect("founded");
        registry.insert(group);
    }
    // With a timeout of zero, every known node is lost at once.
    let detector = FailureDetector::new(Duration::ZERO);
    detector.heard(NodeId(2));
    let turn = || parts.precedence.turn().now_or_never().flatten();
    assert!(turn().is_none(), "fast failover is not running yet");

    tokio::spawn(FastFailover::new(registry, detector, Arc::clone(&parts.precedence)).run());
    drop(until("rounds take turns", turn).await);
}
