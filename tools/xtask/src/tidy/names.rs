//! No file or directory has a catch-all name such as `utils`.

use super::{Violation, Workspace};

/// File and directory names that do not describe their contents.
const BANNED: [&str; 9] =
    ["util", "utils", "helper", "helpers", "common", "misc", "manager", "managers", "stuff"];

pub(super) fn check(workspace: &Workspace) -> Vec<Violation> {
    workspace.files().filter_map(|(path, _)| judge(path)).collect()
}

fn judge(path: &str) -> Option<Violation> {
    let stem = |part: &str| part.split('.').next().unwrap_or_default().to_ascii_lowercase();
    let banned = path.split('/').map(stem).find(|part| BANNED.contains(&part.as_str()))?;
    Some(Violation::new(path, 1, format!("`{banned}` is too vague: name it after its contents")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vague_file_and_directory_names_are_reported() {
        let workspace = Workspace::made_of([
            ("a/src/lease.rs", "//! x\n"),
            ("a/src/utils.rs", "//! x\n"),
            ("a/src/common/mod.rs", "//! x\n"),
            ("docs/Misc.md", "x\n"),
            ("a/src/topic_manager.rs", "//! x\n"),
        ]);
        let found: Vec<String> = check(&workspace).into_iter().map(|violation| violation.path).collect();
        assert_eq!(found, ["a/src/common/mod.rs", "a/src/utils.rs", "docs/Misc.md"]);
    }
}
