//! Every link within the documentation leads to a file, and to a heading that exists.

use std::fs;
use std::path::Path;

use leasehold_tests::root;

const FOLDERS: [&str; 5] = ["", "docs", "docs/recipes", "docs/contributors", "docs/decisions"];

#[test]
fn no_link_in_the_manual_is_broken() {
    let mut broken = Vec::new();
    for entry in FOLDERS.iter().flat_map(|name| fs::read_dir(root().join(name)).expect(name)) {
        let page = entry.expect("an entry").path();
        if page.extension().is_some_and(|extension| extension == "md") {
            let text = fs::read_to_string(&page).expect("the page");
            let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
            let links = links.filter(|link| !link.contains("://") && !resolves(&page, link));
            broken.extend(links.map(|link| format!("{}: {link}", page.display())));
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn a_link_to_a_missing_page_or_heading_is_detected() {
    let page = root().join("README.md");
    assert!(resolves(&page, "docs/limits.md#the-fence"));
    assert!(!resolves(&page, "docs/limits.md#the-gate"));
    assert!(!resolves(&page, "docs/bounds.md"));
}

fn resolves(page: &Path, link: &str) -> bool {
    let Some((file, wanted)) = link.split_once('#') else {
        return page.with_file_name(link).exists();
    };
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    let text = fs::read_to_string(target).unwrap_or_default();
    text.lines().any(|line| line.starts_with('#') && anchor(line) == wanted)
}

/// The anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let mut title = heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-");
    title.retain(|character| character.is_alphanumeric() || "-_".contains(character));
    title
}
