//! Netlink requests to conntrack and nftables.

use std::io;

use netlink_packet_core::{NLM_F_ACK, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_netfilter::nftables::{GenAttribute, GenMessage, NfTablesMessage};
use netlink_packet_netfilter::{
    NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily,
};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_NETFILTER;

/// A number that changes with each change of this namespace's nftables ruleset, by any program.
/// `None` if the kernel does not tell, as when it has no nftables.
pub(crate) fn ruleset_generation() -> Option<u32> {
    let ask = NfTablesMessage::GetGen(GenMessage { attributes: Vec::new() });
    let reply = ask_nftables(ask, NLM_F_ACK).ok()?.pop()?.inner;
    let NetfilterMessageInner::NfTables(NfTablesMessage::NewGen(reply)) = reply else {
        return None;
    };
    let id = |attribute| if let GenAttribute::Id(id) = attribute { Some(id) } else { None };
    reply.attributes.into_iter().find_map(id)
}

pub(crate) fn ask_nftables(ask: NfTablesMessage, flags: u16) -> io::Result<Vec<NetfilterMessage>> {
    let all_families = NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, 0);
    let (socket, mut replies) = (Socket::new(NETLINK_NETFILTER)?, Vec::new());
    request(&socket, NetfilterMessage::new(all_families, ask), flags, |reply| {
        replies.push(reply);
        Ok(())
    })?;
    Ok(replies)
}

/// Sends `message`, and passes each reply to `handle` until the kernel is done.
pub(crate) fn request(
    socket: &Socket,
    message: NetfilterMessage,
    flags: u16,
    mut handle: impl FnMut(NetfilterMessage) -> io::Result<()>,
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
        while !rest.is_empty() {
            let reply = NetlinkMessage::deserialize(rest).map_err(io::Error::other)?;
            rest = rest.get(reply.header.length as usize..).unwrap_or_default();
            if let NetlinkPayload::Error(error) = &reply.payload
                && error.code.is_some()
            {
                return Err(error.to_io());
            }
            let NetlinkPayload::InnerMessage(inner) = reply.payload else { return Ok(()) };
            handle(inner)?;
        }
    }
}
