//! No code may ask for a log format that every peer reads.

use crate::{collect, first_word, read, report, root};

/// Names each format that a check may ask for.
const FORMATS: &str = "raft/core/src/state/format.rs";
/// The formats of settings, and the rules by which old logs are replayed.
const SETTING_FORMATS: &str = "raft/core/src/state/config_format.rs";
const REPLAY: &str = "raft/core/src/state/replay.rs";

/// After `OLDEST_PEER` is raised, this lists the checks that can go.
#[test]
fn nothing_asks_for_a_format_that_every_peer_reads() {
    let formats = read("", FORMATS);
    let mut files = Vec::new();
    for folder in ["node", "raft", "proto", "dataplane"] {
        collect(&root().join(folder), &mut files);
    }
    let mut faults = Vec::new();
    for file in files {
        let path = file.strip_prefix(root()).expect("found below the root").display().to_string();
        faults.extend(format_faults(&formats, &path, &read("", &path)));
    }
    report(&faults);
}

/// Finds the formats up to `OLDEST_PEER` that a file names or compares with. `formats` is the text of
/// `FORMATS`. A comparison with `OLDEST_PEER` itself belongs to the refusal of older members.
fn format_faults(formats: &str, path: &str, text: &str) -> Vec<String> {
    let value_of = |word: &str| {
        let defined = formats.split_once(&format!("const {word}: u8 = "));
        defined.map_or(word, |(_, rest)| first_word(rest)).parse::<u8>().ok()
    };
    let oldest = value_of("OLDEST_PEER").expect("the format of the oldest peer");
    if path == REPLAY || path.contains("/tests/") || path.ends_with("/tests.rs") {
        return Vec::new();
    }
    let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let mut faults = Vec::new();
    for (number, line) in (1..).zip(product.lines()) {
        let after = |mark: String| Vec::from_iter(line.split(&mark).skip(1).map(first_word));
        let marks = ["format", "format()"]
            .map(|left| ["<", "<=", ">", ">="].map(|sign| format!("{left} {sign} ")));
        let mut named = Vec::from_iter(marks.into_iter().flatten().flat_map(after));
        if path == FORMATS {
            named.extend(after("const ".into()).into_iter().filter(|name| *name != "FORMAT"));
        } else if path == SETTING_FORMATS {
            named.extend(after(": ".into()).into_iter().filter(|word| value_of(word).is_some()));
        }
        // A constant that `FORMATS` lacks may have any value.
        let is_old = |word: &&str| match value_of(word) {
            Some(format) => format <= oldest && !["OLDEST_PEER", "FORMAT"].contains(word),
            None => path != FORMATS && word.starts_with(char::is_uppercase),
        };
        faults.extend(named.into_iter().filter(is_old).map(|word| {
            format!(
                "{path}:{number}: {word} is no format after {oldest} in {FORMATS}, and every peer \
                 reads the earlier ones; delete this check, or move it to {REPLAY} if stored data \
                 depends on it"
            )
        }));
    }
    faults
}

#[test]
fn a_check_for_a_format_that_every_peer_reads_is_found() {
    let formats = "const OLDEST_PEER: u8 = 12;\nconst OLD: u8 = 12;\nconst NEW: u8 = 13;";
    let faults = |path, text| format_faults(formats, path, text).len();
    for old in ["state.common_format() >= OLD", "member.format < 11", "format >= UNLISTED"] {
        assert_eq!([faults("node/x.rs", old), faults(REPLAY, old)], [1, 0], "{old}");
    }
    assert_eq!(faults("node/x.rs", "common_format() < NEW || format < OLDEST_PEER"), 0);
    assert_eq!(faults(FORMATS, formats), 1);
    assert_eq!(faults(SETTING_FORMATS, "Global { tickle: 11, check: 12, grace: 13 }"), 2);
}
