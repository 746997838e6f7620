//! `net.ipv4.vs.sloppy_tcp`: IPVS schedules a TCP connection whose beginning it has not seen.
//!
//! A shared VIP needs this sysctl, since a router may send an open connection to another director.
//! The sysctl affects the whole network namespace, so the [`ServiceRecord`] notes that the sysctl
//! must be switched off again.

use std::io;

use crate::ServiceRecord;
use crate::sysctl::IpvsSwitch;

const SETTING: IpvsSwitch = IpvsSwitch("sloppy_tcp");

/// Switches `sloppy_tcp` on, unless it is already on.
///
/// # Errors
/// If the kernel has no IPVS, or the sysctl cannot be written.
pub fn switch_on(record: &mut ServiceRecord) -> io::Result<()> {
    if SETTING.is_on()? {
        return Ok(());
    }
    let noted = record.note_sloppy(true);
    // A full disk must not break connections: the record stays in memory, and is written later.
    if let Err(error) = noted {
        tracing::warn!(
            %error,
            "cannot record that sloppy_tcp was switched on; it would stay on after a crash"
        );
    }
    SETTING.set(true)
}

/// Switches `sloppy_tcp` off, if [`switch_on`] switched it on. The next call retries a failure.
pub fn restore(record: &mut ServiceRecord) {
    if record.is_sloppy()
        && let Err(error) = SETTING.set(false).and_then(|()| record.note_sloppy(false))
    {
        tracing::debug!(%error, "cannot switch sloppy_tcp off");
    }
}
