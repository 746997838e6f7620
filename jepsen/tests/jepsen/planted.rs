//! Checks that the patches of the planted faults still apply. If a patch did not apply, it could
//! look as if the chaos run had failed to detect the fault.

use std::path::Path;
use std::process::Command;

#[test]
fn every_planted_fault_can_still_be_planted() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let folder = root.join("jepsen/planted");
    let mut names = Vec::new();
    for entry in std::fs::read_dir(&folder).expect("the folder is part of this crate") {
        let path = entry.expect("the folder can be listed").path();
        if path.extension().is_none_or(|ending| ending != "patch") {
            continue;
        }
        let name =
            path.file_stem().expect("a patch has a file name").to_string_lossy().into_owned();
        let text = std::fs::read_to_string(&path).expect("a patch is text");
        assert!(
            text.contains(&format!("\"{name}\"")),
            "the patch {name} must test for its own name"
        );
        names.push(path);
    }
    assert_eq!(names.len(), 8, "docs/contributors/jepsen.md must list every patch");
    names.sort();
    // Check all patches in one call, because they are applied together for one build.
    let output = Command::new("git")
        .arg("apply")
        .arg("--check")
        .args(&names)
        .current_dir(&root)
        .output()
        .expect("git is installed");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "these patches no longer apply; update them: {stderr}");
}
