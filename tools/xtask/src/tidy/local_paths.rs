//! Committed files contain no machine-specific paths and no package mirrors.

use super::{Violation, Workspace};

/// Directories specific to one machine or user. The literals are split so that this file passes the rule.
const DIRECTORIES: [&str; 5] = [
    concat!("/ho", "me/"),
    concat!("/ro", "ot/"),
    concat!("/Us", "ers/"),
    concat!("/wo", "rk/"),
    concat!("/worksp", "ace/"),
];

/// Hosts of package registries and their mirrors.
const HOSTS: [&str; 9] = [
    concat!("index.crates", ".io"),
    concat!("static.crates", ".io"),
    concat!("registry.npm", "js.org"),
    concat!("pypi", ".org"),
    concat!("pythonhosted", ".org"),
    concat!("proxy.golang", ".org"),
    concat!("goproxy", "."),
    concat!("artifact", "ory"),
    concat!("deb.debian", ".org"),
];

/// The only allowed source of a locked crate: the default registry, which cargo records even when it used a mirror.
const DEFAULT_SOURCE: &str = "registry+https://github.com/rust-lang/crates.io-index";

pub(super) fn check(workspace: &Workspace) -> Vec<Violation> {
    let files = workspace.files().filter(|(path, _)| !path.contains("/generated/"));
    files
        .flat_map(|(path, text)| match path {
            "Cargo.lock" => judge_lock(path, text),
            _ => judge(path, text),
        })
        .collect()
}

fn judge_lock(path: &str, text: &str) -> Vec<Violation> {
    let sources =
        text.lines().zip(1..).filter_map(|(line, number)| Some((line.strip_prefix("source = ")?, number)));
    sources
        .filter(|(source, _)| source.trim_matches('"') != DEFAULT_SOURCE)
        .map(|(source, number)| {
            Violation::new(path, number, format!("crate source {source} is not the default registry"))
        })
        .collect()
}

fn judge(path: &str, text: &str) -> Vec<Violation> {
    let mut found = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        if let Some(directory) = DIRECTORIES.iter().find(|directory| begins_path(line, directory)) {
            found.push(Violation::new(path, number, format!("`{directory}...` is a machine-specific path")));
        }
        if let Some(host) = HOSTS.iter().find(|host| line.contains(*host)) {
            found.push(Violation::new(path, number, format!("names a package registry: {host}")));
        }
    }
    found
}

/// Whether an absolute path below `directory` occurs in the line; `net/work/` is not one.
fn begins_path(line: &str, directory: &str) -> bool {
    let before = line.match_indices(directory).map(|(at, _)| line[..at].chars().next_back());
    before
        .into_iter()
        .any(|before| before.is_none_or(|c| !c.is_ascii_alphanumeric() && !"._-/~}*>".contains(c)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(path: &str, text: &str) -> usize {
        check(&Workspace::made_of([(path, text)])).len()
    }

    #[test]
    fn every_directory_and_host_is_reported() {
        for directory in DIRECTORIES {
            assert_eq!(found("docs/a.md", &format!("see {directory}me/x\n")), 1, "{directory}");
            assert_eq!(found("a.sh", &format!("cp \"{directory}me/x\" .\n")), 1, "{directory}");
        }
        for host in HOSTS {
            assert_eq!(found("a.toml", &format!("url = \"https://{host}/\"\n")), 1, "{host}");
        }
    }

    #[test]
    fn similar_paths_are_allowed() {
        for text in
            ["net/work/x", "~/home/x", "${PWD}/work/x", "/tmp/x /proc/self /dev/shm", "homework/root/x"]
        {
            assert_eq!(found("docs/a.md", text), 0, "{text}");
        }
    }

    #[test]
    fn a_locked_crate_from_elsewhere_is_found() {
        let lock = format!("source = \"{DEFAULT_SOURCE}\"\nsource = \"sparse+https://mirror.example/\"\n");
        let violations = check(&Workspace::made_of([("Cargo.lock", &lock)]));
        assert_eq!(violations.iter().map(|v| v.line).collect::<Vec<_>>(), [2]);
    }
}
