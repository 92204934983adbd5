//! `cargo xtask check`: the lints and tests of one package, without compiling any dependency again.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, bail, ensure};

use crate::nested;
use crate::tidy::{Crate, Workspace, root};
use crate::verify::{GATE_SEEDS, Scratch};

/// Packages without a library that together enable every dependency feature of the workspace. Selecting them keeps
/// cargo from choosing other features; nothing of them is built.
const FEATURE_PACKAGES: [&str; 5] =
    ["meridian", "meridian-features", "meridian-compare", "meridian-demo", "xtask"];

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Packages, such as `raft` or `meridian-raft`. Default: those with uncommitted changes.
    packages: Vec<String>,
    /// Run only the tests whose names contain this.
    #[arg(long, value_name = "TEXT")]
    tests: Option<String>,
}

pub(crate) fn run(args: &Args) -> Result<()> {
    let workspace = Workspace::open(&root())?;
    let packages = match args.packages.is_empty() {
        true => changed(&workspace)?,
        false => args.packages.iter().map(|name| named(&workspace, name)).collect::<Result<_>>()?,
    };
    ensure!(!packages.is_empty(), "no package has uncommitted changes; name one: make check CRATE=raft");
    let mut selection = Vec::new();
    for name in packages.iter().map(|package| package.name.as_str()).chain(FEATURE_PACKAGES) {
        selection.extend(["--package".to_string(), name.to_string()]);
    }
    let targets: BTreeSet<String> = packages.iter().flat_map(|package| targets(package)).collect();
    selection.extend(targets);

    let scratch = Scratch::make();
    let cargo = |before: &[&str], after: &[&str]| -> Result<()> {
        let mut command = nested::command("cargo");
        command.args(before).args(&selection).args(after).envs(scratch.iter().flat_map(Scratch::env));
        if std::env::var_os("MERIDIAN_SIM_SEEDS").is_none() {
            command.env("MERIDIAN_SIM_SEEDS", GATE_SEEDS.to_string());
        }
        ensure!(command.status().context("run cargo")?.success(), "cargo {} failed", before[0]);
        Ok(())
    };
    crate::tidy::run()?;
    // The test profile makes clippy look at the unit tests too.
    cargo(&["clippy", "--profile=test"], &["--", "-D", "warnings"])?;
    cargo(&["nextest", "run", "--no-tests=warn"], args.tests.as_deref().as_slice())
}

fn named<'a>(workspace: &'a Workspace, name: &str) -> Result<&'a Crate> {
    let short = |package: &'a Crate| package.name.trim_start_matches("meridian-");
    match workspace.crates().iter().find(|package| package.name == name || short(package) == name) {
        Some(package) => Ok(package),
        None => {
            let known: Vec<&str> = workspace.crates().iter().map(short).collect();
            bail!("there is no package {name:?}; there are: {}", known.join(", "))
        }
    }
}

/// The packages that hold a changed or new file.
fn changed(workspace: &Workspace) -> Result<Vec<&Crate>> {
    let status = ["status", "--porcelain", "--no-renames", "--untracked-files=all", "-z"];
    let status = nested::command("git").args(status).output().context("run git status")?;
    let status = String::from_utf8_lossy(&status.stdout);
    let paths: Vec<&str> = status.split('\0').filter_map(|entry| entry.get(3..)).collect();
    let touched =
        |package: &&Crate| paths.iter().any(|path| path.starts_with(&format!("{}/", package.directory)));
    Ok(workspace.crates().iter().filter(touched).collect())
}

/// Cargo's options for the package's library, main binary and integration tests.
fn targets(package: &Crate) -> Vec<String> {
    let directory = root().join(&package.directory);
    let mut targets = Vec::new();
    if directory.join("src/lib.rs").exists() {
        targets.push("--lib".to_string());
    }
    if directory.join("src/main.rs").exists() {
        let declared = package.manifest.get("bin").and_then(|bins| bins.get(0)?.get("name")?.as_str());
        targets.push(format!("--bin={}", declared.unwrap_or(&package.name)));
    }
    for path in
        fs::read_dir(directory.join("tests")).into_iter().flatten().flatten().map(|entry| entry.path())
    {
        if path.extension().is_some_and(|extension| extension == "rs") || path.join("main.rs").exists() {
            targets.extend(path.file_stem().map(|name| format!("--test={}", name.to_string_lossy())));
        }
    }
    targets
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each package in the build graph of a selection, with its features.
    fn features(selection: &[String]) -> BTreeSet<String> {
        let tree = ["tree", "--offline", "--edges=normal,build,dev", "--prefix=none", "--format={p} {f}"];
        let output = nested::command("cargo").args(tree).args(selection).output().expect("cargo runs");
        assert!(output.status.success(), "{output:?}");
        let lines = String::from_utf8_lossy(&output.stdout).replace(" (*)", "");
        lines.lines().map(str::to_string).collect()
    }

    #[test]
    fn feature_packages_enable_the_features_of_the_whole_workspace() {
        let selected = features(&FEATURE_PACKAGES.map(|name| format!("--package={name}")));
        let all = features(&["--workspace".into()]);
        let missing: Vec<&String> = all.difference(&selected).collect();
        assert!(missing.is_empty(), "add to tools/xtask/features/Cargo.toml what enables: {missing:#?}");
    }

    #[test]
    fn package_is_found_by_its_short_name_with_all_its_targets() {
        let workspace = Workspace::open(&root()).expect("opens");
        let mut found = targets(named(&workspace, "raft").expect("exists"));
        found.sort();
        assert_eq!(found, ["--lib", "--test=openraft_suite"]);
        assert_eq!(targets(named(&workspace, "xtask").expect("exists")), ["--bin=xtask"]);
        assert!(named(&workspace, "rafts").is_err());
    }
}
