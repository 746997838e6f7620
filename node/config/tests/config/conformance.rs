//! Golden-file tests. Each numbered case in `tests/data` has its input, the expected configuration
//! and the expected diagnostics. `LEASEHOLD_REWRITE=1 cargo test` regenerates the expected files;
//! review the diff.

#![expect(clippy::unwrap_used, reason = "helpers of a test panic as the test would")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use leasehold_model::Config;
use leasehold_node_config::keepalived::{Included, Includes, Source};
use leasehold_node_config::{Diagnostic, document, keepalived};

#[test]
fn keepalived_files_become_one_configuration() {
    for case in cases("keepalived") {
        // `ds1.conf` is the file of ds1; `all.conf` is for every director.
        let texts: Vec<(String, String)> = inputs(&case, "conf");
        let nodes = texts.iter().map(|(file, text)| Source {
            node: file.strip_suffix(".conf").filter(|node| *node != "all"),
            file,
            text,
        });
        let sources: Vec<Source<'_>> = nodes.collect();
        let (config, diagnostics) = keepalived::to_config(&sources, &CaseIncludes(&case));
        compare(&case, config.as_ref(), &diagnostics);
    }
}

#[test]
fn toml_files_become_a_configuration() {
    for case in cases("toml") {
        let text = fs::read_to_string(case.join("input.toml")).unwrap();
        let (config, diagnostics) = document::parse_toml("input.toml", &text);
        compare(&case, config.as_ref(), &diagnostics);
    }
}

#[test]
fn the_keyword_documentation_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/keepalived.md");
    expect(&path, &keepalived::to_markdown());
}

#[test]
fn the_example_in_the_manual_has_no_diagnostics() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/configuration.md");
    let text = fs::read_to_string(path).unwrap();
    let example = text.split("```toml\n").nth(1).unwrap().split("```").next().unwrap();
    let (config, diagnostics) = document::parse_toml("reference/configuration.md", example);
    assert_eq!(diagnostics, vec![]);
    let config = config.unwrap();
    assert_eq!((config.virtual_servers.len(), config.sync_groups.len()), (2, 1));
}

#[test]
fn scripts_run_as_keepalived_script_on_a_machine_that_has_it() {
    struct Machine;
    impl Includes for Machine {
        fn include(&self, _from: &str, _pattern: &str) -> Result<Included, String> {
            Ok(Included::default())
        }
        fn has_user(&self, name: &str) -> bool {
            name == "keepalived_script"
        }
    }
    let text = "vrrp_instance A {\ninterface eth0\nvirtual_router_id 1\nnotify /bin/true\n}\n";
    let (config, _) = keepalived::to_config(&[Source { node: None, file: "a", text }], &Machine);
    assert_eq!(config.unwrap().global.alerts.script_user.as_deref(), Some("keepalived_script"));
}

#[test]
fn nftables_hints_use_keepalived_syntax() {
    let text = "virtual_server 10.0.0.1 80 {\nlb_algo lc\nlb_kind DR\n}\n";
    let source = Source { node: None, file: "a", text };
    let errors = keepalived::nftables_errors(&[source], &keepalived::NoIncludes);
    let hints: Vec<&str> = errors.iter().filter_map(|error| error.hint.as_deref()).collect();
    assert_eq!(hints.len(), 2, "{errors:?}");
    assert!(hints[0].starts_with("set lb_algo wrr") && !hints[1].contains('='), "{hints:?}");
}

/// Resolves includes from the `include` folder of a test case.
struct CaseIncludes<'a>(&'a Path);

impl Includes for CaseIncludes<'_> {
    fn include(&self, _from: &str, pattern: &str) -> Result<Included, String> {
        let (prefix, suffix) = pattern.split_once('*').unwrap_or((pattern, ""));
        let all = inputs(&self.0.join("include"), "inc");
        let matching = all.into_iter().filter(|(name, _)| {
            let name = format!("include/{name}");
            name.starts_with(prefix) && name.ends_with(suffix)
        });
        let files = matching.map(|(name, text)| (format!("include/{name}"), text)).collect();
        Ok(Included { files, skipped: Vec::new() })
    }
}

fn compare(case: &Path, config: Option<&Config>, diagnostics: &[Diagnostic]) {
    let lines: Vec<String> =
        diagnostics.iter().map(|diagnostic| format!("{diagnostic}\n")).collect();
    expect(&case.join("expected.txt"), &lines.concat());
    let Some(config) = config else {
        let expected = case.join("expected.toml");
        if is_rewriting() && expected.exists() {
            fs::remove_file(&expected).unwrap();
        }
        assert!(!expected.exists(), "{}: there is no configuration", case.display());
        return;
    };
    let text = document::to_toml(config);
    expect(&case.join("expected.toml"), &text);
    // Every imported configuration can be written as TOML and read again.
    let (again, _) = document::parse_toml("again", &text);
    assert_eq!(again.as_ref(), Some(config), "{}", case.display());
    assert_eq!(document::to_toml(&again.unwrap()), text, "{}", case.display());
}

fn expect(path: &Path, actual: &str) {
    if is_rewriting() {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, actual).unwrap();
        return;
    }
    let expected = fs::read_to_string(path).unwrap_or_default();
    assert!(
        expected == actual,
        "{} is out of date\n--- expected\n{expected}\n--- actual\n{actual}\n\
         if the actual text is right: LEASEHOLD_REWRITE=1 cargo test -p leasehold-node-config",
        path.display()
    );
}

fn is_rewriting() -> bool {
    std::env::var_os("LEASEHOLD_REWRITE").is_some()
}

fn cases(kind: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(kind);
    let mut cases: Vec<PathBuf> =
        fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    cases.sort();
    assert!(!cases.is_empty(), "no cases in {}", folder.display());
    cases
}

fn inputs(case: &Path, extension: &str) -> Vec<(String, String)> {
    let Ok(entries) = fs::read_dir(case) else { return Vec::new() };
    let files = entries.map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|own| own == extension));
    let named: BTreeMap<String, String> = files
        .map(|path| {
            let name = path.file_name().unwrap().to_str().unwrap().to_owned();
            (name, fs::read_to_string(&path).unwrap())
        })
        .collect();
    named.into_iter().collect()
}
