//! A node that is started on an older copy of its data directory quarantines it and joins again by itself.

use std::process::Command;

use crate::cluster::TestCluster;
use crate::process::{run, run_with, stdout_of};

const NODES: [u16; 3] = [1, 2, 3];

#[test]
fn rolled_back_data_directory_is_quarantined_and_the_node_rejoins() {
    let region = TestCluster::new();
    let start = |id| region.start(id, "rollback", &NODES, "");
    let [_first, _second, third] = NODES.map(start);
    for id in NODES {
        region.await_members(id, &[1, 2, 3], &[]);
    }
    let address = region.client(1);
    let cli = ["--server", &address, "--timeout", "60s"];
    stdout_of(&run(&[&cli[..], &["topic", "create", "t"]].concat()));
    assert_eq!(third.stop(), Some(0));
    let (data, image) = (region.data(3), region.folder.path().join("image"));
    assert!(Command::new("cp").arg("-a").arg(&data).arg(&image).status().expect("cp runs").success());

    let third = start(3);
    third.says("registered");
    stdout_of(&run_with(&[&cli[..], &["publish", "t"]].concat(), b"kept\n"));
    assert_eq!(third.stop(), Some(0));
    std::fs::remove_dir_all(&data).expect("removes");
    std::fs::rename(&image, &data).expect("puts back");

    let third = start(3);
    third.says("was rolled back");
    let registered = third.says("registered");
    assert!(registered.contains("replaced=1"), "{registered}");
    assert!(data.join("quarantine-1/engine").exists());
    assert_eq!(stdout_of(&run(&[&cli[..], &["read", "t"]].concat())), "kept\n");
    assert_eq!(third.stop(), Some(0), "it is the same process, and still obeys signals");
}
