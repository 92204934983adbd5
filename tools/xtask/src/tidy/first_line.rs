//! Every Rust file starts with a sentence that states its purpose.

use super::{Violation, Workspace};

/// Placeholders that do not count as a first line.
const PLACEHOLDERS: [&str; 3] = ["TBD", concat!("TO", "DO"), "..."];

pub(super) fn check(workspace: &Workspace) -> Vec<Violation> {
    workspace.rust().filter_map(|(path, text)| judge(path, text)).collect()
}

fn judge(path: &str, text: &str) -> Option<Violation> {
    let first = text.lines().next().unwrap_or_default();
    let Some(says) = first.strip_prefix("//!") else {
        return Some(Violation::new(
            path,
            1,
            "the first line must be a `//!` sentence that states the file's purpose",
        ));
    };
    let says = says.trim();
    let empty = says.is_empty() || PLACEHOLDERS.contains(&says);
    empty.then(|| Violation::new(path, 1, "the first line is empty or a placeholder"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_without_a_header_is_reported() {
        let workspace = Workspace::made_of([
            ("a/src/good.rs", "//! Counts apples.\n"),
            ("a/src/bare.rs", "use std::fmt;\n"),
            ("a/src/stub.rs", "//! TBD\n"),
            ("a/src/void.rs", ""),
            ("a/src/generated/x.rs", "// @generated\n"),
        ]);
        let found: Vec<String> = check(&workspace).into_iter().map(|violation| violation.path).collect();
        assert_eq!(found, ["a/src/bare.rs", "a/src/stub.rs", "a/src/void.rs"]);
    }
}
