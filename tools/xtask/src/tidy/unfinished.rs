//! Committed code has no panicking stubs and no disabled tests.

use super::{Violation, Workspace};

/// Each marker, with the advice to print.
const MARKERS: [(&str, &str); 4] = [
    (concat!("todo", "!("), "finish it, or return a typed error"),
    (concat!("unimplemented", "!("), "finish it, or return a typed error"),
    (concat!("#[ig", "nore"), "enable the test or remove it"),
    (concat!("FIX", "ME"), "fix it"),
];

pub(super) fn check(workspace: &Workspace) -> Vec<Violation> {
    workspace.rust().flat_map(|(path, text)| judge(path, text)).collect()
}

fn judge(path: &str, text: &str) -> Vec<Violation> {
    let mut found = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        for (sign, advice) in MARKERS.iter().filter(|(sign, _)| line.contains(sign)) {
            found.push(Violation::new(path, number, format!("`{sign}`: {advice}")));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_marker_is_reported_on_its_line() {
        let text: String = MARKERS.iter().map(|(sign, _)| format!("fn f() {{}}\n    {sign}\n")).collect();
        let workspace = Workspace::made_of([("a/src/lib.rs", &text), ("a/src/good.rs", "//! Finished.\n")]);
        let lines: Vec<usize> = check(&workspace).iter().map(|violation| violation.line).collect();
        assert_eq!(lines, [2, 4, 6, 8]);
    }
}
