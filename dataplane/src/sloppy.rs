//! `net.ipv4.vs.sloppy_tcp`: IPVS schedules a TCP connection whose beginning it has not seen.
//!
//! A shared VIP needs it, since a router may send a running connection to another director. It
//! counts for the whole network namespace, so the journal notes that it has to be switched off again.

use std::io;

use crate::Journal;
use crate::sysctl::IpvsSwitch;

const SETTING: IpvsSwitch = IpvsSwitch("sloppy_tcp");

/// Switches it on, unless it is.
///
/// # Errors
/// Without IPVS, or if the setting or the journal can't be written.
pub fn switch_on(journal: &mut Journal) -> io::Result<()> {
    if SETTING.is_on()? {
        return Ok(());
    }
    let noted = journal.note_sloppy(true);
    // A full disk must not cost connections: the note stays in memory, and is written later.
    if let Err(error) = noted {
        tracing::warn!(%error, "sloppy_tcp can't be noted: a crash would leave it on");
    }
    SETTING.set(true)
}

/// Switches it off, if [`switch_on`] has switched it on. A failure is tried again at the next call.
pub fn give_back(journal: &mut Journal) {
    if journal.is_sloppy()
        && let Err(error) = SETTING.set(false).and_then(|()| journal.note_sloppy(false))
    {
        tracing::debug!(%error, "sloppy_tcp stays on");
    }
}
