//! Nodes that try to join the wrong cluster are rejected with an explanation, and the membership is unchanged.

use std::time::Duration;

use crate::cluster::TestCluster;
use crate::test_ca::TestCa;

/// Long enough for several join attempts.
const TRIES: Duration = Duration::from_secs(3);

#[test]
fn node_with_another_clusters_data_is_rejected_despite_matching_name_and_id() {
    let region = TestCluster::new();
    let first = [1, 2, 3].map(|id| region.start(id, "twin", &[1, 2, 3], ""));
    region.await_members(1, &[1, 2, 3], &[]);
    first.into_iter().for_each(|node| assert_eq!(node.stop(), Some(0)));
    // The same machines form a new cluster, but one still has its old data.
    for id in [1, 2] {
        std::fs::remove_dir_all(region.data(id)).expect("removed");
    }
    let _second = [1, 2].map(|id| region.start(id, "twin", &[1, 2], ""));
    region.await_members(1, &[1, 2], &[]);
    let stranger = region.start(3, "twin", &[1, 2, 3], "");
    let said = stranger.says("was not admitted");
    for words in ["another cluster", "twin", "cluster.nodes", "empty data directory"] {
        assert!(said.contains(words), "{words}: {said}");
    }
    assert_eq!(region.members(1, &[]), [1, 2]);
    drop(stranger);
    std::fs::remove_dir_all(region.data(3)).expect("removed");
    let _third = region.start(3, "twin", &[1, 2, 3], "");
    region.await_members(1, &[1, 2, 3], &[]);
}

#[test]
fn node_with_another_cluster_name_waits_and_logs_what_to_check() {
    let region = TestCluster::new();
    let _first = region.start(1, "blue", &[1], "");
    region.await_members(1, &[1], &[]);
    let stranger = region.start(2, "green", &[1], "");
    let said = stranger.says("waiting for the cluster");
    for words in ["blue", "green", "cluster.name"] {
        assert!(said.contains(words), "{words}: {said}");
    }
    std::thread::sleep(TRIES);
    assert_eq!(region.members(1, &[]), [1]);
}

#[test]
fn node_with_a_certificate_from_another_ca_waits_and_logs_why() {
    let region = TestCluster::new();
    let ours = TestCa::new(region.folder.path(), "ours");
    let theirs = TestCa::new(region.folder.path(), "theirs");
    let ca = ours.ca.display().to_string();
    let with = ["--tls-ca", ca.as_str()];
    let first = region.start(1, "blue", &[1], &ours.node(1, "blue").section(&ours.ca));
    region.await_members(1, &[1], &with);
    // It trusts the region; the region does not trust it.
    let stranger = region.start(2, "blue", &[1], &theirs.node(2, "blue").section(&ours.ca));
    let said = stranger.says("waiting for the cluster");
    assert!(
        said.contains("refused this node's certificate") && said.contains("check tls.certificate"),
        "{said}"
    );
    assert!(first.says("connection refused").contains("certificate"));
    std::thread::sleep(TRIES);
    assert_eq!(region.members(1, &with), [1]);
    drop(stranger);
    // The region trusts it; it does not trust the region.
    let stranger = region.start(2, "blue", &[1], &ours.node(2, "blue").section(&theirs.ca));
    let said = stranger.says("waiting for the cluster");
    assert!(said.contains("its certificate is refused") && said.contains("check tls.ca"), "{said}");
    assert_eq!(region.members(1, &with), [1]);
    drop(stranger);
    let _second = region.start(2, "blue", &[1], &ours.node(2, "blue").section(&ours.ca));
    region.await_members(1, &[1, 2], &with);
}
