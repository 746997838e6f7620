//! Resolves `include` and its stricter variants to files, and reports those that are missing.

use serde::{Deserialize, Serialize};

use super::lex::Char;
use crate::keepalived::report::Report;

/// The directory entries that an include pattern matches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Included {
    /// Name and text of each file, sorted by name.
    pub files: Vec<(String, String)>,
    /// Name and description, such as `a directory`, of each match that can't be included.
    pub skipped: Vec<(String, String)>,
}

/// Reads included files and looks up users for the importer, which does no I/O itself.
pub trait Includes {
    /// Returns the files that match `pattern`. The pattern is a glob without braces, and is
    /// relative to the directory of `from`.
    ///
    /// # Errors
    /// If a file can't be read.
    fn include(&self, from: &str, pattern: &str) -> Result<Included, String>;

    /// Whether a user of this name exists on the machine that the files are read from.
    fn has_user(&self, _name: &str) -> bool {
        false
    }

    /// What keepalived on that node compares `@id` with, if that is known. The default is the node's name.
    fn config_id(&self, _node: &str) -> Option<&str> {
        None
    }
}

/// Refuses every include; for text that does not come from a file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoIncludes;

impl Includes for NoIncludes {
    fn include(&self, _from: &str, _pattern: &str) -> Result<Included, String> {
        Err("includes are not available, because this text was not read from a file".to_owned())
    }
}

/// The most patterns that the braces in one line may expand to.
const MAX_PATTERNS: usize = 1000;
/// The limit on the total size of the files that one line includes.
const MAX_BYTES: usize = 16 << 20;

/// With these keywords, a wildcard that matches nothing is an error. keepalived's `includem` is
/// less strict: it fails only if the directory is missing.
const STRICT: [&str; 3] = ["includem", "includew", "includea"];

/// Splits an include line into keyword and pattern; `None` for any other line.
pub(super) fn parse(line: &[Char]) -> Option<(String, String)> {
    let text: String = line.iter().map(|ch| ch.c).collect();
    let (keyword, pattern) = text.split_once(char::is_whitespace)?;
    let names = ["include", "includer", "includem", "includew", "includeb", "includea"];
    let pattern = pattern.trim().trim_matches('"');
    names.contains(&keyword).then(|| (keyword.to_owned(), pattern.to_owned()))
}

/// The name and text of each file that the line includes. A file matched twice is returned twice.
/// Missing and unreadable files are reported.
pub(super) fn files(
    line: &[Char],
    (keyword, pattern): &(String, String),
    includes: &dyn Includes,
    report: &mut Report,
) -> Vec<(String, String)> {
    let at = line.first().map(|first| first.at).unwrap_or_default();
    let from = report.name(at.file).to_owned();
    let patterns = braces(pattern);
    let Some(patterns) = patterns.filter(|all| all.len() <= MAX_PATTERNS) else {
        let message = format!("`{keyword} {pattern}` expands to more than {MAX_PATTERNS} patterns");
        report.error(at, message, "use fewer alternatives in braces");
        return Vec::new();
    };
    let several = patterns.len() > 1;
    let mut all = Vec::new();
    let mut bytes = 0;
    for glob in patterns {
        let wild = glob.contains(['*', '?', '[']);
        match includes.include(&from, &glob) {
            Ok(Included { files, skipped }) if files.is_empty() && skipped.is_empty() => {
                let message = format!("no file matches `{keyword} {glob}`");
                // An alternative in braces may be missing, except with `includeb` and `includea`.
                let may_miss = if wild { !STRICT.contains(&keyword.as_str()) } else { several };
                let checked = ["includeb", "includea"].contains(&keyword.as_str());
                if may_miss && !(several && checked) {
                    report.warn(
                        at,
                        message,
                        "check the path; keepalived would ignore this line without a warning",
                    );
                } else {
                    report.error(at, message, "correct the path, or remove the line");
                }
            }
            Ok(Included { files, skipped }) => {
                bytes += files.iter().map(|(_, text)| text.len()).sum::<usize>();
                if bytes > MAX_BYTES {
                    let message = format!(
                        "the files of `{keyword} {pattern}` have more than {MAX_BYTES} bytes"
                    );
                    report.error(at, message, "include fewer or smaller files");
                    return Vec::new();
                }
                all.extend(files);
                for (name, what) in skipped {
                    let message = format!("`{keyword} {glob}` skips {name}: it is {what}");
                    if keyword == "include" && (wild || several) {
                        report.warn(at, message, "keepalived skips it too");
                    } else {
                        let hint =
                            "an included file must be a regular file, and must not be executable";
                        report.error(at, message, hint);
                    }
                }
            }
            Err(why) => {
                let message = format!("`{keyword} {glob}` can't be read: {why}");
                report.error(at, message, "replace the line with the file's content, or remove it");
            }
        }
    }
    all
}

