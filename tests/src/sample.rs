//! Samples of real output in the manual. A sample is a `console` block after the line
//! `<!-- sample: NAME -->`, with a command and its output. `LEASEHOLD_REWRITE=1` rewrites the samples
//! that differ.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Mutex;

use regex::Regex;

use crate::root;

/// What differs between two runs, and what replaces it in a comparison.
const VARYING: [(&str, &str); 10] = [
    (r"\d{4}-\d\d-\d\d", "DATE"),
    (r"\d\d:\d\d:\d\d", "TIME"),
    (r"(about )?\b\d+(\.\d+)? ?(ms|s)\b", "DURATION"),
    (r"\b(term|revision|epoch) \d+", "$1 NUMBER"),
    (r"\b[0-9a-f]{16}\b", "ID"),
    (r"\d+ +(director|witness) ", "ID $1 "),
    (r"(:7400 +)\d+\.\d+\.\d+\S*", "${1}VERSION"),
    (r"Raft leader \S+", "Raft leader NAME"),
    // The width of a column depends on its cells.
    (r" +", " "),
    (r" $", ""),
];

pub struct Sample {
    page: PathBuf,
    name: &'static str,
    varying: Vec<(Regex, &'static str)>,
}

impl Sample {
    /// The sample `name` on `page`, whose path starts at the workspace's root.
    pub fn new(page: &str, name: &'static str) -> Self {
        let sample = Self { page: root().join(page), name, varying: Vec::new() };
        VARYING.iter().rfold(sample, |sample, (pattern, mask)| sample.masking(pattern, mask))
    }

    /// Also replaces `pattern` by `mask` in comparisons, before the earlier patterns.
    #[must_use]
    pub fn masking(mut self, pattern: &str, mask: &'static str) -> Self {
        self.varying.insert(0, (Regex::new(pattern).expect("a pattern"), mask));
        self
    }

    /// What follows `leasehold` in the sample's line for the shell.
    pub fn arguments(&self) -> String {
        let (page, output) = self.read();
        let command = page[..output.start].lines().next_back().expect("a command");
        command.strip_prefix("$ leasehold ").expect("a command of Leasehold").to_owned()
    }

    pub fn matches(&self, output: &str) -> bool {
        let (page, shown) = self.read();
        self.masked(&page[shown]) == self.masked(output)
    }

    /// Asserts that the sample shows `output`, or rewrites it.
    pub fn assert_shows(&self, output: &str) {
        // Several tests have samples on one page.
        static WRITING: Mutex<()> = Mutex::new(());
        let _turn = WRITING.lock();
        let (mut page, shown) = self.read();
        if std::env::var_os("LEASEHOLD_REWRITE").is_some() && !self.matches(output) {
            page.replace_range(shown, &format!("{}\n", output.trim_end()));
            return fs::write(&self.page, page).expect("the page");
        }
        assert_eq!(
            self.masked(&page[shown]),
            self.masked(output),
            "the sample {:?} in {} is out of date; if this is right, set LEASEHOLD_REWRITE=1:\n{output}",
            self.name,
            self.page.display()
        );
    }

    /// The page, and the place of the sample's output in it.
    fn read(&self) -> (String, Range<usize>) {
        let page = fs::read_to_string(&self.page).expect("the page");
        let block = format!(r"(?s)<!-- sample: {} -->\n```console\n[^\n]*\n(.*?)```", self.name);
        let found = Regex::new(&block).expect("a pattern").captures(&page);
        let output = found.and_then(|parts| parts.get(1)).expect(self.name).range();
        (page, output)
    }

    /// The masked lines are sorted, because members are listed in the order in which they joined.
    fn masked(&self, text: &str) -> Vec<String> {
        let mask = |line: &str| {
            let replace = |line: String, (pattern, mask): &(Regex, &str)| {
                pattern.replace_all(&line, *mask).into()
            };
            self.varying.iter().fold(line.to_owned(), replace)
        };
        let mut lines: Vec<_> = text.trim_end().lines().map(mask).collect();
        lines.sort();
        lines
    }
}
