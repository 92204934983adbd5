//! File, directory and type names use the field's standard terms instead of the retired words.

use super::{Violation, Workspace};

/// Each retired word, with the standard terms that replace it.
const RETIRED: [(&str, &str); 12] = [
    ("vigil", "failover or failure detector"),
    ("keeper", "reconciler"),
    ("chore", "background task"),
    ("metronome", "heartbeat ticker"),
    ("door", "ingest handle or listener"),
    ("knock", "request"),
    ("farewell", "GOAWAY or graceful shutdown"),
    ("teller", "metadata source"),
    ("letterbox", "dead-letter resolver"),
    ("standing", "status or cursor state"),
    ("duty", "node state"),
    ("company", "linger"),
];

/// Released type names, which must stay, each with the directory of its crate.
const RELEASED: [(&str, &str); 5] = [
    ("client/sdk/", "NodeDuty"),
    ("client/sdk/", "SharedStanding"),
    ("client/sdk/", "Standing"),
    ("client/sdk/", "StandingInfo"),
    ("client/sdk/", "SubscriptionStandings"),
];

/// Names of the directories whose contents are not checked.
const EXEMPT_DIRECTORIES: [&str; 2] = ["generated", "examples"];

pub(super) fn check(workspace: &Workspace) -> Vec<Violation> {
    let exempt = |path: &str| path.split('/').any(|part| EXEMPT_DIRECTORIES.contains(&part));
    let mut found = Vec::new();
    for (path, text) in workspace.files().filter(|(path, _)| !exempt(path)) {
        found.extend(path.split('/').find_map(|name| check_name(path, 1, name)));
        if path.ends_with(".rs") {
            let types = declared_types(text).into_iter().filter(|(_, name)| !is_released(path, name));
            found.extend(types.filter_map(|(line, name)| check_name(path, line, name)));
        }
    }
    found
}

fn is_released(path: &str, name: &str) -> bool {
    RELEASED.iter().any(|(directory, released)| path.starts_with(directory) && name == *released)
}

fn check_name(path: &str, line: usize, name: &str) -> Option<Violation> {
    let words = words(name);
    let (retired, standard) =
        RETIRED.iter().find(|(retired, _)| words.iter().any(|word| is_form_of(word, retired)))?;
    Some(Violation::new(path, line, format!("`{name}` has the retired word \"{retired}\": use {standard}")))
}

/// Whether `word` is `singular` or its plural.
fn is_form_of(word: &str, singular: &str) -> bool {
    let plural = match singular.strip_suffix('y') {
        Some(stem) => format!("{stem}ies"),
        None if singular.ends_with('x') => format!("{singular}es"),
        None => format!("{singular}s"),
    };
    word == singular || word == plural
}

/// Splits a snake_case, kebab-case or CamelCase name into lower-case words.
fn words(name: &str) -> Vec<String> {
    let chars: Vec<char> = name.chars().collect();
    let mut spaced = String::new();
    for (at, letter) in chars.iter().enumerate() {
        let after_lower = at > 0 && chars[at - 1].is_ascii_lowercase();
        let before_lower = chars.get(at + 1).is_some_and(char::is_ascii_lowercase);
        if letter.is_ascii_uppercase() && (after_lower || before_lower) {
            spaced.push(' ');
        }
        spaced.push(if letter.is_ascii_alphabetic() { letter.to_ascii_lowercase() } else { ' ' });
    }
    spaced.split_whitespace().map(str::to_string).collect()
}

/// The line and name of each struct, enum, trait and type alias that is not deprecated.
///
/// This relies on rustfmt, which starts every item and attribute on a line of its own.
fn declared_types(text: &str) -> Vec<(usize, &str)> {
    let mut types = Vec::new();
    let mut deprecated = false;
    for (line, number) in text.lines().map(str::trim).zip(1..) {
        if line.starts_with("#[deprecated") {
            deprecated = true;
        } else if let Some(name) = declared_type(line) {
            if !deprecated {
                types.push((number, name));
            }
            deprecated = false;
        } else if !line.starts_with("//") && line.ends_with([';', '{', '}']) {
            // The attribute belonged to another kind of item.
            deprecated = false;
        }
    }
    types
}

/// The name of the type that a trimmed line declares.
fn declared_type(line: &str) -> Option<&str> {
    let item = match line.strip_prefix("pub(") {
        Some(restricted) => restricted.split_once(") ")?.1,
        None => line.strip_prefix("pub ").unwrap_or(line),
    };
    let item = item.strip_prefix("unsafe ").unwrap_or(item);
    let rest =
        ["struct ", "enum ", "trait ", "type "].into_iter().find_map(|kind| item.strip_prefix(kind))?;
    rest.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(path: &str, text: &str) -> Vec<String> {
        check(&Workspace::made_of([(path, text)])).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn every_word_is_reported_with_its_standard_term() {
        for (word, standard) in RETIRED {
            let advice = format!("has the retired word \"{word}\": use {standard}");
            let path = format!("a/src/{word}.rs");
            assert_eq!(found(&path, ""), [format!("{path}:1: `{word}.rs` {advice}")]);
            let name = format!("Old{}{}Row", word[..1].to_uppercase(), &word[1..]);
            let text = format!("//! x\nstruct {name};\n");
            assert_eq!(found("a.rs", &text), [format!("a.rs:2: `{name}` {advice}")]);
        }
    }

    #[test]
    fn directories_plurals_and_compound_names_are_reported() {
        for path in
            ["a/keeper/mod.rs", "a/chores.rs", "a/node_duties.rs", "docs/Front-Door.md", "letterboxes.sh"]
        {
            assert_eq!(found(path, "").len(), 1, "{path}");
        }
    }

    #[test]
    fn every_kind_of_type_is_reported() {
        for line in [
            "pub struct Door<T> {",
            "pub(crate) enum Duties {",
            "pub(in crate::a) trait LocalDoors: Send {",
            "pub unsafe trait TLSKeeper {",
            "    type Knock2 = u8;",
        ] {
            assert_eq!(found("a.rs", line).len(), 1, "{line}");
        }
    }

    #[test]
    fn parts_of_words_comments_and_uses_are_allowed() {
        for line in ["struct Outstanding;", "enum Indoor {", "// struct Door;", "type State = Standing;"] {
            assert_eq!(found("a/outstanding.rs", line), Vec::<String>::new(), "{line}");
        }
    }

    #[test]
    fn generated_code_and_examples_are_exempt() {
        for path in ["proto/src/generated/duty.rs", "examples/door/main.rs"] {
            assert_eq!(found(path, "pub enum Duty {}"), Vec::<String>::new(), "{path}");
        }
    }

    #[test]
    fn released_name_is_exempt_only_in_its_crate() {
        assert_eq!(found("client/sdk/src/a.rs", "pub struct Standing;"), Vec::<String>::new());
        assert_eq!(found("client/sdk/src/a.rs", "pub struct Company;").len(), 1);
        assert_eq!(found("node/a/src/a.rs", "pub struct Standing;").len(), 1);
    }

    #[test]
    fn deprecation_exempts_only_its_own_item() {
        let text = [
            "#[deprecated(",
            "    note = \"renamed\"",
            ")]",
            "/// The old name.",
            "pub type Door = Handle;",
            "pub type Knock = Request;",
            "#[deprecated]",
            "pub fn old() {}",
            "pub struct Vigil;",
        ]
        .join("\n");
        assert_eq!(declared_types(&text), [(6, "Knock"), (9, "Vigil")]);
    }
}
