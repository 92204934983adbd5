//! Runs the `meridian` commands of `docs/quick-start.md` in order, as they are written, but on free ports.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::process::{Server, playground_ports, stdout_of};

/// The lines of the page's shell blocks that run `meridian`.
fn commands(page: &str) -> impl Iterator<Item = &str> {
    let blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.flat_map(str::lines).filter(|line| line.starts_with("meridian ") || line.contains("| meridian "))
}

#[test]
fn quick_start_commands_print_what_the_page_says() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let page = fs::read_to_string(root.join("docs/quick-start.md")).expect("reads");
    let data = tempfile::tempdir().expect("a directory");
    let binaries = Path::new(env!("CARGO_BIN_EXE_meridian")).parent().expect("a directory");
    let path = format!("{}:{}", binaries.display(), std::env::var("PATH").expect("is set"));
    let port = playground_ports();

    let (mut cluster, mut outputs) = (None::<Server>, Vec::new());
    for (number, line) in commands(&page).enumerate() {
        if let Some(options) = line.strip_prefix("meridian dev") {
            if let Some(previous) = cluster.take() {
                assert_eq!(previous.stop(), Some(0));
            }
            let options = options.split("--data").next().unwrap_or_default().split_whitespace();
            let (port, data) = (port.to_string(), data.path().join(number.to_string()).display().to_string());
            let arguments: Vec<&str> =
                ["dev", "--port", &port, "--data", &data].into_iter().chain(options).collect();
            cluster.insert(Server::start(&arguments)).says("Stop it with Ctrl-C");
            continue;
        }
        let script = line.replace("127.0.0.1:7271", &format!("127.0.0.1:{}", port + 100));
        let mut shell = Command::new("bash");
        shell.args(["-o", "pipefail", "-c", &script]).current_dir(&root);
        shell.env("PATH", &path).env("MERIDIAN_SERVER", format!("127.0.0.1:{port}"));
        outputs.push((line, stdout_of(&shell.output().expect("bash runs"))));
    }

    let output = |command: &str| {
        let found = outputs.iter().find(|(line, _)| line.contains(command));
        found.unwrap_or_else(|| panic!("the page no longer runs `{command}`")).1.as_str()
    };
    assert_eq!(output("read events"), "first\nsecond\nthird\n");
    assert_eq!(output("subscribe events"), "first\nsecond\n");
    assert!(output("meridian status").contains("flights"));
    assert_eq!(output("read orders"), "hello\n");
}
