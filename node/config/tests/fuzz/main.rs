//! Feeds mutated test data to the keepalived.conf and TOML parsers. Neither may panic, hang, use
//! unbounded memory, or refuse input without a diagnostic.
//!
//! By default it runs briefly.
//! `FUZZ_SECONDS=600 cargo test --profile lab --test fuzz -- --ignored --nocapture` runs for that
//! much CPU time, prints statistics, and saves each parser's slowest and most memory-hungry input.
//! `FUZZ_SEED` sets the seed; `FUZZ_INPUT=FILE` replays one saved input.

#![expect(clippy::unwrap_used, reason = "helpers of a test panic as the test would")]
#![expect(clippy::disallowed_methods, reason = "it runs for a given time, unlike the core")]

mod measure;
mod mutate;

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_node_config::keepalived::{self, Included, Includes, Source};
use leasehold_node_config::{Diagnostic, document};
use leasehold_random::Random;
use leasehold_random::fuzz::setting;
use measure::{Records, Watchdog, peak, spent};
use mutate::Texts;

/// The CPU time allowed for one input in an unoptimized build.
const MOST_TIME: Duration = Duration::from_secs(8);
/// The peak memory allowed for one input, in KiB.
const MOST_MEMORY: u64 = 640 << 10;

/// Resolves an include to files of the corpus, sometimes to the including file itself.
struct CorpusIncludes<'a>(&'a Texts);

impl Includes for CorpusIncludes<'_> {
    fn include(&self, from: &str, pattern: &str) -> Result<Included, String> {
        let sum: usize = pattern.bytes().map(usize::from).sum();
        let skipped = vec![(pattern.to_owned(), "a directory".to_owned())];
        match sum % 5 {
            0 => {
                let files = vec![(from.to_owned(), "include itself".to_owned())];
                Ok(Included { files, skipped: Vec::new() })
            }
            1 => Ok(Included::default()),
            2 => Err("no such file".to_owned()),
            3 => Ok(Included { files: Vec::new(), skipped }),
            _ => {
                let text = &self.0.conf[sum % self.0.conf.len()];
                let files =
                    vec![(pattern.to_owned(), text.clone()), ("b".to_owned(), text.clone())];
                Ok(Included { files, skipped })
            }
        }
    }
}

fn check(config: Option<&leasehold_model::Config>, diagnostics: &[Diagnostic]) {
    let errors = diagnostics.iter().any(Diagnostic::is_error);
    assert!(config.is_some() != errors, "a configuration, or an error");
    for diagnostic in diagnostics {
        assert!(!diagnostic.message.is_empty());
        // `marked` must not panic if the diagnostic's position is outside the given text.
        let _ = diagnostic.marked("a\tb");
    }
    let Some(config) = config else { return };
    let written = document::to_toml(config);
    let (again, reported) = document::parse_toml("again", &written);
    assert_eq!(again.as_ref(), Some(config), "{reported:?}\n{written}");
}

fn run(texts: &Texts, text: &str, toml: bool) {
    if toml {
        let (config, diagnostics) = document::parse_toml("a.toml", text);
        check(config.as_ref(), &diagnostics);
        return;
    }
    let sources = [
        Source { node: Some("ds1"), file: "ds1.conf", text },
        Source { node: Some("ds2"), file: "ds2.conf", text },
    ];
    let (config, diagnostics) = keepalived::to_config(&sources[..1], &CorpusIncludes(texts));
    check(config.as_ref(), &diagnostics);
    if config.is_some() {
        // Two nodes with the same text must merge, or give a diagnostic.
        let (config, diagnostics) = keepalived::to_config(&sources, &CorpusIncludes(texts));
        check(config.as_ref(), &diagnostics);
    }
}

/// The result and cost of one input.
struct Outcome {
    panicked: bool,
    took: Duration,
    memory: u64,
}

fn measured(texts: &Texts, text: &str, toml: bool) -> Outcome {
    let start = spent();
    let outcome = catch_unwind(AssertUnwindSafe(|| run(texts, text, toml)));
    Outcome { panicked: outcome.is_err(), took: spent() - start, memory: peak() }
}

#[test]
#[ignore = "slow"]
fn no_mutation_breaks_a_parser() {
    let texts = Texts::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data"));
    if let Ok(path) = std::env::var("FUZZ_INPUT") {
        let text = fs::read_to_string(&path).unwrap();
        let Outcome { panicked, took, memory } = measured(&texts, &text, path.ends_with(".toml"));
        println!("{path}: {took:?}, {memory} KiB");
        assert!(!panicked);
        return;
    }
    let seed = setting("FUZZ_SEED").unwrap_or(1);
    let long = setting("FUZZ_SECONDS");
    let limit = Duration::from_secs(long.unwrap_or(4));
    let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("fuzz-{seed}"));
    let mut random = Random::new(seed);
    let (begun, mut executions) = (spent(), [0u64; 2]);
    let mut records = Records::new(folder.clone(), long.is_some());
    let watchdog = Watchdog::new(folder.clone(), MOST_TIME * 2);
    let before = peak();
    while spent() - begun < limit {
        let round: u64 = executions.iter().sum();
        let toml = round % 4 == 3;
        let text = texts.mutated(&mut random, toml);
        watchdog.begins(toml, &text);
        let Outcome { panicked, took, memory } = measured(&texts, &text, toml);
        executions[usize::from(toml)] += 1;
        records.note(toml, &text, took, memory);
        if panicked || took > MOST_TIME || memory > before + MOST_MEMORY {
            let kept = measure::keep(&folder, "failed", toml, &text);
            panic!("seed {seed}, round {round}: {took:?}, {memory} KiB; the input is {kept}");
        }
    }
    let [conf, toml] = executions;
    let (took, total) = (spent() - begun, conf + toml);
    println!(
        "seed {seed}: {total} executions in {took:.0?}: {conf} keepalived.conf, {toml} TOML; \
         memory before: {before} KiB\n{records}"
    );
    assert!(conf > 10 && toml > 3, "{executions:?}");
}
