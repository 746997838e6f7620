//! Masks keepalived's unit, and removes that mask, but never an operator's own.
//!
//! systemd records no owner of a mask, so a note beside it does. The note outlasts a reboot and the
//! loss of the data directory, as the mask does.

use std::fs;
use std::os::unix::fs::MetadataExt;

use anyhow::{Context, ensure};

use super::keepalived::{ask_systemctl, runs, systemctl};

const UNITS: &str = "/etc/systemd/system";
const MASK: &str = "/etc/systemd/system/keepalived.service";

/// Contains the [time of the mask](mask_time), or nothing while that is unknown.
const NOTE: &str = "/etc/systemd/system/keepalived.masked-by-leasehold";

/// Fails while keepalived runs, because a masked unit loses its `KillMode=` and `ExecStop=`.
pub(super) async fn mask() -> anyhow::Result<()> {
    if ask_systemctl("is-enabled").await?.starts_with("masked") {
        return Ok(());
    }
    ensure!(!runs(), "it still runs");
    // The note comes first, so that no crash leaves a mask without it.
    write_note("")?;
    let masked = systemctl("mask").await;
    match mask_time() {
        Some(time) => write_note(&time)?,
        None if masked.is_err() => remove_note()?,
        None => {}
    }
    masked
}

/// Returns whether there was a mask of Leasehold's.
pub async fn unmask_keepalived() -> anyhow::Result<bool> {
    let Ok(noted) = fs::read_to_string(NOTE) else { return Ok(false) };
    let is_ours = noted.is_empty() || mask_time() == Some(noted);
    if is_ours {
        systemctl("unmask").await.context("keepalived's unit is still masked")?;
    }
    remove_note()?;
    Ok(is_ours)
}

/// When the mask was made, which tells it from a later mask. Backups keep only whole seconds.
fn mask_time() -> Option<String> {
    let link = fs::symlink_metadata(MASK).ok().filter(fs::Metadata::is_symlink)?;
    Some(format!("{}\n", link.mtime()))
}

fn write_note(text: &str) -> anyhow::Result<()> {
    let written = fs::create_dir_all(UNITS).and_then(|()| fs::write(NOTE, text));
    written.with_context(|| format!("writing {NOTE}"))
}

fn remove_note() -> anyhow::Result<()> {
    fs::remove_file(NOTE).with_context(|| format!("removing {NOTE}"))
}
