//! The metrics and the log of nodes that authenticate their callers.

use std::path::Path;
use std::time::Instant;

use meridian_proto::admin::CreateTenantRequest;
use meridian_proto::admin::admin_service_client::AdminServiceClient;
use serde_json::Value;
use tonic::{Code, Request};

use crate::cluster::TestCluster;
use crate::observability::get;
use crate::process::{PATIENCE, run, run_with_token, stdout_of, until};
use crate::serve::SingleNode;

/// Writes a bootstrap token to `directory`, and returns it with the `[auth]` section that names its file.
fn bootstrap(directory: &Path) -> (String, String) {
    let token = stdout_of(&run(&["token", "generate"])).trim_end().to_string();
    let file = directory.join("bootstrap.token");
    std::fs::write(&file, &token).expect("written");
    (token, format!("[auth]\nbootstrap_token_file = {file:?}\n"))
}

/// Runs a command line that must succeed, and returns its output.
fn prints(address: &str, token: &str, line: &str) -> String {
    let words: Vec<&str> = ["--server", address].into_iter().chain(line.split(' ')).collect();
    stdout_of(&run_with_token(token, &words)).trim_end().to_string()
}

/// Scrapes a node and returns the value of a series, if it has it.
fn scrape(node: &SingleNode, series: &str) -> Option<u64> {
    let text = get(&node.address(2), "/metrics");
    text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
}

/// Makes exactly one call that is refused, and returns its code. The CLI may make several calls for one command.
async fn refusal(address: &str, token: &str) -> Code {
    let mut admin = AdminServiceClient::connect(format!("http://{address}")).await.expect("connects");
    let begun = Instant::now();
    loop {
        let mut request = Request::new(CreateTenantRequest { tenant: "globex".into(), ..Default::default() });
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().expect("a header"));
        let code = admin.create_tenant(request).await.expect_err("refused").code();
        if code != Code::Unavailable || begun.elapsed() > PATIENCE {
            return code;
        }
    }
}

#[tokio::test]
async fn metrics_report_quotas_and_denied_calls() {
    let node = SingleNode::new();
    let (root, auth) = bootstrap(node.folder.path());
    let _server = node.serve(&auth);
    node.ready();
    let address = node.address(0);
    for line in [
        "tenant create acme",
        "namespace create acme/prod",
        "quota set acme --topics 5",
        "topic create acme/prod/orders",
        "topic create acme/prod/refunds",
    ] {
        prints(&address, &root, line);
    }
    let topics = |metric: &str| scrape(&node, &format!(r#"{metric}{{quota="topics",resource="acme"}}"#));
    until("the usage is two topics", || topics("meridian_quota_usage") == Some(2));
    until("the limit is five topics", || topics("meridian_quota_limit") == Some(5));

    let app = prints(&address, &root, "token create acme/app");
    let denied = || {
        ["denied", "unauthenticated"]
            .map(|class| scrape(&node, &format!(r#"meridian_calls_denied_total{{class="{class}"}}"#)))
    };
    assert_eq!(denied(), [Some(0), Some(0)]);
    assert_eq!(refusal(&address, &app).await, Code::PermissionDenied);
    for _ in 0..2 {
        assert_eq!(refusal(&address, &format!("{app}0")).await, Code::Unauthenticated);
    }
    assert_eq!(denied(), [Some(1), Some(2)]);
}

#[tokio::test]
async fn trace_log_holds_no_secret() {
    const NODES: [u16; 3] = [1, 2, 3];
    let cluster = TestCluster::new();
    let (root, auth) = bootstrap(cluster.folder.path());
    let more = format!("{auth}[log]\nlevel = \"trace\"\n");
    let servers = NODES.map(|id| cluster.start(id, "logged", &NODES, &more));
    cluster.await_members(1, &[1, 2, 3], &["--auth-token", root.as_str()]);
    let address = cluster.client(1);
    prints(&address, &root, "tenant create acme");
    let created = prints(&address, &root, "token create acme/app --output json");
    let created: Value = serde_json::from_str(&created).expect("JSON");
    let [id, app] = ["id", "secret"].map(|key| created[key].as_str().expect(key));
    assert!(prints(&address, app, "whoami").contains("token:acme/app"));
    assert_eq!(refusal(&address, app).await, Code::PermissionDenied);
    assert_eq!(refusal(&address, &format!("{app}0")).await, Code::Unauthenticated);
    prints(&address, &root, &format!("token revoke {id}"));
    until("the token is revoked", || {
        !run_with_token(app, &["--server", &address, "whoami"]).status.success()
    });
    assert_eq!(refusal(&address, app).await, Code::Unauthenticated);

    let log: Vec<String> = servers.into_iter().flat_map(|server| server.stop_and_read_output()).collect();
    assert!(log.iter().any(|line| line.contains("DEBUG")), "no debug line in {log:#?}");
    for secret in [root.as_str(), app] {
        // A part of the digits also finds the malformed token, and a secret without its prefix.
        assert_eq!(log.iter().find(|line| line.contains(&secret[4..20])), None);
    }
}
