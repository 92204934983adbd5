//! Checks that the libraries restricted in `deny.toml` are used only by their wrapper crates.
//!
//! This works without cargo-deny.

use toml::{Table, Value};

use super::{Violation, Workspace};

const DENY: &str = "deny.toml";

/// Libraries that must be confined: `deny.toml` must list them.
const CONFINED: [&str; 4] = ["openraft", "rocksdb", "porcupine-rs", "turmoil"];

pub(super) fn check(workspace: &Workspace) -> Vec<Violation> {
    let Some(Ok(deny)) = workspace.text(DENY).map(toml::from_str::<Table>) else {
        return vec![Violation::new(DENY, 1, "is missing or does not parse")];
    };
    let bans = bans(&deny);
    let mut found = Vec::new();
    for confined in CONFINED.into_iter().filter(|name| !bans.iter().any(|(library, _)| library == name)) {
        found.push(Violation::new(DENY, 1, format!("[bans] must confine {confined} to its wrapper crates")));
    }
    for (library, wrappers) in &bans {
        found.extend(find_outsiders(workspace, library, wrappers));
    }
    found
}

/// Each confined library, with the crates that may use it.
fn bans(deny: &Table) -> Vec<(String, Vec<String>)> {
    let entries = deny.get("bans").and_then(|bans| bans.get("deny")?.as_array());
    let names = |value: &Value| -> Vec<String> {
        value.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_string).collect()
    };
    let bans = entries.into_iter().flatten().filter_map(|entry| {
        let library = entry.get("crate").or_else(|| entry.get("name"))?.as_str()?;
        Some((library.to_string(), entry.get("wrappers").map(names).unwrap_or_default()))
    });
    bans.collect()
}

fn find_outsiders(workspace: &Workspace, library: &str, wrappers: &[String]) -> Vec<Violation> {
    let outside = workspace.crates().iter().filter(|member| !wrappers.contains(&member.name));
    let users = outside.filter(|member| member.dependencies.iter().any(|used| used.name == library));
    users
        .map(|member| {
            let path = member.manifest_path();
            let line = workspace.line_of(&path, library);
            Violation::new(&path, line, format!("only {} may use {library}", wrappers.join(", ")))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BANS: &str = "[bans]\ndeny = [\n\
        { crate = \"openraft\", wrappers = [\"meridian-raft\"] },\n\
        { name = \"rocksdb\", wrappers = [\"meridian-storage\"] },\n\
        { crate = \"porcupine-rs\", wrappers = [] },\n\
        { crate = \"turmoil\", wrappers = [] },\n]\n";

    #[test]
    fn library_outside_its_wrapper_is_reported_even_in_tests() {
        let workspace = Workspace::made_of([
            (DENY, BANS),
            ("raft/Cargo.toml", "[package]\nname = \"meridian-raft\"\n[dependencies]\nopenraft = \"1\"\n"),
            ("node/Cargo.toml", "[package]\nname = \"node\"\n[dev-dependencies]\nrocksdb.workspace = true\n"),
        ]);
        let found: Vec<String> = check(&workspace).iter().map(ToString::to_string).collect();
        assert_eq!(found, ["node/Cargo.toml:4: only meridian-storage may use rocksdb"]);
    }

    #[test]
    fn removed_ban_is_reported() {
        let workspace = Workspace::made_of([(DENY, &BANS.replace("openraft", "closedraft"))]);
        assert!(check(&workspace)[0].message.contains("must confine openraft"));
        assert!(check(&Workspace::made_of([]))[0].message.contains("missing"));
    }
}
