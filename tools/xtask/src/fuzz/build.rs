//! Builds the fuzzer, recompiling only the workspace's crates with coverage instrumentation.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};

use crate::nested;
use crate::tidy::root;

/// The rustc wrapper that adds the coverage flags.
const WRAPPER: &str = "tools/fuzz/instrument.sh";

/// Builds the fuzzer. Returns the program, and the directory for its files.
pub(super) fn build() -> Result<(PathBuf, PathBuf)> {
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from);
    let target = root().join(target);
    let mut command = nested::command("cargo");
    // For the whole workspace, as every stage: other features of the libraries would compile them again.
    command
        .args(["build", "--workspace", "--bin", "meridian-fuzz", "--features", "meridian-fuzz/libfuzzer"])
        .env("RUSTC_WORKSPACE_WRAPPER", root().join(WRAPPER))
        // A compiler cache would ask the wrapper what compiler it is.
        .env("RUSTC_WRAPPER", "");
    ensure!(command.status().context("run cargo")?.success(), "building the fuzzer failed");
    Ok((target.join("debug/meridian-fuzz"), target.join("fuzz")))
}