/// Expands braces like a shell: `a{b,c{d,e}}f` gives `abf`, `acdf`, `acef`. Returns `None` beyond
/// `MAX_PATTERNS`.
fn braces(pattern: &str) -> Option<Vec<String>> {
    let mut open = vec![pattern.to_owned()];
    let mut done = Vec::new();
    while let Some(partial) = open.pop() {
        if open.len() + done.len() > MAX_PATTERNS {
            return None;
        }
        match first_group(&partial) {
            Some((start, end, parts)) => {
                let whole = |part: &&str| format!("{}{part}{}", &partial[..start], &partial[end..]);
                open.extend(parts.iter().rev().map(whole));
            }
            None => done.push(partial),
        }
    }
    Some(done)
}

/// The start, end and alternatives of the first `{a,b}` group.
fn first_group(text: &str) -> Option<(usize, usize, Vec<&str>)> {
    let start = text.find('{')?;
    let mut depth = 0;
    let mut parts = Vec::new();
    let mut from = start + 1;
    for (index, c) in text.char_indices().skip_while(|(index, _)| *index < start) {
        match c {
            '{' => depth += 1,
            ',' if depth == 1 => {
                parts.push(&text[from..index]);
                from = index + 1;
            }
            '}' if depth == 1 => {
                parts.push(&text[from..index]);
                return Some((start, index + 1, parts));
            }
            '}' => depth -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keepalived::syntax::lex;

    /// A directory with a text file, a subdirectory and an executable.
    struct Folder;

    impl Includes for Folder {
        fn include(&self, _from: &str, pattern: &str) -> Result<Included, String> {
            let skipped = |name: &str, what: &str| (name.to_owned(), what.to_owned());
            let all = match pattern {
                "d/*" => Included {
                    files: vec![("d/a".to_owned(), "text".to_owned())],
                    skipped: vec![skipped("d/b", "a directory"), skipped("d/c", "executable")],
                },
                "d/b" => Included { files: vec![], skipped: vec![skipped("d/b", "a directory")] },
                _ => Included::default(),
            };
            Ok(all)
        }
    }

    fn messages(line: &str) -> (usize, Vec<String>) {
        let mut report = Report::default();
        let file = report.open("a.conf");
        let chars = lex::Lines::new(file, line, &mut report).next(&mut report).unwrap().chars;
        let files = files(&chars, &parse(&chars).unwrap(), &Folder, &mut report);
        (files.len(), report.diagnostics.sorted().iter().map(ToString::to_string).collect())
    }

    #[test]
    fn skipped_matches_are_reported_at_the_include() {
        let warned = |what: &str| {
            let reported = format!("`include d/*` skips d/{what}\n  hint: keepalived skips it too");
            format!("a.conf:1:1: warning: {reported}")
        };
        let all = vec![warned("b: it is a directory"), warned("c: it is executable")];
        assert_eq!(messages("include d/*"), (1, all));
        let (files, reported) = messages("includer d/*");
        assert!(
            files == 1 && reported.iter().all(|line| line.contains(": error: ")),
            "{reported:?}"
        );
        let (_, reported) = messages("include d/b");
        assert!(
            reported[0].contains(": error: `include d/b` skips d/b: it is a directory"),
            "{reported:?}"
        );
        let (_, reported) = messages("include {d/b,d/n}");
        assert!(reported.iter().all(|line| line.contains(": warning: ")), "{reported:?}");
        assert_eq!(reported.len(), 2);
    }

    #[test]
    fn braces_are_alternatives() {
        let all = |text: &str| braces(text).unwrap();
        assert_eq!(all("a.conf"), ["a.conf"]);
        assert_eq!(all("{foo/{,cat,dog},bar}"), ["foo/", "foo/cat", "foo/dog", "bar"]);
        assert_eq!(all("x{1,2}y{3,4}"), ["x1y3", "x1y4", "x2y3", "x2y4"]);
        assert_eq!(all("{open"), ["{open"]);
        assert_eq!(braces(&"{a,b}".repeat(40)), None);
    }
}
