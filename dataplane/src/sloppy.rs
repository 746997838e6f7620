//! `net.ipv4.vs.sloppy_tcp`: IPVS schedules a TCP connection whose beginning it has not seen.
//!
//! A shared VIP needs it, since a router may send a running connection to another director. It
//! counts for the whole network namespace, so the journal notes that it has to be switched off again.

use std::{fs, io};

use crate::Journal;

const SETTING: &str = "/proc/sys/net/ipv4/vs/sloppy_tcp";

/// Switches it on, unless it is.
///
/// # Errors
/// Without IPVS, or if the setting or the journal can't be written.
pub fn switch_on(journal: &mut Journal) -> io::Result<()> {
    if fs::read_to_string(SETTING)?.trim() != "0" {
        return Ok(());
    }
    let noted = journal.note_sloppy(true);
    // A full disk must not cost connections: the note stays in memory, and is written later.
    if let Err(error) = noted {
        tracing::warn!(%error, "sloppy_tcp can't be noted: a crash would leave it on");
    }
    fs::write(SETTING, "1")
}

/// Switches it off, if [`switch_on`] has switched it on. A failure is tried again at the next call.
pub fn give_back(journal: &mut Journal) {
    if journal.is_sloppy()
        && let Err(error) = fs::write(SETTING, "0").and_then(|()| journal.note_sloppy(false))
    {
        tracing::debug!(%error, "sloppy_tcp stays on");
    }
}
