//! Every link within the documentation, and every page that the product names, leads to a file and
//! to a heading that exists. `.ci/build/manual` checks the links of the built book.

use std::fs;
use std::path::{Path, PathBuf};

use leasehold_tests::root;
use regex::Regex;

const USER_FOLDERS: [&str; 4] = ["docs/start", "docs/guides", "docs/recipes", "docs/reference"];

/// These have the messages, the help, the units, the packages' scripts and the Ansible role.
const PRODUCT_FOLDERS: [&str; 6] =
    ["dataplane", "node", "proto", "raft", "docs/examples", "docs/monitoring"];

#[test]
fn no_link_in_the_manual_is_broken() {
    let pages = entries(&root()).into_iter().chain(files(&["docs"])).filter(|file| is_page(file));
    assert_no_faults(pages, broken_links);
}

#[test]
fn a_link_to_a_missing_page_or_heading_is_detected() {
    let text = "# A `title`\n## Twice\n## Twice\n```sh\n# comment\n[code](none.md)\n```\n\
        [a](#a-title) [b](#twice-1) [c](../CONTRIBUTING.md#commits) [d](https://example.org)\n\
        [e](#comment) [f](../CONTRIBUTING.md#omits) ![g](bounds.svg) `[h](none.md)`\n\
        [i]: bounds.md\n";
    assert_eq!(
        broken_links(&root().join("docs/README.md"), text),
        ["#comment", "../CONTRIBUTING.md#omits", "bounds.svg", "bounds.md"]
    );
}

#[test]
fn the_summary_lists_every_page_for_users() {
    let unlisted = unlisted_pages(&read(&root().join("docs/SUMMARY.md")));
    assert!(unlisted.is_empty(), "docs/SUMMARY.md lacks {unlisted:#?}");
}

#[test]
fn a_page_that_the_summary_lacks_is_detected() {
    let unlisted = unlisted_pages("- [DNS](recipes/dns.md)\n");
    assert!(unlisted.contains(&root().join("docs/recipes/haproxy.md")));
    assert!(!unlisted.contains(&root().join("docs/recipes/dns.md")));
}

#[test]
fn every_page_that_the_product_names_exists() {
    let is_test = |file: &Path| {
        file.strip_prefix(root()).is_ok_and(|path| path.iter().any(|part| part == "tests"))
    };
    let sources = files(&PRODUCT_FOLDERS).filter(|file| !is_page(file) && !is_test(file));
    let mentions = Mentions::new();
    assert_no_faults(sources, |_, text| mentions.missing(text));
}

#[test]
fn a_message_that_names_a_missing_page_or_heading_is_detected() {
    let mentions = Mentions::new();
    for text in [
        "see recipes/dns.md in the manual, or CHANGELOG.md.",
        "Documentation=file:///usr/share/doc/leasehold/docs/recipes/dns.md",
        r#"see \"Commits\" in CONTRIBUTING.md"#,
    ] {
        assert_eq!(mentions.missing(text), [""; 0]);
    }
    for text in [
        "see dns.md in the manual",
        "page=/usr/share/doc/leasehold/docs/dns.md",
        "copy /usr/share/doc/leasehold/docs/examples/none.toml",
        "see recipes/dns.md#omits",
        "see \\\"Omits\\\" in \\\n    recipes/dns.md",
        "# See \"Omits\"\n# in recipes/dns.md.",
        "// See docs/recipes/dns.md, \"Omits\".",
    ] {
        assert_eq!(mentions.missing(text).len(), 1, "{text}");
    }
}

#[test]
fn no_page_for_users_links_to_the_specification() {
    assert_no_faults(user_pages(), |_, text| links_to_the_specification(text));
}

#[test]
fn a_link_to_the_specification_is_detected() {
    let text = "[a](../contributors/SPECIFICATION.md#leases) [b](../contributors/BENCHMARKS.md)";
    assert_eq!(links_to_the_specification(text), ["../contributors/SPECIFICATION.md#leases"]);
}

