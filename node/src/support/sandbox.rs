//! The drop-in that lifts the sandbox of the director's unit.

use std::fs;
use std::path::Path;

use anyhow::Context;

use super::programs::run;

pub(crate) const DROP_IN: &str = "/etc/systemd/system/leasehold.service.d/no-sandbox.conf";
const TEXT: &str = include_str!("../../packaging/no-sandbox.conf");

pub(crate) fn is_lifted() -> bool {
    Path::new(DROP_IN).exists()
}

/// Takes effect at the unit's next start.
pub(crate) fn lift() -> anyhow::Result<()> {
    let written = fs::create_dir_all(Path::new(DROP_IN).with_file_name(""));
    written
        .and_then(|()| fs::write(DROP_IN, TEXT))
        .with_context(|| format!("writing {DROP_IN}"))?;
    run("systemctl", &["daemon-reload"]).map(drop)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn settings(text: &str) -> BTreeSet<&str> {
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        lines.filter_map(|line| Some(line.split_once('=')?.0)).collect()
    }

    #[test]
    fn the_drop_in_resets_every_restriction_of_the_unit() {
        let unit = include_str!("../../systemd/leasehold.service");
        let (_, sandbox) = unit.split_once("# Scripts inherit these restrictions").unwrap();
        let (_, sandbox) = sandbox.split_once("[Install]").unwrap().0.split_once('\n').unwrap();
        assert_eq!(settings(sandbox), settings(TEXT));
    }
}
