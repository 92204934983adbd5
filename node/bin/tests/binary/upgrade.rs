//! Feature levels as an operator sees them: `meridian upgrade`, `meridian status` and the data directory's format.

use std::path::Path;
use std::process::Output;

use meridian_model::feature::FeatureLevel;
use meridian_proto::internal::peer_service_client::PeerServiceClient;
use meridian_proto::internal::{Membership, ProposeControlRequest};
use serde_json::Value;

use crate::cluster::TestCluster;
use crate::process::{Server, run, run_with, stdout_of, until};

const NODES: [u16; 3] = [1, 2, 3];

fn cli(cluster: &TestCluster, arguments: &[&str]) -> Output {
    run(&[&["--server", &cluster.client(1)], arguments].concat())
}

fn json(cluster: &TestCluster, arguments: &[&str]) -> Value {
    serde_json::from_str(&stdout_of(&cli(cluster, &[arguments, &["--output", "json"]].concat())))
        .expect("JSON")
}

fn format_of(directory: &Path) -> u64 {
    let identity = std::fs::read(directory.join("meridian.json")).expect("has an identity");
    serde_json::from_slice::<Value>(&identity).expect("JSON")["format"].as_u64().expect("a format")
}

fn formats(cluster: &TestCluster) -> [u64; 3] {
    NODES.map(|id| format_of(&cluster.data(id)))
}

fn start(cluster: &TestCluster) -> Vec<Server> {
    let servers = NODES.iter().map(|id| cluster.start(*id, "upgraded", &NODES, "")).collect();
    cluster.await_members(1, &[1, 2, 3], &[]);
    servers
}

#[test]
fn finalize_needs_every_node_and_only_then_changes_the_storage_format() {
    let cluster = TestCluster::new().at_level(FeatureLevel::BASE);
    let mut servers = start(&cluster);
    stdout_of(&run_with(&["--server", &cluster.client(1), "publish", "t", "--create"], b"before\n"));
    let status = stdout_of(&cli(&cluster, &["status"]));
    assert!(status.contains("a finalize is due") && status.contains("salted-journal"), "{status}");
    for line in
        ["token create default/app", "grant default/app produce default", "quota set default --topics 5"]
    {
        let refused = cli(&cluster, &line.split(' ').collect::<Vec<_>>());
        let said = String::from_utf8_lossy(&refused.stderr);
        assert_eq!(refused.status.code(), Some(1), "{line}: {refused:?}");
        assert!(said.contains("needs feature level 2"), "{line}: {said}");
        assert!(said.contains("run `meridian upgrade finalize`"), "{line}: {said}");
    }
    assert_eq!(formats(&cluster), [2, 2, 2], "a refused change leaves every node able to roll back");

    assert_eq!(servers.pop().expect("node 3").stop(), Some(0));
    assert_eq!(json(&cluster, &["upgrade", "status"])["finalize_due"], false);
    let refused = cli(&cluster, &["upgrade", "finalize"]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("node 3 did not answer"), "{refused:?}");
    assert_eq!(formats(&cluster), [2, 2, 2], "a refused finalize leaves every node able to roll back");

    servers.push(cluster.start(3, "upgraded", &NODES, ""));
    until("a finalize is due", || json(&cluster, &["status"])["upgrade"]["finalize_due"] == true);
    let finalized = json(&cluster, &["upgrade", "finalize"]);
    assert_eq!((&finalized["previous_level"], &finalized["feature_level"]), (&1.into(), &2.into()));
    assert_eq!(formats(&cluster), [3, 3, 3]);
    assert_eq!(json(&cluster, &["upgrade", "finalize"])["previous_level"], 2);
    stdout_of(&run_with(&["--server", &cluster.client(1), "publish", "t"], b"after\n"));

    drop(servers);
    let _servers = start(&cluster);
    assert_eq!(stdout_of(&cli(&cluster, &["read", "t"])), "before\nafter\n");
    assert_eq!(json(&cluster, &["upgrade", "status"])["feature_level"], 2);
    assert!(!stdout_of(&cli(&cluster, &["status"])).contains("finalize"));
}

#[tokio::test]
async fn new_cluster_starts_at_the_latest_level_and_refuses_a_node_without_levels() {
    let cluster = TestCluster::new();
    let servers = start(&cluster);
    assert_eq!(json(&cluster, &["upgrade", "status"])["feature_level"], FeatureLevel::LATEST.0);
    until("every directory has the latest format", || formats(&cluster) == [3, 3, 3]);
    servers[0].says("feature level is in use");

    let mut peer = PeerServiceClient::connect(format!("http://{}", cluster.raft(1))).await.expect("connects");
    let member_of = Some(Membership { cluster_name: "upgraded".into(), ..Default::default() });
    let request = ProposeControlRequest { from_node: 4, member_of, ..Default::default() };
    let refusal = peer.propose_control(request).await.expect_err("refused");
    assert!(refusal.message().contains("the cluster is at feature level 2"), "{refusal}");
}
