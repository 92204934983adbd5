//! Which crate of the workspace may know which. The compiler forbids only circles; this table forbids the rest.

use super::workspace::Dependency;
use super::{Crate, Violation, Workspace};

/// One crate, and the crates of the workspace that it may use. Tests may use them too.
type Permission = (&'static str, &'static [&'static str]);

/// Everything that is allowed. What is allowed need not be used.
const ALLOWED: &[Permission] = &[
    ("meridian-model", &[]),
    ("meridian-proto", &["meridian-model"]),
    ("meridian-api", &["meridian-model", "meridian-geo-protocol"]),
    ("meridian-machine", &["meridian-model", "meridian-geo-protocol", "meridian-api"]),
    ("meridian-control", &["meridian-model", "meridian-geo-protocol", "meridian-machine"]),
    ("meridian-storage", &["meridian-model", "meridian-machine"]),
    (
        "meridian-raft",
        &[
            "meridian-model",
            "meridian-geo-protocol",
            "meridian-machine",
            "meridian-control",
            "meridian-storage",
            "meridian-api",
            "meridian-proto",
        ],
    ),
    (
        "meridian-replica",
        &[
            "meridian-model",
            "meridian-geo-protocol",
            "meridian-machine",
            "meridian-storage",
            "meridian-api",
            "meridian-raft",
        ],
    ),
    ("meridian-geo-model", &[]),
    ("meridian-geo-protocol", &["meridian-model"]),
    ("meridian-geo-link", &["meridian-model", "meridian-geo-protocol", "meridian-api"]),
    ("meridian-config", &["meridian-model", "meridian-api"]),
    ("meridian-identity", &["meridian-config", "meridian-model"]),
    ("meridian-net", &["meridian-config", "meridian-model", "meridian-proto", "meridian-raft"]),
    (
        "meridian-cluster",
        &[
            "meridian-api",
            "meridian-config",
            "meridian-control",
            "meridian-geo-protocol",
            "meridian-machine",
            "meridian-model",
            "meridian-net",
            "meridian-proto",
            "meridian-raft",
            "meridian-replica",
            "meridian-storage",
        ],
    ),
    (
        "meridian-access",
        &[
            "meridian-cluster",
            "meridian-config",
            "meridian-control",
            "meridian-identity",
            "meridian-model",
            "meridian-net",
            "meridian-proto",
        ],
    ),
    (
        "meridian-quota",
        &[
            "meridian-cluster",
            "meridian-control",
            "meridian-model",
            "meridian-proto",
            "meridian-raft",
            "meridian-replica",
        ],
    ),
    (
        "meridian-publish",
        &[
            "meridian-api",
            "meridian-cluster",
            "meridian-control",
            "meridian-machine",
            "meridian-model",
            "meridian-net",
            "meridian-proto",
            "meridian-quota",
            "meridian-raft",
            "meridian-replica",
        ],
    ),
    (
        "meridian-geo-replicator",
        &[
            "meridian-api",
            "meridian-cluster",
            "meridian-config",
            "meridian-control",
            "meridian-geo-link",
            "meridian-geo-protocol",
            "meridian-machine",
            "meridian-model",
            "meridian-net",
            "meridian-proto",
            "meridian-quota",
            "meridian-raft",
            "meridian-replica",
        ],
    ),
    ("meridian-consume-core", &["meridian-model", "meridian-api"]),
    (
        "meridian-consume-runtime",
        &["meridian-api", "meridian-consume-core", "meridian-model", "meridian-proto"],
    ),
    (
        "meridian-consume",
        &[
            "meridian-access",
            "meridian-api",
            "meridian-cluster",
            "meridian-consume-core",
            "meridian-consume-runtime",
            "meridian-control",
            "meridian-geo-link",
            "meridian-geo-protocol",
            "meridian-geo-replicator",
            "meridian-machine",
            "meridian-model",
            "meridian-net",
            "meridian-proto",
            "meridian-publish",
            "meridian-quota",
            "meridian-raft",
            "meridian-replica",
        ],
    ),
    (
        "meridian-server",
        &[
            "meridian-access",
            "meridian-api",
            "meridian-cluster",
            "meridian-config",
            "meridian-consume",
            "meridian-consume-core",
            "meridian-consume-runtime",
            "meridian-control",
            "meridian-geo-link",
            "meridian-geo-protocol",
            "meridian-geo-replicator",
            "meridian-identity",
            "meridian-machine",
            "meridian-model",
            "meridian-net",
            "meridian-proto",
            "meridian-publish",
            "meridian-quota",
            "meridian-raft",
            "meridian-replica",
            "meridian-storage",
        ],
    ),
    (
        "meridian",
        &[
            "meridian-bench",
            "meridian-cli",
            "meridian-cluster",
            "meridian-config",
            "meridian-control",
            "meridian-model",
            "meridian-net",
            "meridian-raft",
            "meridian-sdk",
            "meridian-server",
            "meridian-storage",
        ],
    ),
    ("meridian-sdk", &["meridian-model", "meridian-proto"]),
    ("meridian-cli", &["meridian-model", "meridian-proto", "meridian-sdk"]),
    ("meridian-bench", &["meridian-proto", "meridian-sdk", "meridian-cli"]),
    ("meridian-random", &[]),
    ("meridian-history", &["meridian-model"]),
    ("meridian-checker", &["meridian-history"]),
    ("meridian-workload", &["meridian-model", "meridian-proto", "meridian-sdk", "meridian-history"]),
    (
        "meridian-scenario",
        &["meridian-proto", "meridian-sdk", "meridian-history", "meridian-checker", "meridian-workload"],
    ),
    (
        "meridian-harness",
        &[
            "meridian-model",
            "meridian-proto",
            "meridian-sdk",
            "meridian-history",
            "meridian-checker",
            "meridian-workload",
            "meridian-scenario",
        ],
    ),
    (
        "meridian-sim",
        &[
            "meridian-access",
            "meridian-model",
            "meridian-proto",
            "meridian-api",
            "meridian-machine",
            "meridian-storage",
            "meridian-raft",
            "meridian-replica",
            "meridian-publish",
            "meridian-config",
            "meridian-net",
            "meridian-server",
            "meridian-sdk",
            "meridian-history",
            "meridian-checker",
            "meridian-workload",
            "meridian-scenario",
        ],
    ),
    (
        "meridian-demo",
        &["meridian-model", "meridian-sdk", "meridian-history", "meridian-checker", "meridian-harness"],
    ),
    ("meridian-compare", &["meridian-model", "meridian-sdk", "meridian-harness"]),
    (
        "meridian-fuzz",
        &[
            "meridian-model",
            "meridian-geo-protocol",
            "meridian-proto",
            "meridian-machine",
            "meridian-control",
            "meridian-storage",
            "meridian-raft",
            "meridian-config",
            "meridian-identity",
            "meridian-quota",
            "meridian-geo-replicator",
        ],
    ),
    ("xtask", &[]),
    ("meridian-features", &[]),
];

/// What tests of a crate may use besides.
const ALLOWED_IN_TESTS: &[Permission] = &[
    // The dispatcher is proved against the partition that it will settle in, which it must not know.
    ("meridian-consume-core", &["meridian-machine", "meridian-random"]),
    ("meridian-machine", &["meridian-random"]),
    ("meridian-control", &["meridian-random"]),
    ("meridian-server", &["meridian-sdk"]),
    ("meridian", &["meridian-proto"]),
    (
        "meridian-features",
        &[
            "meridian-server",
            "meridian-fuzz",
            "meridian-geo-model",
            "meridian-harness",
            "meridian-machine",
            "meridian-random",
            "meridian-sim",
        ],
    ),
    ("meridian-geo-protocol", &["meridian-random"]),
];

pub(super) fn check(workspace: &Workspace) -> Vec<Violation> {
    workspace.crates().iter().flat_map(|member| judge(workspace, member)).collect()
}

fn judge(workspace: &Workspace, member: &Crate) -> Vec<Violation> {
    let path = member.manifest_path();
    let Some((_, allowed)) = ALLOWED.iter().find(|(name, _)| *name == member.name) else {
        let message = format!("{} is not in the table of directions: say there what it may use", member.name);
        return vec![Violation::new(&path, workspace.line_of(&path, "name ="), message)];
    };
    let ours = |name: &str| workspace.crates().iter().any(|other| other.name == name);
    let tests =
        ALLOWED_IN_TESTS.iter().find(|(name, _)| *name == member.name).map_or(&[][..], |(_, uses)| uses);
    let may = |dependency: &Dependency| {
        let name = dependency.name.as_str();
        allowed.contains(&name) || name == member.name || (dependency.dev && tests.contains(&name))
    };
    let used = member.dependencies.iter().filter(|dependency| ours(&dependency.name) && !may(dependency));
    used.map(|dependency| dependency.name.as_str())
        .map(|name| {
            let message =
                format!("{} must not use {name}: the table of directions does not allow it", member.name);
            Violation::new(&path, workspace.line_of(&path, name), message)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dependency_against_the_direction_is_found() {
        let workspace = Workspace::made_of([
            (
                "model/Cargo.toml",
                "[package]\nname = \"meridian-model\"\n[dependencies]\nmeridian-proto.workspace = true\n",
            ),
            (
                "proto/Cargo.toml",
                "[package]\nname = \"meridian-proto\"\n[dependencies]\nmeridian-model.workspace = true\nbytes = \"1\"\n",
            ),
            (
                "client/sdk/Cargo.toml",
                "[package]\nname = \"meridian-sdk\"\n[target.'cfg(unix)'.dev-dependencies]\n\
                 hidden = { package = \"meridian-storage\", path = \"x\" }\n",
            ),
            ("replication/storage/Cargo.toml", "[package]\nname = \"meridian-storage\"\n"),
            (
                "node/consume/core/Cargo.toml",
                "[package]\nname = \"meridian-consume-core\"\n[dev-dependencies]\nmeridian-machine.workspace = true\n",
            ),
            (
                "replication/machine/Cargo.toml",
                "[package]\nname = \"meridian-machine\"\n[dev-dependencies]\nmeridian-storage.workspace = true\n",
            ),
            ("new/Cargo.toml", "[package]\nname = \"meridian-new\"\n"),
        ]);
        let found: Vec<String> = check(&workspace).iter().map(ToString::to_string).collect();
        assert_eq!(found.len(), 4, "{found:?}");
        assert!(found[0].starts_with("client/sdk/Cargo.toml:4: meridian-sdk must not use meridian-storage"));
        assert!(found[1].starts_with("model/Cargo.toml:4: meridian-model must not use meridian-proto"));
        assert!(found[2].starts_with("new/Cargo.toml:2: meridian-new is not in the table"));
        assert!(found[3].contains("meridian-machine must not use meridian-storage"));
    }

    #[test]
    fn the_table_has_no_circle() {
        // Every crate may use only crates for which an order exists: peel off those that use nothing left.
        let mut left: Vec<&Permission> = ALLOWED.iter().collect();
        while !left.is_empty() {
            let names: Vec<&str> = left.iter().map(|(name, _)| *name).collect();
            let before = left.len();
            left.retain(|(_, uses)| uses.iter().any(|used| names.contains(used)));
            assert!(left.len() < before, "a circle among {names:?}");
        }
    }
}
