//! The commands for tokens, grants and quotas, against `meridian dev --auth`.

use std::process::Output;

use serde_json::{Value, json};

use crate::process::{Server, free_ports, run, run_with_token, stdout_of, until};

const ORDERS: &str = "acme/prod/orders";

struct DevCluster {
    _server: Server,
    directory: tempfile::TempDir,
    address: String,
    /// The bootstrap token.
    root: String,
}

impl DevCluster {
    /// Starts a cluster with the tenant `acme`.
    fn start() -> Self {
        let (directory, port) = (tempfile::tempdir().expect("a directory"), free_ports().to_string());
        let data = directory.path().join("data").display().to_string();
        let server = Server::start(&["dev", "--auth", "--nodes", "1", "--port", &port, "--data", &data]);
        let root = server.says("export MERIDIAN_TOKEN=").split_once('=').expect("a token").1.to_string();
        server.says("Stop it with Ctrl-C");
        let cluster = Self { directory, _server: server, address: format!("127.0.0.1:{port}"), root };
        cluster.prints(&cluster.root, "tenant create acme");
        cluster
    }

    /// Runs a command line, whose words contain no spaces, with `token` in the environment.
    fn call(&self, token: &str, line: &str) -> Output {
        let words: Vec<&str> =
            ["--server", self.address.as_str()].into_iter().chain(line.split(' ')).collect();
        run_with_token(token, &words)
    }

    fn prints(&self, token: &str, line: &str) -> String {
        stdout_of(&self.call(token, line)).trim_end().to_string()
    }

    fn json(&self, token: &str, line: &str) -> Value {
        serde_json::from_str(&self.prints(token, &format!("{line} --output json"))).expect("JSON")
    }

    /// Asserts the exit code of a command and a part of its error, which it returns.
    fn fails(&self, token: &str, line: &str, code: i32, part: &str) -> String {
        let output = self.call(token, line);
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.code() == Some(code) && stderr.contains(part), "{line}: {output:?}");
        stderr
    }

    /// Creates an administrator of `acme`, who creates the topic [`ORDERS`], and returns the token.
    fn tenant_administrator(&self) -> String {
        let alice = self.prints(&self.root, "token create acme/alice --expires 90d");
        self.prints(&self.root, "grant acme/alice administer acme");
        self.prints(&alice, "namespace create acme/prod");
        self.prints(&alice, &format!("topic create {ORDERS}"));
        alice
    }

    fn quota(&self, token: &str, resource: &str, name: &str) -> Value {
        let shown = self.json(token, &format!("quota show {resource}"));
        let mut quotas = shown["quotas"].as_array().expect("a list").iter();
        quotas.find(|quota| quota["quota"] == name).expect(name).clone()
    }
}

#[test]
fn tenant_administrator_grants_and_revokes_narrow_access() {
    let cluster = DevCluster::start();
    let (root, alice) = (&cluster.root, &cluster.tenant_administrator());
    assert_eq!(cluster.prints(root, "whoami"), "token:bootstrap, a cluster administrator");
    cluster.prints(root, "topic create hidden");
    let app = &cluster.prints(alice, "token create acme/app");
    assert!(app.starts_with("mrd_") && app.len() == 68, "standard output has only the secret");

    let publish = format!("publish {ORDERS} --create --message hello");
    cluster.fails(app, &publish, 1, "meridian grant token:acme/app");
    cluster.prints(alice, &format!("grant acme/app produce {ORDERS}"));
    cluster.prints(app, &publish);
    cluster.prints(app, &format!("topic describe {ORDERS}"));
    let status = cluster.prints(app, "status --groups");
    assert!(status.contains("orders") && !status.contains("hidden"), "{status}");
    let grant = json!({ "principal": "token:acme/app", "action": "produce", "resource": ORDERS });
    assert_eq!(cluster.json(app, "whoami")["grants"], json!([grant]));
    assert_eq!(cluster.json(alice, "grants acme/prod")["grants"], json!([grant]));

    let subscribe =
        format!("subscribe {ORDERS} --subscription billing --create --from earliest --messages-max 1");
    cluster.fails(app, &subscribe, 1, &format!("meridian grant token:acme/app consume {ORDERS}/billing"));
    cluster.prints(alice, &format!("grant acme/app consume {ORDERS}/billing"));
    assert_eq!(cluster.prints(app, &subscribe), "hello");

    cluster.prints(alice, &format!("revoke acme/app produce {ORDERS}"));
    let publish = format!("publish {ORDERS} --message again");
    until("the grant is gone", || !cluster.call(app, &publish).status.success());
    let listed = cluster.prints(alice, "token list");
    assert!(!listed.contains(app.as_str()) && !listed.contains(alice.as_str()), "{listed}");
    let row = listed.lines().find(|row| row.contains("token:acme/app")).expect("listed");
    cluster.prints(alice, &format!("token revoke {}", &row[..16]));
    until("the token is gone", || !cluster.call(app, "whoami").status.success());
    let error = cluster.fails(app, "whoami --output json", 1, "UNAUTHENTICATED");
    assert!(!error.contains(app.as_str()));
}

