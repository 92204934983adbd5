//! Tests what unsafe recovery finds on the disk of a stopped node.

use std::sync::Arc;

use meridian_model::{LogId, NodeId};
use meridian_raft::unsafe_recovery;
use meridian_storage::keys::meta;
use meridian_storage::{Engine, Family, WriteSet};

use crate::partition::{GROUP, Partition};

/// A node may stop when it has written only a group's log. That replica still counts.
#[tokio::test(flavor = "multi_thread")]
async fn group_with_only_a_log_is_found() {
    let partition = Partition::new().await;
    partition.publish(3, 10).await;
    let disk = Arc::clone(&partition.disk);
    partition.registry.remove(GROUP);
    partition.group.shutdown().await;
    let mut set = WriteSet::default();
    set.put(Family::Meta, meta::encode(GROUP, meta::MetaKey::Replica), vec![]);
    set.delete(Family::Meta, meta::encode(GROUP, meta::MetaKey::Applied));
    disk.write(&[set], true).expect("written");
    let engine: Arc<dyn Engine> = disk;
    let groups = unsafe_recovery::stored_groups(&engine).expect("read");
    let [found] = &groups[..] else { panic!("one group was there: {groups:?}") };
    assert!(found.voter_on(NodeId(1)).is_some(), "{found:?}");
    assert!(found.force_sole_voter(NodeId(1), LogId::from_u128(8)).is_some());
}
