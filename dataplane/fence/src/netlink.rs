//! Requests over rtnetlink, without a runtime.

use std::io;
use std::os::fd::AsRawFd;

use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, recv, sendto, socket,
};

pub(crate) const HEADER: usize = 16;
pub(crate) const NLMSG_ERROR: u16 = 2;
pub(crate) const NLMSG_DONE: u16 = 3;
const NLM_F_REQUEST: u16 = 1;
const NLM_F_ACK: u16 = 4;
/// `NLM_F_CREATE` and `NLM_F_EXCL`.
pub(crate) const CREATE_NEW: u16 = 0x600;
const NLM_F_DUMP: u16 = 0x300;
/// Limits the datagrams of a dump, in case it never ends.
const MAX_PARTS: usize = 1 << 16;

/// Requests a dump, and calls `each` with the type and body of each message.
pub(crate) fn dump(
    request: u16,
    body: &[u8],
    each: impl FnMut(u16, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    exchange(&message(request, NLM_F_DUMP, body), each)
}

/// Requests a change, and waits for its result.
pub(crate) fn change(request: u16, flags: u16, body: &[u8]) -> io::Result<()> {
    exchange(&message(request, NLM_F_ACK | flags, body), |_, _| Ok(()))
}

fn exchange(message: &[u8], mut each: impl FnMut(u16, &[u8]) -> io::Result<()>) -> io::Result<()> {
    let socket = socket(
        AddressFamily::Netlink,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::NetlinkRoute,
    )?;
    sendto(socket.as_raw_fd(), message, &NetlinkAddr::new(0, 0), MsgFlags::empty())?;
    let mut buffer = vec![0; 65536];
    for _ in 0..MAX_PARTS {
        let len = recv(socket.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
        if parse(&buffer[..len], &mut each)? {
            return Ok(());
        }
    }
    Err(io::Error::other("the kernel's netlink dump did not end"))
}

fn message(request: u16, flags: u16, body: &[u8]) -> Vec<u8> {
    let mut message = Vec::with_capacity(HEADER + body.len());
    message.extend(u32::try_from(HEADER + body.len()).unwrap_or(u32::MAX).to_ne_bytes());
    message.extend(request.to_ne_bytes());
    message.extend((NLM_F_REQUEST | flags).to_ne_bytes());
    message.extend([0; 8]);
    message.extend(body);
    message
}

/// Reads one datagram of the dump; true once the dump is complete.
pub(crate) fn parse(
    mut rest: &[u8],
    each: &mut impl FnMut(u16, &[u8]) -> io::Result<()>,
) -> io::Result<bool> {
    while rest.len() >= HEADER {
        let len = u32_at(rest, 0)? as usize;
        if len < HEADER || len > rest.len() {
            return Err(io::Error::other("a netlink message is truncated"));
        }
        let body = &rest[HEADER..len];
        match u16_at(rest, 4)? {
            // `NLMSG_DONE` carries an error code if the dump failed.
            NLMSG_DONE => {
                let code = u32_at(body, 0).map_or(0, |code| i32::from_ne_bytes(code.to_ne_bytes()));
                return if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(true) };
            }
            NLMSG_ERROR => {
                let code = i32::from_ne_bytes(u32_at(body, 0)?.to_ne_bytes());
                return match -code {
                    0 => Ok(true),
                    code => Err(io::Error::from_raw_os_error(code)),
                };
            }
            kind => each(kind, body)?,
        }
        rest = &rest[len.next_multiple_of(4).min(rest.len())..];
    }
    Ok(false)
}

pub(crate) fn attribute(mut rest: &[u8], wanted: u16) -> Option<&[u8]> {
    while let (Ok(len), Ok(kind)) = (u16_at(rest, 0), u16_at(rest, 2)) {
        let len = usize::from(len);
        let value = rest.get(4..len)?;
        // The two highest bits are flags, not part of the attribute type.
        if kind & 0x3fff == wanted {
            return Some(value);
        }
        rest = rest.get(len.next_multiple_of(4)..)?;
    }
    None
}

pub(crate) fn encode(kind: u16, value: &[u8]) -> Vec<u8> {
    let len = u16::try_from(value.len() + 4).unwrap_or(u16::MAX);
    let mut bytes = [&len.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> io::Result<u32> {
    let four = bytes.get(at..at + 4).and_then(|four| four.try_into().ok());
    four.map(u32::from_ne_bytes).ok_or_else(|| io::Error::other("a netlink message is truncated"))
}

pub(crate) fn u16_at(bytes: &[u8], at: usize) -> io::Result<u16> {
    let two = bytes.get(at..at + 2).and_then(|two| two.try_into().ok());
    two.map(u16::from_ne_bytes).ok_or_else(|| io::Error::other("a netlink message is truncated"))
}