#[test]
fn quotas_refuse_and_slow_a_tenant_and_show_their_usage() {
    let cluster = DevCluster::start();
    let (root, alice) = (&cluster.root, &cluster.tenant_administrator());
    cluster.fails(alice, "quota set acme --topics 9", 1, "the token of a cluster administrator");
    cluster.fails(alice, "geo status", 1, "no administer permission");
    cluster.prints(root, "quota set acme --topics 1 --publish-messages 20 --storage 1GB");
    cluster.fails(alice, "topic create acme/prod/second", 1, "meridian quota show acme");
    let topics = cluster.quota(alice, "acme", "topics");
    assert_eq!(
        [&topics["usage"], &topics["limit"], &topics["source"]],
        [&json!(1), &json!(1), &json!("set")]
    );
    let table = cluster.prints(alice, &format!("quota show {ORDERS}"));
    let row = table.lines().find(|row| row.contains("1.0 GB")).expect("the tenant's limit is shown");
    assert!(row.starts_with("storage") && row.contains("region") && row.ends_with("set"), "{table}");

    let file = cluster.directory.path().join("lines");
    std::fs::write(&file, "line\n".repeat(100)).expect("written");
    let published = cluster.call(alice, &format!("publish {ORDERS} --file {}", file.display()));
    assert!(stdout_of(&published).contains("published 100 messages"));
    let warning = "throttled by the publish-messages quota of acme";
    assert_eq!(String::from_utf8_lossy(&published.stderr).matches(warning).count(), 1, "{published:?}");
    let bench = format!("bench publish --topic {ORDERS} --existing --producers 1 --warm-up 0s --duration 2s");
    let report = cluster.json(alice, &bench);
    assert_eq!(report["throttled"]["quota"], "publish-messages", "{report}");

    cluster.prints(root, "quota unset acme topics publish-messages");
    cluster.prints(alice, "topic create acme/prod/second");
    cluster.prints(root, "quota set --defaults --producers 5");
    cluster.prints(root, "tenant create globex");
    cluster.prints(root, "quota unset --defaults producers");
    let producers = cluster.quota(root, "globex", "producers");
    assert_eq!([&producers["limit"], &producers["source"]], [&json!(5), &json!("default")]);
}

#[test]
fn quota_set_keeps_the_scope_and_warns_of_a_missing_resource() {
    let cluster = DevCluster::start();
    let root = &cluster.root;
    cluster.tenant_administrator();
    for (options, scope) in
        [("600 --scope global", "global"), ("500 --topics 5", "global"), ("400 --scope region", "region")]
    {
        cluster.prints(root, &format!("quota set acme --publish-messages {options}"));
        assert_eq!(cluster.quota(root, "acme", "publish-messages")["scope"], scope, "{options}");
    }
    for (resource, warns) in
        [("acme/prod", false), (ORDERS, false), ("acme/pord", true), ("acme/prod/x", true)]
    {
        let output = cluster.call(root, &format!("quota set {resource} --storage 1MB"));
        assert!(output.status.success(), "{output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains("does not exist"), warns, "{output:?}");
    }
}

#[test]
fn invalid_arguments_are_usage_errors_and_change_nothing() {
    let cluster = DevCluster::start();
    let root = &cluster.root;
    for (line, part) in [
        ("quota set acme --publish-bytes -1MB", "--publish-bytes"),
        ("quota set acme --publish-messages 0", "--publish-messages"),
        ("quota set acme --topics 1000000000", "--topics"),
        ("quota set acme --topics 1 --scope global", "--scope"),
        ("quota set acme", "required"),
        ("quota set --topics 1", "--defaults"),
        ("quota set acme --defaults --topics 1", "--defaults"),
        ("quota unset acme", "publish-bytes"),
        ("quota unset acme speed", "publish-bytes"),
        ("grant acme/alice produce", "RESOURCE"),
        ("grant acme/alice read acme", "consume"),
        ("grant user:alice produce acme", "jwt:SUBJECT"),
        ("grant acme/alice produce a/b/c/d/e", "SUBSCRIPTION"),
        ("token create acme/alice --expires 0s", "--expires"),
        ("token create acme/alice --expires 100years", "--expires"),
        ("whoami --auth-token a --auth-token-file b", "--auth-token-file"),
    ] {
        cluster.fails(root, line, 2, part);
    }
    let error = cluster.fails(root, &format!("token revoke {root}"), 2, "not its secret");
    assert!(!error.contains(root.as_str()));
    cluster.fails(root, "revoke acme/alice produce acme", 1, "does not exist");
    assert_eq!(cluster.json(root, "token list")["tokens"], json!([]));
    assert_eq!(cluster.json(root, "grants")["grants"], json!([]));
    assert_eq!(cluster.quota(root, "acme", "topics")["limit"], Value::Null);
}

#[test]
fn token_options_override_the_environment() {
    let cluster = DevCluster::start();
    let wrong = stdout_of(&run(&["token", "generate"])).trim_end().to_string();
    assert_ne!(wrong, stdout_of(&run(&["token", "generate"])).trim_end());
    assert!(!cluster.fails(&wrong, "whoami", 1, "MERIDIAN_TOKEN").contains(&wrong));
    cluster.prints(&wrong, &format!("whoami --auth-token {}", cluster.root));
    let file = cluster.directory.path().join("token");
    let line = format!("whoami --auth-token-file {}", file.display());
    cluster.fails(&cluster.root, &line, 2, "cannot read the token file");
    std::fs::write(&file, format!("{}\n", cluster.root)).expect("written");
    cluster.prints(&wrong, &line);
    let help = cluster.prints(&cluster.root, "whoami --help");
    assert!(help.contains("MERIDIAN_TOKEN") && !help.contains(&cluster.root), "{help}");
}
