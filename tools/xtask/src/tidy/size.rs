//! Limits the length of files.
//!
//! Clippy's `too_many_lines` limits the length of functions.

use super::{Violation, Workspace};

/// Lines above which a file gets a warning.
const SOFT_LINES_MAX: usize = 400;
/// Lines above which a file must be split.
const HARD_LINES_MAX: usize = 600;

pub(super) fn check(workspace: &Workspace) -> Vec<Violation> {
    workspace.rust().filter_map(|(path, text)| judge(path, text.lines().count())).collect()
}

fn judge(path: &str, lines: usize) -> Option<Violation> {
    let found =
        |max| Violation::new(path, lines, format!("{lines} lines, the limit is {max}: split the file"));
    match lines {
        _ if lines > HARD_LINES_MAX => Some(found(HARD_LINES_MAX)),
        _ if lines > SOFT_LINES_MAX => Some(found(SOFT_LINES_MAX).warning()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::Severity;
    use super::*;

    #[test]
    fn a_long_file_is_warned_of_and_a_longer_one_refused() {
        let text = |lines: usize| "//! x\n".repeat(lines);
        let workspace = Workspace::made_of([
            ("a/src/short.rs", &text(400)),
            ("a/src/long.rs", &text(401)),
            ("a/src/longer.rs", &text(601)),
            ("a/src/generated/x.rs", &text(9_000)),
        ]);
        let found: Vec<_> = check(&workspace).into_iter().map(|v| (v.path, v.severity)).collect();
        let expected =
            [("a/src/long.rs".to_string(), Severity::Warning), ("a/src/longer.rs".into(), Severity::Error)];
        assert_eq!(found, expected);
    }
}
