//! A low open-file limit is raised, divided or rejected, and idle connections never starve storage.

use std::net::TcpStream;

use meridian_sdk::admin::NewTopic;
use meridian_sdk::{Client, ClientConfig, Message};

use crate::observability::get;
use crate::process::{Server, free_ports, run, stdout_of};
use crate::serve::SingleNode;
use crate::wire::{PREFACE, SETTINGS, frame, silent};

const LOWERED: &str = "the limit of open files is too low for the configured limits";

fn soft_limit(server: &Server) -> usize {
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", server.pid())).expect("it runs");
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files")).expect("listed");
    line.split_whitespace().next().and_then(|soft| soft.parse().ok()).expect("a number")
}

fn open_files(server: &Server) -> usize {
    std::fs::read_dir(format!("/proc/{}/fd", server.pid())).expect("it runs").count()
}

/// Opens idle connections, which send an HTTP/2 preface if `greet` is set.
fn idle(address: &str, count: usize, greet: bool) -> Vec<TcpStream> {
    let connect = |_| {
        let stream = silent(address);
        if greet {
            // A rejected connection is already closed.
            let _ = std::io::Write::write_all(&mut &stream, &[PREFACE, &frame(SETTINGS, 0, 0, &[])].concat());
        }
        stream
    };
    (0..count).map(connect).collect()
}

#[test]
fn soft_limit_is_raised_to_the_hard_limit() {
    let lone = SingleNode::new();
    let server =
        Server::start_with_open_files("64:1000", &["serve", "--config", &lone.config(1, "lone", "")]);
    lone.ready();
    assert_eq!(soft_limit(&server), 1_000);
}

#[test]
fn limit_too_low_is_refused_before_the_data_directory_is_made() {
    let lone = SingleNode::new();
    let mut server =
        Server::start_with_open_files("64:64", &["serve", "--config", &lone.config(1, "lone", "")]);
    assert!(server.says("the limit of open files is 64, but at least").contains("ulimit -Hn"));
    assert_eq!(server.ended(), Some(1));
    assert!(!lone.folder.path().join("data").exists());
}

#[test]
fn dev_divides_the_limit_among_its_nodes() {
    let directory = tempfile::tempdir().expect("a directory");
    let (data, port) = (directory.path().display().to_string(), free_ports());
    let arguments = ["dev", "--nodes", "3", "--port", &port.to_string(), "--data", &data];
    Server::start_with_open_files("200:200", &arguments).says("the limit of open files is 200, but at least");
    let server = Server::start_with_open_files("400:400", &arguments);
    server.says(LOWERED);
    server.says("Stop it with Ctrl-C");
    let _idle = [1, 2].map(|node| idle(&format!("127.0.0.1:{}", port + node), 200, true));
    stdout_of(&run(&["--server", &format!("127.0.0.1:{port}"), "topic", "create", "t"]));
    assert!(open_files(&server) < 300, "{}", open_files(&server));
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_on_every_listener_do_not_starve_storage() {
    const LIMIT: usize = 160;
    let lone = SingleNode::new();
    // Use 1 MiB journal files, and timeouts so long that idle connections stay open.
    let more = format!(
        "admin = {:?}\ngeo = {:?}\n[geo]\nregion = \"eu\"\n[storage]\nmemtable_bytes = 1572864\n\
         [limits]\nhandshake_ms_max = 600000\nkeepalive_ms = 600000",
        lone.address(3),
        lone.address(4)
    );
    let config = lone.config(1, "lone", &more);
    let server = Server::start_with_open_files(&format!("{LIMIT}:{LIMIT}"), &["serve", "--config", &config]);
    assert!(server.says(LOWERED).contains("limits.client_connections_max from 512 to "));
    lone.ready();
    let connect = |listener| Client::new(ClientConfig::new([lone.address(listener)])).expect("a client");
    connect(3).admin().create_topic(NewTopic::new("t", 1)).await.expect("created");
    let client = connect(0);
    let producer = client.producer("t").build().await.expect("a producer");
    producer.send(Message::new("first")).await.expect("sent").await.expect("stored");

    let strangers = [(0, 200), (1, 70), (2, 40), (3, 70), (4, 70)]
        .map(|(listener, count)| idle(&lone.address(listener), count, listener != 2));
    let mut state = 1_u64;
    let mut random = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    };
    let incompressible: Vec<u8> = (0..600_000).map(|_| random()).collect();
    for _ in 0..40 {
        producer.send(Message::new(incompressible.clone())).await.expect("sent").await.expect("stored");
    }
    assert!(get(&lone.address(2), "/healthz").ends_with("ok\n"), "idle connections make room for a probe");
    assert!(open_files(&server) < LIMIT - 20, "{}", open_files(&server));

    drop(strangers);
    let read = run(&["--server", &lone.address(0), "read", "t"]);
    assert!(read.status.success() && read.stdout.len() > 40 * incompressible.len(), "{:?}", read.status);
    let open = std::fs::read_dir(format!("/proc/{}/fd", server.pid())).expect("it runs").flatten();
    let open = open.filter_map(|entry| std::fs::read_link(entry.path()).ok());
    let journal_files =
        open.filter(|path| path.extension().is_some_and(|extension| extension == "journal")).count();
    assert!((1..10).contains(&journal_files), "{journal_files} of about 20 journal files stay open");
    assert_eq!(server.stop(), Some(0));
}
