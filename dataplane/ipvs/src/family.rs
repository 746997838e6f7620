//! Looks up the generic netlink family ID of IPVS, and loads the IPVS module.

use std::io::Read;
use std::path::Path;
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

/// The size of the table of connections, which is fixed when the module is loaded. The kernel's 4,096
/// buckets are too few for a few hundred connections a second; these take 2 MiB.
const TABLE_BITS: &str = "conn_tab_bits=";
const DEFAULT_TABLE_BITS: u8 = 18;

/// How long loading the module may take.
const LIMIT: Duration = Duration::from_secs(5);

/// Looks up the IPVS family ID. Loads the module first, since the lookup may make the kernel load it
/// with a small table.
pub(crate) fn resolve(channel: &mut Channel) -> Result<u16, Error> {
    if !Path::new("/proc/net/ip_vs").exists() {
        load();
    }
    look_up(channel)?.ok_or(Error::NoIpvs)
}

/// Loads the module. Options on the command line would override those of the operator's files.
fn load() {
    let commands = modprobe(&["--show-depends", MODULE]);
    if commands.contains(TABLE_BITS) {
        modprobe(&[MODULE]);
    } else if !commands.is_empty() {
        modprobe(&[MODULE, &format!("{TABLE_BITS}{DEFAULT_TABLE_BITS}")]);
    }
}

/// Runs `modprobe` with a timeout, and returns its output.
fn modprobe(arguments: &[&str]) -> String {
    let child = Command::new("modprobe")
        .arg("--quiet")
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn();
    child.map(|child| end_within(child, LIMIT)).unwrap_or_default()
}

/// Waits for `child` to exit, and returns its output. Kills it after `limit`.
fn end_within(mut child: Child, limit: Duration) -> String {
    let (sender, ended) = sync_channel(1);
    let stdout = child.stdout.take();
    thread::spawn(move || {
        // The pipe closes when the child exits.
        let mut output = String::new();
        let _ = stdout.map(|mut pipe| pipe.read_to_string(&mut output));
        let _ = sender.send(output);
    });
    let output = ended.recv_timeout(limit);
    if output.is_err() {
        let _ = child.kill();
    }
    // Reap in the background: the child may be stuck in an uninterruptible system call.
    thread::spawn(move || child.wait());
    output.unwrap_or_default()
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
