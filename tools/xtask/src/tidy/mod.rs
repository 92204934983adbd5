//! Repository rules that the compiler and clippy do not cover, one per file.
//!
//! A rule is a pure function from the [`Workspace`] to its violations, so each rule is tested with violations planted
//! in a few made-up files.

mod directions;
mod first_line;
mod invariants;
mod lints;
mod local_paths;
mod names;
mod purity;
mod retired_words;
mod size;
mod unfinished;
mod violation;
mod workspace;
mod wrappers;

use anyhow::{Result, bail};

pub(crate) use violation::{Severity, Violation};
pub(crate) use workspace::{Crate, Workspace, root};

/// A rule: its name and its check.
type Rule = (&'static str, fn(&Workspace) -> Vec<Violation>);

/// Every rule, in the order of the report.
const RULES: &[Rule] = &[
    ("first-line", first_line::check),
    ("size", size::check),
    ("names", names::check),
    ("retired-words", retired_words::check),
    ("lints", lints::check),
    ("directions", directions::check),
    ("purity", purity::check),
    ("wrappers", wrappers::check),
    ("invariants", invariants::check),
    ("local-paths", local_paths::check),
    ("unfinished", unfinished::check),
];

/// Prints every violation as `path:line: message`, and fails if one of them is an error.
pub(crate) fn run() -> Result<()> {
    let workspace = Workspace::open(&root())?;
    let (mut errors, mut warnings) = (0, 0);
    for (name, check) in RULES {
        for violation in check(&workspace) {
            match violation.severity {
                Severity::Error => errors += 1,
                Severity::Warning => warnings += 1,
            }
            println!("{violation} [{name}]");
        }
    }
    let (files, rules) = (workspace.files().count(), RULES.len());
    println!("tidy: {errors} violations, {warnings} warnings; {rules} rules over {files} files");
    match errors {
        0 => Ok(()),
        _ => bail!("tidy found {errors} violations"),
    }
}
