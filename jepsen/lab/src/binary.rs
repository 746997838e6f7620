//! Finds the binary under test. Uses `LEASEHOLD_BIN` if set, or else builds the binary on first
//! use.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use crate::{LabError, Result};

/// The path of the `leasehold` binary.
pub fn find_binary() -> Result<PathBuf> {
    static BUILT: OnceLock<std::result::Result<PathBuf, String>> = OnceLock::new();
    if let Some(path) = std::env::var_os("LEASEHOLD_BIN") {
        let path = PathBuf::from(path);
        return path.canonicalize().map_err(LabError::system(format!(
            "cannot use {} from LEASEHOLD_BIN",
            path.display()
        )));
    }
    BUILT.get_or_init(build).clone().map_err(LabError::Argument)
}

fn build() -> std::result::Result<PathBuf, String> {
    // The tests' time limits expect an optimised daemon, and a release run measures a release build.
    let profile = if cfg!(debug_assertions) { "lab" } else { "release" };
    let arguments = ["build", "--profile", profile, "--workspace", "--bin", "leasehold"];
    let command = format!("cargo {}", arguments.join(" "));
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(arguments)
        .arg("--message-format=json")
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .stdin(Stdio::null())
        .stderr(Stdio::piped())
        .output()
        .map_err(|error| format!("`{command}`: {error}; set LEASEHOLD_BIN to a built binary"))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(format!("`{command}` failed: {}", stderr.trim()));
    }
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok())
        .filter_map(|message| message.get("executable")?.as_str().map(PathBuf::from))
        .next_back()
        .ok_or_else(|| format!("`{command}` built no executable; set LEASEHOLD_BIN"))
}

/// Writes a bash script to `path` that runs `lines` and then executes `leasehold`.
pub fn wrap_binary(path: &Path, lines: &str) -> Result<PathBuf> {
    let script = format!("#!/bin/bash\n{lines}\nexec '{}' \"$@\"\n", find_binary()?.display());
    fs::write(path, script)
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(0o755)))
        .map_err(LabError::system(path.display().to_string()))?;
    Ok(path.to_owned())
}

/// The full name of the calling test, which a test needs to run itself again with `--exact`. The
/// test harness names each test's thread after the test.
#[must_use]
pub fn test_name() -> String {
    std::thread::current().name().expect("called on the test's own thread").to_owned()
}
