//! Compares the keyword table with `data/keywords.txt`, an independent list of keepalived's
//! keywords, so that a lost or invented row is noticed.

#![expect(clippy::unwrap_used, reason = "helpers of a test panic as the test would")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use leasehold_node_config::keepalived::{self, Keyword, NoIncludes, Source, Status};

/// The keywords of `data/keywords.txt`, by block.
fn list() -> BTreeMap<String, BTreeSet<String>> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/keywords.txt");
    let text = fs::read_to_string(path).unwrap();
    let mut blocks: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut block = String::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        match line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            Some(name) => name.clone_into(&mut block),
            None => blocks
                .entry(block.clone())
                .or_default()
                .extend(line.split_whitespace().map(str::to_owned)),
        }
    }
    blocks.remove("");
    blocks
}

#[test]
fn every_keyword_has_a_row_in_each_of_its_blocks() {
    let rows: BTreeSet<(String, &str)> =
        keepalived::keywords().map(|row| (row.block.to_string(), row.name)).collect();
    let mut missing = Vec::new();
    for (block, names) in list() {
        for name in names.iter().filter(|name| !rows.contains(&(block.clone(), name.as_str()))) {
            missing.push(format!("{name} in {block}"));
        }
    }
    assert!(missing.is_empty(), "keywords without a row: {missing:#?}");
}

/// Every row must name a keyword from keepalived or its manual, or an option of an address, route
/// or rule.
#[test]
fn every_row_is_a_real_keyword() {
    let list = list();
    let of_the_manual =
        ["state_dump_file_location", "stats_dump_file_location", "json_dump_file_location"];
    let words = ["virtual_ipaddress", "virtual_routes", "virtual_rules"];
    for Keyword { name, block, .. } in keepalived::keywords() {
        let block = block.to_string();
        if words.contains(&block.as_str()) || of_the_manual.contains(&name) {
            continue;
        }
        let known = list.get(&block).is_some_and(|names| names.contains(name));
        assert!(known, "`{name}` is not a keyword of {block}");
    }
}

/// Covers the top level and `global_defs`. Every unsupported keyword must give a warning with the
/// note from its row. No keyword of the table may be reported as unknown.
#[test]
fn ignored_keywords_are_reported_with_the_reason() {
    for keyword in keepalived::keywords() {
        let (name, note) = (keyword.name, keyword.note);
        let text = match keyword.block.to_string().as_str() {
            "the root of the file" => format!("{name} x\n"),
            "global_defs" => format!("global_defs {{\n{name} x\n}}\n"),
            _ => continue,
        };
        let source = Source { node: Some("ds1"), file: "a.conf", text: &text };
        let (_, reported) = keepalived::to_config(&[source], &NoIncludes);
        let reported: Vec<String> = reported.iter().map(ToString::to_string).collect();
        let unknown = reported.iter().any(|message| message.contains("unknown keyword"));
        assert!(!unknown, "{name}: {reported:?}");
        let is_warned = reported
            .iter()
            .any(|message| message.contains(&format!("`{name}`")) && message.contains(note));
        match keyword.status {
            Status::Supported => assert!(!is_warned, "{name}: {reported:?}"),
            Status::NotYet | Status::NotApplicable => assert!(is_warned, "{name}: {reported:?}"),
        }
    }
}
