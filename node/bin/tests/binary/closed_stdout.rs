//! The offline commands finish their work when nobody reads their output.

use crate::cluster::TestCluster;
use crate::process::{run, run_with_closed_stdout, stdout_of};

const NODES: [u16; 3] = [1, 2, 3];

#[test]
fn recovery_commands_finish_with_a_closed_stdout() {
    let cluster = TestCluster::new();
    let nodes = NODES.map(|id| cluster.start(id, "closed", &NODES, ""));
    for id in NODES {
        cluster.await_members(id, &[1, 2, 3], &[]);
    }
    for node in nodes {
        assert_eq!(node.stop(), Some(0));
    }
    let config = cluster.folder.path().join("1.toml").display().to_string();
    let plan = ["unsafe-recover", "--config", &config, "--lost", "2,3"];
    let before = stdout_of(&run(&plan));
    assert!(!before.starts_with("0 of "), "{before}");

    let apply = [&plan[..], &["--i-accept-that-acknowledged-messages-may-be-lost"]].concat();
    for arguments in [vec!["recover", "--config", &config], apply] {
        let output = run_with_closed_stdout(&arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    }
    let after = stdout_of(&run(&plan));
    assert!(after.starts_with("0 of "), "{after}");
}
