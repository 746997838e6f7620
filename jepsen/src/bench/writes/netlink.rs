//! Captures the requests that a host's programs send to IPVS, with the kernel's timestamps.
//!
//! An `nlmon` interface shows all netlink messages of its namespace, and tcpdump records them.

use std::time::{Duration, SystemTime};

use leasehold_lab::cluster::SOON;
use leasehold_lab::{Host, Process, Program, Result, Scratch, Signal};

use super::failed;
use crate::bench::wait_out;

/// The header lengths of a pcap file, a pcap record, the link layer and a netlink message.
const FILE_HEAD: usize = 24;
const PACKET_HEAD: usize = 16;
const LINK_HEAD: usize = 16;
const NETLINK_HEAD: usize = 16;

/// `NETLINK_GENERIC`, as it appears at the end of the link header. A director uses this family only
/// for IPVS.
const GENERIC: [u8; 2] = 16_u16.to_be_bytes();
/// `NLM_F_REQUEST`
const REQUEST: u16 = 1;
/// `IPVS_CMD_SET_DEST`
const SET_REAL_SERVER: u8 = 6;
/// The length and the type of the attribute `IPVS_DEST_ATTR_WEIGHT`.
const WEIGHT: [u16; 2] = [8, 4];

/// The kernel hands captured packets to tcpdump at least once a second.
const HANDED_OVER: Duration = Duration::from_millis(1500);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) at: SystemTime,
    /// The new weight, if the request changes a real server.
    pub(super) weight: Option<u32>,
}

/// A running capture.
pub(super) struct Tap {
    tcpdump: Process,
    folder: Scratch,
}

impl Tap {
    pub(super) fn start(host: &Host) -> Result<Tap> {
        host.ip("link add tap0 up type nlmon")?;
        let folder = Scratch::new()?;
        let words = ["-i", "tap0", "-B", "65536", "-Z", "root", "-w"];
        let tcpdump = Program::new("tcpdump", "tcpdump").args(words).arg(folder.join("pcap"));
        let tcpdump = tcpdump.start(host)?;
        tcpdump.wait_for_line("listening on", SOON)?;
        Ok(Tap { tcpdump, folder })
    }

    pub(super) fn stop(self) -> Result<Vec<Request>> {
        wait_out(HANDED_OVER)?;
        self.tcpdump.kill(Signal::SIGTERM)?;
        let dropped = self.tcpdump.wait_for_line("dropped by kernel", SOON)?;
        self.tcpdump.wait(SOON)?;
        if !dropped.starts_with("0 ") {
            return Err(failed(format!("tcpdump missed netlink messages: {dropped}")));
        }
        let capture = std::fs::read(self.folder.join("pcap")).map_err(failed)?;
        requests(&capture).ok_or_else(|| failed("tcpdump's capture file is truncated"))
    }
}

fn requests(capture: &[u8]) -> Option<Vec<Request>> {
    let (mut rest, mut all) = (capture.get(FILE_HEAD..)?, Vec::new());
    while !rest.is_empty() {
        let (seconds, micros) = (number(rest, 0)?.into(), number(rest, 4)?.into());
        let at =
            SystemTime::UNIX_EPOCH + Duration::from_secs(seconds) + Duration::from_micros(micros);
        let packet;
        (packet, rest) = rest.get(PACKET_HEAD..)?.split_at_checked(number(rest, 8)? as usize)?;
        let (link, mut messages) = packet.split_at_checked(LINK_HEAD)?;
        // One packet may carry many messages.
        while link.ends_with(&GENERIC) && !messages.is_empty() {
            let length = (number(messages, 0)? as usize).max(NETLINK_HEAD);
            let message = messages.get(..length)?;
            if u16::from_ne_bytes([message[6], message[7]]) & REQUEST != 0 {
                all.push(Request { at, weight: weight(&message[NETLINK_HEAD..]) });
            }
            messages = messages.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
    Some(all)
}

/// Extracts the weight from an `IPVS_CMD_SET_DEST` request. Searching for the attribute's header is
/// enough: attributes are aligned to four bytes, and no other attribute of this command has the
/// same header.
fn weight(command: &[u8]) -> Option<u32> {
    command.first().filter(|name| **name == SET_REAL_SERVER)?;
    let head = WEIGHT.map(u16::to_ne_bytes).concat();
    number(command, 4 * (command.chunks(4).position(|word| word == head)? + 1))
}

fn number(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(flags: u16, command: u8, weight: u32) -> Vec<u8> {
        let head = [&28_u32.to_ne_bytes()[..], &[0; 2], &flags.to_ne_bytes(), &[0; 8]].concat();
        let attribute = WEIGHT.map(u16::to_ne_bytes).concat();
        [head, vec![command, 1, 0, 0], attribute, weight.to_ne_bytes().into()].concat()
    }

    fn packet(second: u32, family: [u8; 2], messages: &[Vec<u8>]) -> Vec<u8> {
        let body = [&[0; 14][..], &family, &messages.concat()].concat();
        [[second, 0, body.len() as u32, 0].map(u32::to_ne_bytes).concat(), body].concat()
    }

    #[test]
    fn each_request_of_a_batch_counts_and_neither_replies_nor_other_families_do() {
        let set = |weight| message(REQUEST, SET_REAL_SERVER, weight);
        let capture = [
            vec![0; FILE_HEAD],
            packet(1, GENERIC, &[set(7), message(REQUEST, 8, 9)]),
            packet(2, GENERIC, &[message(0, SET_REAL_SERVER, 7)]),
            packet(3, [0, 0], &[set(7)]),
        ]
        .concat();
        let at = SystemTime::UNIX_EPOCH + Duration::from_secs(1);
        assert_eq!(
            requests(&capture),
            Some([Some(7), None].map(|weight| Request { at, weight }).into())
        );
        assert_eq!(requests(&capture[..capture.len() - 1]), None);
    }
}
