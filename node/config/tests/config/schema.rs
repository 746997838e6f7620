//! Checks that the generated files in docs/ are current. Also checks with a real JSON Schema
//! validator that the schema agrees with the reader: valid documents pass, and wrong keys and types
//! fail.

#![expect(clippy::unwrap_used, reason = "helpers of a test panic as the test would")]

use std::fs;
use std::path::{Path, PathBuf};

use leasehold_node_config::document;
use leasehold_node_config::edit::{self, Noun};
use serde_json::{Value, json};

use crate::validator::Validator;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn json_of(toml: &str) -> Option<Value> {
    toml::from_str(toml).ok()
}

/// The path and text of every file called `name` below the directory `of`.
fn texts(of: &Path, name: &str) -> Vec<(PathBuf, String)> {
    let mut all = Vec::new();
    for entry in fs::read_dir(of).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(texts(&path, name));
        } else if path.file_name().is_some_and(|own| own == name) {
            all.push((path.clone(), fs::read_to_string(&path).unwrap()));
        }
    }
    all.sort();
    all
}

fn data() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data")
}

/// Compares a file in docs/ with the output of `generate`. Rewrites it if `LEASEHOLD_REWRITE` is
/// set.
fn assert_current(name: &str, generate: impl FnOnce(&str) -> String) {
    let path = root().join("docs").join(name);
    let published = fs::read_to_string(&path).unwrap();
    let current = generate(&published);
    if current != published {
        let hint = "LEASEHOLD_REWRITE=1 cargo test -p leasehold-node-config --test config";
        assert!(std::env::var_os("LEASEHOLD_REWRITE").is_some(), "{name} is out of date: {hint}");
        fs::write(&path, current).unwrap();
    }
}

/// Replaces the text between each `<!-- generated: NAME -->` and the next `<!-- end -->`.
fn fill(page: &str, tables: impl FnOnce(&[&str]) -> Vec<String>) -> String {
    let mut parts = page.split("<!-- generated: ");
    let mut filled = parts.next().unwrap().to_owned();
    let (names, rests): (Vec<_>, Vec<_>) =
        parts.map(|part| part.split_once(" -->").unwrap()).unzip();
    assert!(!names.is_empty(), "the page has lost its markers");
    for ((name, table), rest) in names.iter().zip(tables(&names)).zip(rests) {
        let (_, prose) = rest.split_once("<!-- end -->").unwrap();
        filled += &format!("<!-- generated: {name} -->\n{table}<!-- end -->{prose}");
    }
    filled
}

#[test]
fn the_published_schema_is_current() {
    assert_current("leasehold.schema.json", |_| document::json_schema());
}

#[test]
fn the_manual_is_current() {
    assert_current("reference/configuration.md", |page| fill(page, document::manual_tables));
}

#[test]
fn the_keywords_of_commands_are_current() {
    let mut table = "| command | keyword | setting |\n| --- | --- | --- |\n".to_owned();
    for (command, noun) in [
        ("vs", Noun::VirtualServer),
        ("rs", Noun::RealServer),
        ("instance", Noun::Instance),
        ("global", Noun::Global),
    ] {
        for (keyword, path) in edit::keywords(noun) {
            table += &format!("| `{command}` | `{keyword}` | `{path}` |\n");
        }
    }
    assert_current("reference/commands.md", |page| {
        // The command line's own tests fill the page's other table.
        let (before, rest) = page.split_once("<!-- generated: keywords -->").unwrap();
        let (_, after) = rest.split_once("<!-- end -->").unwrap();
        format!("{before}<!-- generated: keywords -->\n{table}<!-- end -->{after}")
    });
}

#[test]
#[ignore = "needs Python's jsonschema"]
fn every_valid_document_validates() {
    let mut validator = Validator::start(&document::json_schema());
    let mut count = 0;
    let inputs = texts(&data().join("toml"), "input.toml");
    let good = inputs.into_iter().filter(|(path, _)| path.with_file_name("expected.toml").exists());
    let written = texts(&data(), "expected.toml");
    let guide = fs::read_to_string(root().join("docs/reference/configuration.md")).unwrap();
    let examples = guide.split("```toml\n").skip(1).map(|part| part.split("```").next().unwrap());
    let examples =
        examples.map(|text| (PathBuf::from("reference/configuration.md"), text.to_owned()));
    for (path, text) in good.chain(written).chain(examples) {
        let value = json_of(&text).unwrap();
        let errors = validator.errors(&value);
        assert!(errors.is_empty(), "{}: {errors:#?}", path.display());
        count += 1;
    }
    assert!(count > 30, "{count} documents");
}