fn assert_no_faults(
    files: impl Iterator<Item = PathBuf>,
    faults_of: impl Fn(&Path, &str) -> Vec<String>,
) {
    let mut faults = Vec::new();
    for file in files {
        let name = file.strip_prefix(root()).expect("a file of the repository").display();
        faults.extend(faults_of(&file, &read(&file)).iter().map(|it| format!("{name}: {it}")));
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

fn broken_links(page: &Path, text: &str) -> Vec<String> {
    let resolves = |link: &str| match link.split_once('#') {
        None => page.with_file_name(link).exists(),
        Some(("", anchor)) => has_anchor(text, anchor),
        Some((file, anchor)) => has_anchor(&read(&page.with_file_name(file)), anchor),
    };
    links(text).into_iter().filter(|link| !resolves(link)).collect()
}

fn unlisted_pages(summary: &str) -> Vec<PathBuf> {
    let listed = Vec::from_iter(links(summary).iter().map(|link| root().join("docs").join(link)));
    user_pages().filter(|page| !listed.contains(page)).collect()
}

fn links_to_the_specification(text: &str) -> Vec<String> {
    links(text).into_iter().filter(|link| link.contains("SPECIFICATION.md")).collect()
}

/// Finds the pages of the manual that a source file names.
struct Mentions {
    line_break: Regex,
    mention: Regex,
}

impl Mentions {
    fn new() -> Self {
        let mention = r#"(?x-u)
            (?: "(?<before>[\w\ ,'`:/-]+)"\ in\ )?
            (?: /usr/share/doc/leasehold/ (?<installed>docs/[\w./-]*\w)
              | (?<page>(?:\.\./)*\w[\w./-]*\.md)\b )
            (?: \#(?<anchor>[\w-]+) | ,\ "(?<after>[A-Z][\w\ ,'`:/-]*)" )?"#;
        Self {
            line_break: Regex::new(r" *\\?\n *(//[/!]? |# )?").expect("a pattern"),
            mention: Regex::new(mention).expect("a pattern"),
        }
    }

    fn missing(&self, source: &str) -> Vec<String> {
        if !source.contains(".md") && !source.contains("/usr/share/doc/") {
            return Vec::new();
        }
        let text = self.line_break.replace_all(source, " ").replace("\\\"", "\"");
        let mut missing = Vec::new();
        for found in self.mention.captures_iter(&text) {
            let name = found.name("installed").or(found.name("page")).expect("a name");
            // The compiler checks a relative path. A link is checked on the page that is generated.
            if name.as_str().starts_with("../") || text[..name.start()].ends_with("](") {
                continue;
            }
            let heading = found.name("before").or(found.name("after")).or(found.name("anchor"));
            let is_meant = |page: &PathBuf| {
                page.exists()
                    && heading.is_none_or(|it| has_anchor(&read(page), &anchor(it.as_str())))
            };
            let pages = [root().join("docs"), root()].map(|folder| folder.join(name.as_str()));
            if !pages.iter().any(is_meant) {
                missing.push(found[0].to_owned());
            }
        }
        missing
    }
}

/// The relative links and pictures of a page, outside its code.
fn links(text: &str) -> Vec<String> {
    let link = r#"(?m)`[^`\n]*`|\]\(([^) \n]+)|^\[[^^\]]+\]: +([^ \n]+)|(?:href|src)="([^"]+)"#;
    let prose = Vec::from_iter(prose(text)).join("\n");
    let link = Regex::new(link).expect("a pattern");
    let targets = link.captures_iter(&prose).filter_map(|it| it.iter().skip(1).flatten().next());
    targets.map(|it| it.as_str().to_owned()).filter(|target| !target.contains(':')).collect()
}

/// The lines outside blocks of code.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

fn has_anchor(text: &str, wanted: &str) -> bool {
    let anchors = Vec::from_iter(prose(text).filter(|line| line.starts_with('#')).map(anchor));
    anchors.iter().enumerate().any(|(index, anchor)| {
        // The repetitions of a heading are numbered.
        match anchors[..index].iter().filter(|earlier| *earlier == anchor).count() {
            0 => wanted == anchor,
            number => wanted == format!("{anchor}-{number}"),
        }
    })
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let mut title = heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
    title.retain(|character| character.is_alphanumeric() || "-_".contains(character));
    title
}

fn user_pages() -> impl Iterator<Item = PathBuf> {
    files(&USER_FOLDERS).filter(|file| is_page(file))
}

fn is_page(file: &Path) -> bool {
    file.extension().is_some_and(|extension| extension == "md")
}

/// The files in these folders and below them.
fn files(folders: &[&str]) -> impl Iterator<Item = PathBuf> + use<> {
    let mut pending = Vec::from_iter(folders.iter().flat_map(|name| entries(&root().join(name))));
    let mut files = Vec::new();
    while let Some(path) = pending.pop() {
        if path.is_dir() { pending.extend(entries(&path)) } else { files.push(path) }
    }
    files.sort();
    files.into_iter()
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{folder:?}: {error}"));
    entries.map(|entry| entry.expect("an entry").path()).collect()
}

/// A file that is missing or is not text counts as empty.
fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_default()
}
