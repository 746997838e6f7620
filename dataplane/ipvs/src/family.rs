//! Looks up the generic netlink family ID of IPVS, and loads the IPVS module.

use std::io::Read;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use crate::Error;
use crate::attribute::Writer;
use crate::client::Channel;

/// Generic netlink's control family (`GENL_ID_CTRL`), with its lookup command and attributes.
pub(crate) const CONTROL: u16 = 16;
const GET_FAMILY: u8 = 3;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;

const NAME: &str = "IPVS";
const MODULE: &str = "ip_vs";

/// How long loading the module may take.
const LIMIT: Duration = Duration::from_secs(5);

/// Looks up the IPVS family ID, and loads the module if the family is missing.
pub(crate) fn resolve(channel: &mut Channel) -> Result<u16, Error> {
    if let Some(id) = look_up(channel)? {
        return Ok(id);
    }
    // The kernel autoloads a family's module by an alias, which `ip_vs` lacks. If `modprobe` or the
    // module is missing, the second lookup fails.
    modprobe();
    look_up(channel)?.ok_or(Error::NoIpvs)
}

/// Loads the module, with a timeout.
fn modprobe() {
    let child = Command::new("modprobe")
        .args(["--quiet", MODULE])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn();
    let Ok(child) = child else { return };
    end_within(child, LIMIT);
}

/// Waits for `child` to exit, and kills it after `limit`.
fn end_within(mut child: Child, limit: Duration) {
    let (sender, ended) = sync_channel(1);
    let stdout = child.stdout.take();
    thread::spawn(move || {
        // The pipe closes when the child exits.
        let _ = stdout.map(|mut pipe| pipe.read_to_end(&mut Vec::new()));
        let _ = sender.send(());
    });
    if ended.recv_timeout(limit).is_err() {
        let _ = child.kill();
    }
    // Reap in the background: the child may be stuck in an uninterruptible system call.
    thread::spawn(move || child.wait());
}

fn look_up(channel: &mut Channel) -> Result<Option<u16>, Error> {
    let mut attributes = Writer::default();
    attributes.string(FAMILY_NAME, NAME);
    let mut id = None;
    let asked = channel.query(CONTROL, GET_FAMILY, 0, &attributes, |attribute| {
        if attribute.kind == FAMILY_ID {
            id = Some(attribute.u16()?);
        }
        Ok(())
    });
    match asked {
        Ok(()) => Ok(id),
        Err(Error::Refused(error)) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_program_that_does_not_exit_is_killed() {
        let mut command = Command::new("tail");
        command.args(["-f", "/dev/null"]).stdout(Stdio::piped());
        let begun = Instant::now();
        let child = command.spawn().expect("tail");
        let process = std::path::PathBuf::from(format!("/proc/{}", child.id()));
        end_within(child, Duration::from_millis(100));
        while process.exists() {
            assert!(begun.elapsed() < Duration::from_secs(60), "it is still there");
            thread::yield_now();
        }
    }
}
