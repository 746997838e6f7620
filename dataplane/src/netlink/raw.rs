//! Netfilter's netlink messages with their attributes as bytes. That keeps attributes which the
//! library does not know, and its parser costs twice as much as a dump of the conntrack table.

use std::io;

use netlink_packet_core::{
    Emitable, NLA_TYPE_MASK, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, NetlinkBuffer, NetlinkHeader,
};

/// The length of `struct nfgenmsg`, which precedes the attributes.
const NETFILTER_HEADER: usize = 4;
/// The kernel makes no longer part of a dump.
pub(crate) const DATAGRAM_MAX: usize = 32 << 10;

pub(crate) const NESTED: u16 = netlink_packet_core::NLA_F_NESTED;

pub(crate) enum Reply<'a> {
    Object {
        kind: u16,
        attributes: &'a [u8],
    },
    /// The end of a dump, or the answer to another request.
    End(io::Result<()>),
}

/// Appends a request to `bytes`.
pub(crate) fn emit(
    kind: libc::c_int,
    flags: u16,
    netfilter_header: [u8; NETFILTER_HEADER],
    attributes: &[u8],
    bytes: &mut Vec<u8>,
) {
    let mut header = NetlinkHeader::default();
    header.message_type = kind as u16;
    header.flags = NLM_F_REQUEST | flags;
    header.length = (header.buffer_len() + NETFILTER_HEADER + attributes.len()) as u32;
    let start = bytes.len();
    bytes.resize(start + header.buffer_len(), 0);
    header.emit(&mut bytes[start..]);
    bytes.extend_from_slice(&netfilter_header);
    bytes.extend_from_slice(attributes);
}

/// Gives the request at the start of `bytes` a sequence number, which its refusal will have too.
pub(crate) fn set_number(bytes: &mut [u8], number: u32) {
    NetlinkBuffer::new(bytes).set_sequence_number(number);
}

/// Appends an attribute to `bytes`.
pub(crate) fn put(bytes: &mut Vec<u8>, kind: u16, value: &[u8]) {
    append(bytes, kind, |bytes| bytes.extend_from_slice(value));
}

/// Appends an attribute with the attributes that `fill` appends.
pub(crate) fn nest(bytes: &mut Vec<u8>, kind: u16, fill: impl FnOnce(&mut Vec<u8>)) {
    append(bytes, kind | NESTED, fill);
}

fn append(bytes: &mut Vec<u8>, kind: u16, fill: impl FnOnce(&mut Vec<u8>)) {
    let start = bytes.len();
    let [low, high] = kind.to_ne_bytes();
    bytes.extend_from_slice(&[0, 0, low, high]);
    fill(bytes);
    let length = (bytes.len() - start) as u16;
    bytes[start..start + 2].copy_from_slice(&length.to_ne_bytes());
    bytes.resize(bytes.len().next_multiple_of(4), 0);
}

pub(crate) fn replies(mut datagram: &[u8]) -> impl Iterator<Item = Reply<'_>> {
    std::iter::from_fn(move || {
        let reply = NetlinkBuffer::new_checked(datagram).ok()?;
        let length = (reply.length() as usize).next_multiple_of(4);
        datagram = datagram.get(length..).unwrap_or_default();
        let kind = reply.message_type();
        let payload = reply.payload();
        if ![NLMSG_ERROR, NLMSG_DONE].contains(&kind) {
            let attributes = payload.get(NETFILTER_HEADER..).unwrap_or_default();
            return Some(Reply::Object { kind, attributes });
        }
        let code = payload.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code));
        Some(Reply::End(if code < 0 { Err(io::Error::from_raw_os_error(-code)) } else { Ok(()) }))
    })
}

pub(crate) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let [a, b, c, d, ..] = *bytes else { return None };
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let value = bytes.get(4..length)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((u16::from_ne_bytes([c, d]) & NLA_TYPE_MASK, value))
    })
}

pub(crate) fn attribute(bytes: &[u8], wanted: u16) -> Option<&[u8]> {
    attributes(bytes).find_map(|(kind, value)| (kind == wanted).then_some(value))
}

pub(crate) fn text(value: &[u8]) -> Option<&str> {
    std::ffi::CStr::from_bytes_until_nul(value).ok()?.to_str().ok()
}
