//! The stages of the suite in the order in which they run, cheap ones first.
//!
//! Every cargo command selects the whole workspace: with fewer packages cargo would choose other features of the
//! dependencies and compile them again. `.config/nextest.toml` says which tests the gate leaves to the full suite.

/// How much of the suite runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Depth {
    /// `make test`.
    Gate,
    /// `make test-full`.
    Full,
}

/// One stage of the suite.
pub(super) struct Stage {
    /// Its name for `--only` and `--skip`.
    pub(super) name: &'static str,
    /// The seconds it may take on two cores with warm compiler caches.
    pub(super) budget_s: u64,
    /// Its commands, for `bash -c`.
    pub(super) commands: Vec<String>,
}

const SIMULATION: &str = "kind(test) and package(meridian-sim)";
const CLIENTS: &str = "binary_id(meridian-harness::clients)";
const PROCESSES: &str = "binary_id(meridian-harness::processes)";
/// The real-process runs that need the released binary.
const UPGRADE: &str = "test(/^upgrade::/)";
/// Seeds per simulation test in the gate. The full suite leaves the number to each test.
pub(crate) const GATE_SEEDS: u32 = 4;

fn stage(name: &'static str, budget_s: u64, commands: &[&str]) -> Stage {
    Stage { name, budget_s, commands: commands.iter().map(|command| command.to_string()).collect() }
}

/// The stages at this depth.
pub(super) fn stages(depth: Depth) -> Vec<Stage> {
    let full = depth == Depth::Full;
    let profile = if full { "full" } else { "default" };
    let nextest = |filter: &str| format!("cargo nextest run --workspace --profile {profile} -E '{filter}'");
    let seeds = if full {
        String::new()
    } else {
        format!("MERIDIAN_SIM_SEEDS=${{MERIDIAN_SIM_SEEDS:-{GATE_SEEDS}}} ")
    };
    let others = nextest(&format!("not (({SIMULATION}) or {CLIENTS} or {PROCESSES})"));
    let mut stages = vec![
        stage("format", 10, &["cargo fmt --all --check"]),
        stage("codegen", 20, &["cargo xtask codegen --check"]),
        stage("protos", 20, &["tools/xtask/protos.sh"]),
        stage("tidy", 10, &["cargo xtask tidy"]),
        stage(
            "shell",
            10,
            &["git -c safe.directory='*' ls-files -z '*.sh' .ci/run ':!examples' | xargs -0 shellcheck"],
        ),
        stage("deny", 15, &["cargo deny check bans licenses sources"]),
        stage("clippy", 180, &["cargo clippy --workspace --all-targets -- -D warnings"]),
        stage("docs", 60, &["RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps --lib"]),
        stage("build", 300, &["cargo build --workspace --all-targets"]),
        stage("tests", 300, &[&others, "cargo test --workspace --doc"]),
        stage("simulation", if full { 600 } else { 90 }, &[&format!("{seeds}{}", nextest(SIMULATION))]),
        // A minute more, once per machine, while Go compiles the Go client's dependencies.
        stage("clients", 90, &["cargo build --workspace --bins --examples", &nextest(CLIENTS)]),
        stage(
            "processes",
            if full { 900 } else { 120 },
            &[&nextest(&format!("{PROCESSES} and not {UPGRADE}"))],
        ),
    ];
    if full {
        let released = "MERIDIAN_RELEASED_BINARY=$(tools/xtask/released.sh); export MERIDIAN_RELEASED_BINARY";
        let upgrade = format!("{released}; {}", nextest(&format!("{PROCESSES} and {UPGRADE}")));
        stages.push(stage("upgrade", 240, &[&upgrade]));
        // The gate replays the fuzz seeds and their neighbours, as tests of the fuzz package.
        stages.push(stage("fuzz", 240, &["cargo xtask fuzz"]));
    }
    stages
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;
    use crate::tidy::root;

    #[test]
    fn full_suite_has_every_stage_of_the_gate_once() {
        let names = |depth| stages(depth).iter().map(|stage| stage.name).collect::<BTreeSet<_>>();
        assert_eq!(names(Depth::Full).len(), stages(Depth::Full).len());
        assert!(names(Depth::Gate).is_subset(&names(Depth::Full)));
    }

    /// nextest accepts a name that matches nothing, so a renamed test would silently leave the gate.
    #[test]
    fn real_process_tests_named_for_the_gate_exist() {
        let config = fs::read_to_string(root().join(".config/nextest.toml")).expect("reads");
        let named: Vec<&str> = config.lines().filter_map(|line| line.strip_prefix("or test(=")).collect();
        assert!(named.iter().any(|name| name.starts_with("power_loss::")), "{named:?}");
        for name in named {
            let (module, test) = name.trim_end_matches(')').split_once("::").expect("module::test");
            let path = root().join("jepsen/harness/tests/processes").join(module);
            let source =
                fs::read_to_string(path.with_extension("rs")).or(fs::read_to_string(path.join("mod.rs")));
            assert!(source.expect("the module exists").contains(&format!("fn {test}(")), "{name}");
        }
    }
}
