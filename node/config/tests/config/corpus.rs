//! Compares the result and diagnostics of importing each file in `data/corpus` with `verdicts.txt`.
//! `LEASEHOLD_REWRITE=1` regenerates that file; review the diff.

#![expect(clippy::unwrap_used, reason = "helpers of a test panic as the test would")]

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use leasehold_node_config::document;
use leasehold_node_config::keepalived::{self, Included, Includes, Source};

/// The most diagnostics recorded per file.
const SHOWN: usize = 12;

/// Matches no include: the corpus files stand alone.
struct NoMatches;

impl Includes for NoMatches {
    fn include(&self, _from: &str, _pattern: &str) -> Result<Included, String> {
        Ok(Included::default())
    }
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/corpus")
}

fn files() -> Vec<PathBuf> {
    let all = fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().path());
    let mut all: Vec<PathBuf> =
        all.filter(|path| path.extension().is_some_and(|own| own == "conf")).collect();
    all.sort();
    all
}

fn verdict(path: &Path) -> String {
    let name = path.file_name().unwrap().to_str().unwrap();
    // Decode lossily like the CLI, so that invalid UTF-8 is reported with its position.
    let text = String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned();
    let source = Source { node: Some("ds1"), file: name, text: &text };
    let (config, diagnostics) = keepalived::to_config(&[source], &NoMatches);
    let mut out = format!("# {name}: ");
    match &config {
        Some(config) => {
            let vips: usize =
                config.instances.values().map(|instance| instance.virtual_ipaddress.len()).sum();
            let real: usize =
                config.virtual_servers.iter().map(|server| server.real_servers.len()).sum();
            let (instances, servers) = (config.instances.len(), config.virtual_servers.len());
            let _ = writeln!(
                out,
                "taken: {instances} instances, {vips} VIPs, {servers} virtual servers, {real} real \
                 servers"
            );
            let written = document::to_toml(config);
            let (again, reported) = document::parse_toml("again", &written);
            assert_eq!(again.as_ref(), Some(config), "{name}: {reported:?}");
        }
        None => {
            let errors = diagnostics.iter().filter(|diagnostic| diagnostic.is_error()).count();
            assert!(errors > 0, "{name} is refused without an error");
            let _ = writeln!(out, "refused: {errors} errors");
        }
    }
    for diagnostic in diagnostics.iter().take(SHOWN) {
        let _ = writeln!(out, "{diagnostic}");
    }
    if diagnostics.len() > SHOWN {
        let _ = writeln!(out, "and {} more", diagnostics.len() - SHOWN);
    }
    out.push('\n');
    out
}

#[test]
fn every_corpus_file_gives_the_expected_result() {
    let files = files();
    assert!(files.len() >= 60, "{} files", files.len());
    let verdicts: String = files.iter().map(|path| verdict(path)).collect();
    let path = folder().join("verdicts.txt");
    if std::env::var_os("LEASEHOLD_REWRITE").is_some() {
        fs::write(&path, verdicts).unwrap();
        return;
    }
    let stored = fs::read_to_string(&path).unwrap_or_default();
    for (stored, now) in stored.split("\n# ").zip(verdicts.split("\n# ")) {
        assert_eq!(stored, now);
    }
    assert!(stored == verdicts, "{} does not list every file", path.display());
}
