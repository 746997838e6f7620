//! What a source file may contain, and how long it may be.

use std::fs;

use crate::{collect, report, root};

/// The command types of the lease protocol's inner state machines. Only the code in `DRIVE_INNER`
/// may use these types, because a second driver loop would diverge from the product's loop.
const INNER: [&str; 1] = ["HolderCommand"];
const DRIVE_INNER: [&str; 3] = ["raft/core/", "node/core/", "jepsen/model/src/"];

/// The usual names of the product's messages, and the ways to look at their words. The rule can't see
/// a message under another name.
const MESSAGES: [&str; 6] =
    ["message()", ".message", "reason", "remedy", "refusal", "error.to_string()"];
const MATCHES: [&str; 7] = [
    ".contains(",
    ".starts_with(",
    ".ends_with(",
    ".strip_prefix(",
    ".split_once(",
    ".find(\"",
    " == \"",
];
/// The first reads the phrases of released versions, and the second the errors of the TOML parser.
const READ_MESSAGES: [&str; 2] =
    ["proto/model/src/phrases.rs", "node/config/src/document/syntax.rs"];

const LINES_MAX: usize = 500;

/// Text that no source file may contain, and what to do instead.
const LEFTOVERS: [(&str, &str); 9] = [
    ("todo!(", "implement it, or remove the code that needs it"),
    ("unimplemented!(", "implement it, or remove the code that needs it"),
    ("#[ignore]", "say what the test needs, or that it is slow; `.ci/run` then runs it"),
    ("FIXME", "fix it, or describe the limitation in the manual"),
    ("dbg!(", "log with tracing instead"),
    ("unbounded_channel", "use a bounded channel, and handle the case that it is full"),
    ("mpsc::channel()", "use the bounded sync_channel instead"),
    ("cfg(feature = \"test", "remove the feature; tests must run the same build as users"),
    ("allow(unsafe_code", "use `expect` with a reason, only in the module that needs it"),
];

#[test]
fn sources_follow_the_project_rules() {
    let mut files = Vec::new();
    collect(&root(), &mut files);
    assert!(files.len() > 20, "the sources were not found");
    let mut faults = Vec::new();
    for file in files {
        let path = file.strip_prefix(root()).expect("found below the root").display().to_string();
        // This file has to contain the text that it forbids.
        if path != "tests/tests/tidy/sources.rs" {
            let text = fs::read_to_string(&file).expect("a source is readable text");
            faults.extend(source_faults(&path, &text));
        }
        if file.with_extension("").is_dir() {
            faults.push(format!("{path}: has a folder of its name; move it there, as mod.rs"));
        }
    }
    report(&faults);
}

fn source_faults(path: &str, text: &str) -> Vec<String> {
    let mut faults = Vec::new();
    if !text.starts_with("//!") {
        faults.push(format!("{path}:1: start the file with a `//!` comment on its purpose"));
    }
    let length = text.lines().count();
    if length > LINES_MAX {
        faults.push(format!(
            "{path}: has {length} lines, and the limit is {LINES_MAX}; split the file"
        ));
    }
    let unsafe_belongs_here = path.starts_with("dataplane/fence/") || path.ends_with("/sys.rs");
    let is_product = !path.starts_with("jepsen/") && !path.starts_with("tests/");
    let mut in_tests = path.contains("/tests/") || path.ends_with("/tests.rs");
    let mut gated = false;
    let mut explained = false;
    for (number, line) in (1..).zip(text.lines()) {
        // Only an inline test module starts test code. `mod tests;` does not.
        in_tests |= gated && line.starts_with("mod ") && line.ends_with('{');
        gated = line == "#[cfg(test)]";
        for (leftover, instead) in LEFTOVERS {
            if line.contains(leftover) {
                faults.push(format!("{path}:{number}: `{leftover}` is not allowed; {instead}"));
            }
        }
        if let Some(inner) = INNER.iter().find(|inner| line.contains(*inner))
            && !DRIVE_INNER.iter().any(|folder| path.starts_with(folder))
        {
            faults.push(format!(
                "{path}:{number}: `{inner}` is not allowed here; use `Leader` or `Member` instead"
            ));
        }
        if line.contains("expect(unsafe_code") && !unsafe_belongs_here {
            faults.push(format!(
                "{path}:{number}: unsafe code is only allowed in dataplane/fence or in a sys.rs"
            ));
        }
        let reads =
            |message: &&str| MATCHES.iter().any(|way| line.contains(&format!("{message}{way}")));
        if is_product && !in_tests && !READ_MESSAGES.contains(&path) && MESSAGES.iter().any(reads) {
            faults.push(format!(
                "{path}:{number}: do not decide by a message's words; give the refusal a \
                 `RefusalCode`, or the condition a tag or a subject"
            ));
        }
        if line.contains("catch_unwind") && !in_tests && !path.starts_with("jepsen/") {
            faults.push(format!(
                "{path}:{number}: `catch_unwind` has no effect, because panics do not unwind; see \
                 node/daemon/src/support/panics.rs"
            ));
        }
        if in_tests && line.contains("sleep(") && !explained {
            faults.push(format!(
                "{path}:{number}: a test may not sleep without a reason; wait for the event \
                 instead, or give the reason in a `// Sleeps ...` comment on the line above"
            ));
        }
        explained = line.trim_start().starts_with("// Sleeps ");
    }
    faults
}

