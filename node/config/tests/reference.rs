//! Generates the tables of `docs/configuration.md` from the doc comments and defaults of the keys, and fails if the
//! page differs. `make reference` rewrites it.

use std::fs;
use std::path::Path;

use meridian_config::{Config, JwtConfig};
use toml::{Table, Value};

/// A file with every required key and no other.
const REQUIRED: &str = r#"
node = { id = 1, data = "data" }
cluster = { name = "name", nodes = [{ id = 1, client = "a:1", raft = "a:2" }] }
listen = { client = "a:1", raft = "a:2" }
tls = { certificate = "c", key = "k", ca = "a" }
auth = {}
geo = { region = "eu" }
"#;

/// The required keys of `[auth.jwt]`.
const REQUIRED_JWT: &str = "issuer = 'i'\naudience = 'a'";

struct Field {
    name: String,
    kind: String,
    doc: String,
}

/// The fields of a struct in `source`, in order.
fn fields(source: &str, name: &str) -> Vec<Field> {
    let (_, body) = source.split_once(&format!("pub struct {name} {{\n")).expect("the struct exists");
    let (mut fields, mut doc) = (Vec::new(), Vec::new());
    for line in body.lines().take_while(|line| *line != "}").map(str::trim) {
        if let Some(text) = line.strip_prefix("/// ") {
            doc.push(text);
        } else if let Some((name, kind)) = line.strip_prefix("pub ").and_then(|field| field.split_once(": "))
        {
            let kind = kind.trim_start_matches("Option<").trim_end_matches([',', '>']);
            fields.push(Field {
                name: name.into(),
                kind: kind.into(),
                doc: std::mem::take(&mut doc).join(" "),
            });
        }
    }
    fields
}

fn show_default(key: &str, value: Option<&Value>) -> String {
    match value {
        None => "none".into(),
        Some(Value::Integer(bytes)) if key.contains("bytes") && bytes % (1 << 30) == 0 => {
            format!("{} GiB", bytes >> 30)
        }
        Some(Value::Integer(bytes)) if key.contains("bytes") && bytes % (1 << 20) == 0 => {
            format!("{} MiB", bytes >> 20)
        }
        Some(Value::Integer(number)) => number.to_string(),
        Some(other) => format!("`{other}`"),
    }
}

/// The table of one struct. `given` holds its required keys, and `parsed` the same with the defaults filled in.
fn table(fields: &[Field], given: Option<&Value>, parsed: &Value) -> String {
    let mut table = "| Key | Default | Meaning |\n|---|---|---|\n".to_string();
    for Field { name, doc, .. } in fields {
        let default = match given.and_then(|given| given.get(name)) {
            Some(_) => "required".into(),
            None => show_default(name, parsed.get(name)),
        };
        table += &format!("| `{name}` | {default} | {doc} |\n");
    }
    table
}

/// Replaces the first table after `heading`.
fn replace_table(page: &mut String, heading: &str, table: &str) {
    let section = page.find(&format!("# {heading}\n")).unwrap_or_else(|| panic!("add the heading {heading}"));
    let start = section + page[section..].find("| Key |").expect("a table follows the heading");
    let rows = page[start..].lines().take_while(|line| line.starts_with('|'));
    let end = start + rows.map(|row| row.len() + 1).sum::<usize>();
    page.replace_range(start..end, table);
}

#[test]
fn configuration_reference_matches_the_code() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = fs::read_dir(package.join("src")).expect("lists");
    let source: String =
        files.map(|file| fs::read_to_string(file.expect("lists").path()).expect("reads")).collect();
    let given: Table = REQUIRED.parse().expect("TOML");
    let parsed = Value::try_from(toml::from_str::<Config>(REQUIRED).expect("complete")).expect("serializes");

    let path = package.join("../../docs/configuration.md");
    let committed = fs::read_to_string(&path).expect("reads");
    let mut page = committed.clone();
    for Field { name, kind, .. } in fields(&source, "Config") {
        let table = table(&fields(&source, &kind), given.get(&name), &parsed[&name]);
        replace_table(&mut page, &format!("`[{name}]`"), &table);
    }
    let seed = fields(&source, "SeedNodeConfig");
    let seed = table(&seed, Some(&given["cluster"]["nodes"][0]), &parsed["cluster"]["nodes"][0]);
    replace_table(&mut page, "`[[cluster.nodes]]`", &seed);
    let given = Value::Table(REQUIRED_JWT.parse().expect("TOML"));
    let parsed = Value::try_from(JwtConfig::new("i", "a")).expect("serializes");
    replace_table(&mut page, "`[auth.jwt]`", &table(&fields(&source, "JwtConfig"), Some(&given), &parsed));

    if std::env::var_os("MERIDIAN_WRITE_REFERENCE").is_some() {
        fs::write(&path, page).expect("writes");
    } else {
        assert!(page == committed, "docs/configuration.md differs from the code: run `make reference`");
    }
}
