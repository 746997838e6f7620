//! Compares the diagnostics for invalid documents with `data/bad.txt`, exactly as an operator sees
//! them. `LEASEHOLD_REWRITE=1` regenerates the expected text; review the diff.

#![expect(clippy::unwrap_used, reason = "helpers of a test panic as the test would")]

use std::fmt::Write;
use std::fs;
use std::path::Path;

use leasehold_node_config::keepalived::{self, NoIncludes, Source};
use leasehold_node_config::{Diagnostic, document};

/// A case in `data/bad.txt`. The document follows `=== NAME`, and its diagnostics follow `---`.
struct Case<'a> {
    name: &'a str,
    text: &'a str,
}

fn cases(all: &str) -> Vec<Case<'_>> {
    let parts = all.split("=== ").skip(1);
    let lengths = |part: &'_ str| -> Option<(usize, usize)> {
        let (name, rest) = part.split_once('\n')?;
        Some((name.len(), rest.find("---\n").unwrap_or(rest.len())))
    };
    let cases = parts.map(|part| {
        let (name, end) = lengths(part).unwrap();
        Case { name: &part[..name], text: &part[name + 1..][..end] }
    });
    cases.collect()
}

fn diagnostics_of(case: &Case<'_>) -> Vec<Diagnostic> {
    let (config, diagnostics) = if case.name.ends_with(".toml") {
        document::parse_toml(case.name, case.text)
    } else {
        let source = Source { node: Some("ds1"), file: case.name, text: case.text };
        keepalived::to_config(&[source], &NoIncludes)
    };
    assert!(config.is_none(), "{} has no fault", case.name);
    diagnostics
}

#[test]
fn every_error_is_reported_in_one_run_with_its_position() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/bad.txt");
    let stored = fs::read_to_string(&path).unwrap();
    let cases = cases(&stored);
    assert!(cases.len() >= 40, "{} documents", cases.len());
    let mut now = String::new();
    for case in &cases {
        let _ = write!(now, "=== {}\n{}---\n", case.name, case.text);
        let diagnostics = diagnostics_of(case);
        for diagnostic in &diagnostics {
            let _ = writeln!(now, "{}", diagnostic.marked(case.text));
        }
        let errors: Vec<&Diagnostic> =
            diagnostics.iter().filter(|diagnostic| diagnostic.is_error()).collect();
        assert!(!errors.is_empty(), "{}", case.name);
        // Every error has a position. An error about a missing setting points at the enclosing
        // block.
        assert!(errors.iter().all(|error| error.place.is_some()), "{}: {errors:?}", case.name);
        now.push('\n');
    }
    if std::env::var_os("LEASEHOLD_REWRITE").is_some() {
        fs::write(&path, now).unwrap();
        return;
    }
    for (stored, now) in stored.split("=== ").zip(now.split("=== ")) {
        assert_eq!(stored, now);
    }
}
