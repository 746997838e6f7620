//! Project rules that the compiler does not check: layering, pure crates, file length and forbidden
//! constructs. One run lists every violation with its remedy. Each rule has a test that shows it
//! works.

mod formats;
mod layers;
mod sources;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use toml::Table;

#[test]
fn members_take_the_workspaces_lints() {
    let faults: Vec<String> = members()
        .iter()
        .filter(|(_, manifest)| {
            let lints = manifest.get("lints").and_then(|lints| lints.get("workspace"));
            lints.and_then(toml::Value::as_bool) != Some(true)
        })
        .map(|(folder, _)| format!("{folder}/Cargo.toml: add `[lints] workspace = true`"))
        .collect();
    report(&faults);
}

/// Any other `KillMode` kills the guard when the daemon exits, just when the guard is needed.
#[test]
fn the_unit_leaves_the_guard_alone_and_waits_for_it() {
    let unit = read("node/systemd", "leasehold.service");
    let value = |key: &str| unit.lines().find_map(|line| line.strip_prefix(key));
    assert_eq!(value("KillMode="), Some("process"));
    let after = value("ExecStopPost=").expect("the unit has an ExecStopPost");
    assert!(after.ends_with("leasehold close"), "{after}");
}

fn first_word(text: &str) -> &str {
    text.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or("")
}

fn report(faults: &[String]) {
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

fn root() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    root.expect("this crate is in the workspace").to_path_buf()
}

fn read(folder: &str, file: &str) -> String {
    fs::read_to_string(root().join(folder).join(file)).unwrap_or_default()
}

/// Every member of the workspace, by folder.
fn members() -> BTreeMap<String, Table> {
    let workspace: Table = read("", "Cargo.toml").parse().expect("Cargo.toml is TOML");
    let members = workspace["workspace"]["members"].as_array().expect("members is a list");
    let folders = members.iter().map(|member| member.as_str().expect("a member is a path"));
    folders
        .map(|folder| {
            let manifest = read(folder, "Cargo.toml").parse().expect("Cargo.toml is TOML");
            (folder.to_owned(), manifest)
        })
        .collect()
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a folder is readable").flatten() {
        let path = entry.path();
        let name = entry.file_name();
        let kind = entry.file_type().expect("an entry has a kind");
        let is_generated = name == "target" || name == "generated";
        if kind.is_dir() && !is_generated && !name.to_string_lossy().starts_with('.') {
            collect(&path, files);
        } else if kind.is_file() && path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}