#[test]
fn a_second_loop_around_the_inner_machines_is_found() {
    let text = "//! A loop.\nuse leasehold_raft::lease::HolderCommand;\n";
    assert_eq!(source_faults("jepsen/sim/src/holding.rs", text).len(), 1);
    assert_eq!(source_faults("node/core/src/lease/member/mod.rs", text).len(), 0);
}

#[test]
fn a_decision_by_the_words_of_a_message_is_found() {
    let text = "//! x\nif first.remedy.contains(\"recover\") {}\nstatus.message().ends_with(X)\n";
    assert_eq!(source_faults("node/core/src/x.rs", text).len(), 2);
    assert_eq!(source_faults("proto/model/src/phrases.rs", text).len(), 0);
    assert_eq!(source_faults("node/core/src/tests.rs", text).len(), 0);
}

#[test]
fn a_product_that_catches_panics_is_found() {
    let text = "//! x\nuse std::panic::catch_unwind;\n";
    assert_eq!(source_faults("raft/src/store/writer.rs", text).len(), 1);
    assert_eq!(source_faults("raft/src/store/tests/damage.rs", text).len(), 0);
}

#[test]
fn every_forbidden_word_is_found() {
    for (leftover, _) in LEFTOVERS {
        let text = format!("//! x\n{leftover}");
        assert_eq!(source_faults("x/src/y.rs", &text).len(), 1, "{leftover}");
    }
    let text = "//! x\n#![expect(unsafe_code, reason = \"y\")]";
    assert_eq!(source_faults("node/src/y.rs", text).len(), 1);
    assert_eq!(source_faults("dataplane/fence/src/y.rs", text).len(), 0);
}

#[test]
fn a_missing_module_comment_a_long_file_and_a_sleeping_test_are_found() {
    assert_eq!(source_faults("x/src/y.rs", "use x;").len(), 1);
    let long = "//! x\n".repeat(LINES_MAX + 1);
    assert_eq!(source_faults("x/src/y.rs", &long).len(), 1);
    let sleeping = "//! x\nfn f() {\n    sleep(1);\n}\n";
    assert_eq!(source_faults("x/src/y.rs", sleeping).len(), 0);
    assert_eq!(source_faults("x/tests/y.rs", sleeping).len(), 1);
    let explained = "//! x\nfn f() {\n    // Sleeps as a slow disk does.\n    sleep(1);\n}\n";
    assert_eq!(source_faults("x/tests/y.rs", explained).len(), 0);
    let inner = "//! x\n#[cfg(test)]\nmod tests {\n    sleep(1);\n}\n";
    assert_eq!(source_faults("x/src/y.rs", inner).len(), 1);
    let beside = "//! x\n#[cfg(test)]\nmod tests;\nfn f() {\n    sleep(1);\n}\n";
    assert_eq!(source_faults("x/src/y.rs", beside).len(), 0);
}