/// Only cases with wrong keys and types are listed, since a schema can't detect semantic errors.
#[test]
#[ignore = "needs Python's jsonschema"]
fn unreadable_documents_fail_the_schema() {
    let mut validator = Validator::start(&document::json_schema());
    for case in [
        "04-wrong-types-and-unknown-keys",
        "08-virtual-servers-that-can-not-be-read",
        "13-vrrp-that-can-not-be-read",
        "15-checks-that-can-not-be-read",
    ] {
        let path = data().join("toml").join(case).join("input.toml");
        let value = json_of(&fs::read_to_string(path).unwrap()).unwrap();
        assert!(!validator.is_valid(&value), "{case}");
    }
}

/// Collects the JSON pointer of every value in a document.
fn pointers(value: &Value, pointer: &str, all: &mut Vec<String>) {
    match value {
        Value::Object(map) => {
            for (name, inner) in map {
                let step = name.replace('~', "~0").replace('/', "~1");
                let pointer = format!("{pointer}/{step}");
                pointers(inner, &pointer, all);
                all.push(pointer);
            }
        }
        Value::Array(items) => {
            for (index, inner) in items.iter().enumerate() {
                let pointer = format!("{pointer}/{index}");
                pointers(inner, &pointer, all);
                all.push(pointer);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// A float and an unknown key are refused at every position in a document.
#[test]
#[ignore = "needs Python's jsonschema"]
fn no_other_type_and_no_other_key_validates_anywhere() {
    let mut validator = Validator::start(&document::json_schema());
    let mut places = 0;
    for name in ["02-everything", "07-virtual-servers", "11-all-of-vrrp", "14-every-check"] {
        let path = data().join("toml").join(name).join("input.toml");
        let whole = json_of(&fs::read_to_string(path).unwrap()).unwrap();
        assert!(validator.is_valid(&whole), "{name}");
        let mut all = Vec::new();
        pointers(&whole, "", &mut all);
        for pointer in all {
            let mut changed = whole.clone();
            *changed.pointer_mut(&pointer).unwrap() = json!(1.5);
            assert!(!validator.is_valid(&changed), "{name}: 1.5 at {pointer}");
            places += 1;
            let mut changed = whole.clone();
            let Some(table) = changed.pointer_mut(&pointer).unwrap().as_object_mut() else {
                continue;
            };
            // This table takes a string under any name.
            if pointer == "/global/router_id" {
                continue;
            }
            table.insert("unheard_of".to_owned(), json!("10.0.0.1"));
            assert!(!validator.is_valid(&changed), "{name}: a key at {pointer}");
            places += 1;
        }
    }
    assert!(places > 400, "{places} places");
}

/// The schema accepts and refuses the same keys and types as the reader.
#[test]
#[ignore = "needs Python's jsonschema"]
fn reader_and_schema_agree_on_single_settings() {
    let mut validator = Validator::start(&document::json_schema());
    let base = "[instance.a]\nvirtual_router_id = 1\ninterface = \"eth0\"\nvirtual_ipaddress = [\"10.0.0.1\"]\n";
    let cases = [
        "priority = 0",
        "priority = 254",
        "priority = 255",
        "priority = \"100\"",
        "advert_int_ms = 9",
        "version = 3",
        "version = 4",
        "preempt = 1",
        "use_vmac = \"yes\"",
        "use_vmac = true",
        "use_vmac = { nam = \"a\" }",
        "foreign_master = \"war\"",
        "track_script = [\"a\"]",
        "track_interface = { eth1 = -254 }",
        "track_interface = { eth1 = -253 }",
        "notify = { user = \"a\" }",
        "notify = 1",
        "authentication = { auth_type = \"PASS\" }",
        "colour = \"red\"",
    ];
    for case in cases {
        let text = format!("{base}{case}\n");
        let (config, diagnostics) = document::parse_toml("a.toml", &text);
        let valid = validator.is_valid(&json_of(&text).unwrap());
        assert_eq!(config.is_some(), valid, "{case}: {diagnostics:?}");
    }
}
