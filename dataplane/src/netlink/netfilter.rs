//! Netlink requests to nftables, whose replies the library parses.

use std::io;
use std::ops::ControlFlow;

use netlink_packet_core::{NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_netfilter::nftables::NfTablesMessage;
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterProtoFamily};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_NETFILTER;

pub(crate) fn ask_nftables(ask: NfTablesMessage, flags: u16) -> io::Result<Vec<NetfilterMessage>> {
    ask_family(NetfilterProtoFamily::Unspec, ask, flags)
}

pub(crate) fn ask_family(
    family: NetfilterProtoFamily,
    ask: NfTablesMessage,
    flags: u16,
) -> io::Result<Vec<NetfilterMessage>> {
    let header = NetfilterHeader::new(family, 0, 0);
    let socket = Socket::new(NETLINK_NETFILTER)?;
    let mut replies = Vec::new();
    request(&socket, NetfilterMessage::new(header, ask), flags, |reply| {
        // Another program's chain may have a name that is not UTF-8, and so can't be parsed.
        replies.extend(reply.ok());
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(replies)
}

/// Sends `message`, and passes each reply to `handle` until the kernel is done. If `handle` breaks
/// off, the socket can't be used again.
fn request(
    socket: &Socket,
    message: NetfilterMessage,
    flags: u16,
    mut handle: impl FnMut(io::Result<NetfilterMessage>) -> io::Result<ControlFlow<()>>,
) -> io::Result<()> {
    let mut message = NetlinkMessage::from(message);
    message.header.flags = NLM_F_REQUEST | flags;
    message.finalize();
    let mut bytes = vec![0; message.buffer_len()];
    message.serialize(&mut bytes);
    socket.send(&bytes, 0)?;
    loop {
        let (datagram, _) = socket.recv_from_full()?;
        let mut rest = datagram.as_slice();
        while let Some(length) = rest.first_chunk().map(|bytes| u32::from_ne_bytes(*bytes)) {
            let reply = NetlinkMessage::deserialize(rest);
            rest = rest.get(length.max(1) as usize..).unwrap_or_default();
            let next = match reply.map(|reply| reply.payload) {
                Ok(NetlinkPayload::InnerMessage(inner)) => handle(Ok(inner))?,
                Ok(NetlinkPayload::Error(error)) if error.code.is_some() => {
                    return Err(error.to_io());
                }
                Ok(_) => return Ok(()),
                Err(error) => handle(Err(io::Error::other(error)))?,
            };
            if next.is_break() {
                return Ok(());
            }
        }
    }
}
