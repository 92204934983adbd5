//! Golden data directories of two linked regions open with their tokens, grants, quotas and shares of a global limit.
//!
//! `tests/golden/write-tenants.sh` writes them. Their links lead nowhere, so each region has only what it has stored.

use std::process::{Command, Output};

use serde_json::{Value, json};

use crate::process::{Server, playground_ports, run_with_token, stdout_of, until};

fn call(port: u16, token: &str, line: &str) -> Output {
    let line = format!("--server 127.0.0.1:{port} --output json {line}");
    run_with_token(token, &line.split(' ').collect::<Vec<_>>())
}

/// The given keys of each object in the list `name` of a command's result.
fn rows(output: &Output, name: &str, keys: &[&str]) -> Vec<Value> {
    let result: Value = serde_json::from_str(&stdout_of(output)).expect("JSON");
    let row = |row: &Value| keys.iter().map(|key| row[key].clone()).collect();
    result[name].as_array().expect("a list").iter().map(row).collect()
}

#[test]
fn format_3_regions_open_with_their_tenants() {
    let golden = format!("{}/tests/golden/tenants-format-3", env!("CARGO_MANIFEST_DIR"));
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data").display().to_string();
    assert!(Command::new("cp").args(["-R", &golden, &data]).status().expect("cp runs").success());
    let secret =
        |file: &str| std::fs::read_to_string(format!("{data}/{file}")).expect(file).trim().to_owned();
    let eu = playground_ports();
    let server =
        Server::start(&["dev", "--auth", "--regions", "2", "--port", &eu.to_string(), "--data", &data]);
    server.says("Stop it with Ctrl-C");
    let (bootstrap, root) = (secret("bootstrap.token"), secret("root.secret"));

    for port in [eu, eu + 100] {
        stdout_of(&call(port, &secret("till.secret"), "publish acme/prod/orders --message hello"));
        for (file, why) in [("gone.secret", "revoked"), ("late.secret", "expired")] {
            let refused = call(port, &secret(file), "whoami");
            assert!(String::from_utf8_lossy(&refused.stderr).contains(why), "{refused:?}");
        }
        let grants =
            rows(&call(port, &bootstrap, "grants acme"), "grants", &["principal", "action", "resource"]);
        let expected = [
            json!(["jwt:analyst", "consume", "acme/prod"]),
            json!(["token:acme/till", "produce", "acme/prod/orders"]),
            json!(["cert:billing", "consume", "acme/prod/orders/billing"]),
        ];
        assert_eq!(grants, expected);
        let quotas = |resource: &str, keys: &[&str]| {
            rows(&call(port, &bootstrap, &format!("quota show {resource}")), "quotas", keys)
        };
        let limits = ["acme", "acme/prod/orders"]
            .map(|resource| quotas(resource, &["quota", "limit", "scope", "source"]));
        for expected in [
            json!(["topics", 1, "region", "set"]),
            json!(["weight", 3, "region", "set"]),
            json!(["storage", 1_000_000_000, "region", "set"]),
            json!(["producers", 50, "region", "default"]),
            json!(["publish-messages", 1_000, "global", "set"]),
        ] {
            assert!(limits.concat().contains(&expected), "{expected} is not in {limits:?}");
        }
        until("the region has its share", || {
            quotas("acme", &["quota", "region_limit"]).contains(&json!(["publish-messages", 500]))
        });
    }
    let defaults = rows(&call(eu, &root, "quota show --defaults"), "quotas", &["quota", "limit"]);
    assert!(defaults.contains(&json!(["producers", 50])), "{defaults:?}");
    assert!(
        !call(eu + 100, &root, "whoami").status.success(),
        "the cluster's own tokens stay in their region"
    );
}
