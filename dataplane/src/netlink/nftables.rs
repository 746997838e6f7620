//! Reads and writes the objects of nftables' family `inet` as the kernel encodes them.
//!
//! The attributes stay bytes, so an object can be written back whatever expressions it has.

use std::io;

use netlink_packet_core::{NLM_F_ACK, NLM_F_APPEND, NLM_F_CREATE, NLM_F_DUMP};
use netlink_sys::Socket;
use netlink_sys::protocols::NETLINK_NETFILTER;
use nix::sys::socket::{setsockopt, sockopt};

use super::raw::{self, DATAGRAM_MAX, Reply, attribute, attributes, emit, text};

/// The first attribute of every kind of object is its table's name.
pub(crate) const TABLE_NAME: u16 = 1;
pub(crate) const TABLE_FLAGS: u16 = 2;
const GENERATION_ID: u16 = 1;

/// A request or an object: its `NFT_MSG_*` number, and its attributes.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    kind: libc::c_int,
    attributes: Vec<u8>,
}

impl Message {
    pub(crate) fn new(kind: libc::c_int, table: &str) -> Self {
        Self { kind, attributes: Vec::new() }.with_text(TABLE_NAME, table)
    }

    pub(crate) fn with(mut self, attribute: u16, value: &[u8]) -> Self {
        raw::put(&mut self.attributes, attribute, value);
        self
    }

    pub(crate) fn with_text(self, attribute: u16, text: &str) -> Self {
        self.with(attribute, &[text.as_bytes(), &[0]].concat())
    }

    /// The same object in another table, with only these other attributes.
    pub(crate) fn moved_to(&self, table: &str, kept: &[u16]) -> Self {
        let kept = attributes(&self.attributes).filter(|(kind, _)| kept.contains(kind));
        kept.fold(Self::new(self.kind, table), |moved, (kind, value)| moved.with(kind, value))
    }

    pub(crate) fn get(&self, wanted: u16) -> Option<&[u8]> {
        attribute(&self.attributes, wanted)
    }

    pub(crate) fn text(&self, attribute: u16) -> Option<&str> {
        text(self.get(attribute)?)
    }

    fn emit(&self, flags: u16, bytes: &mut Vec<u8>) {
        let kind = libc::NFNL_SUBSYS_NFTABLES << 8 | self.kind;
        emit(kind, flags, [libc::NFPROTO_INET as u8, 0, 0, 0], &self.attributes, bytes);
    }
}

/// A socket in the network namespace of the thread that opened it. Keep it, since closing one waits
/// until the kernel has freed all deleted rules. The kernel answers before a request returns.
#[derive(Debug)]
pub(crate) struct NftSocket(Socket);

impl NftSocket {
    pub(crate) fn open() -> io::Result<Self> {
        let socket = Socket::new(NETLINK_NETFILTER)?;
        socket.set_non_blocking(true)?;
        socket.set_cap_ack(true)?;
        Ok(Self(socket))
    }

    /// A number that changes with each change of the ruleset, by any program.
    pub(crate) fn generation(&self) -> io::Result<u32> {
        let replies =
            self.ask(&Message { kind: libc::NFT_MSG_GETGEN, attributes: Vec::new() }, 0)?;
        let id = replies.first().and_then(|reply| reply.get(GENERATION_ID)?.try_into().ok());
        id.map(u32::from_be_bytes).ok_or_else(|| io::Error::other("nftables has no generation"))
    }

    pub(crate) fn table(&self, name: &str) -> io::Result<Option<Message>> {
        self.get(&Message::new(libc::NFT_MSG_GETTABLE, name))
    }

    /// The one object that `request` names, if it exists.
    pub(crate) fn get(&self, request: &Message) -> io::Result<Option<Message>> {
        match self.ask(request, NLM_F_ACK) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            found => Ok(found?.pop()),
        }
    }

    /// The objects that `request` asks for, in its table. The kernel does not filter all kinds.
    pub(crate) fn dump(&self, request: &Message) -> io::Result<Vec<Message>> {
        let mut objects = self.ask(request, NLM_F_DUMP)?;
        objects.retain(|object| object.get(TABLE_NAME) == request.get(TABLE_NAME));
        Ok(objects)
    }

    /// Does all of `requests`, or none.
    pub(crate) fn transact(&self, requests: &[Message]) -> io::Result<()> {
        let [high, low] = (libc::NFNL_SUBSYS_NFTABLES as u16).to_be_bytes();
        let mut bytes = Vec::new();
        emit(libc::NFNL_MSG_BATCH_BEGIN, 0, [0, 0, high, low], &[], &mut bytes);
        for request in requests {
            let is_deletion = request.kind == libc::NFT_MSG_DELTABLE;
            request.emit(if is_deletion { 0 } else { NLM_F_CREATE | NLM_F_APPEND }, &mut bytes);
        }
        emit(libc::NFNL_MSG_BATCH_END, 0, [0, 0, high, low], &[], &mut bytes);
        // A container may not do that. Then only a batch that is too long fails.
        let _ = setsockopt(&self.0, sockopt::SndBufForce, &bytes.len().max(DATAGRAM_MAX));
        self.exchange(&bytes).map(drop)
    }

    fn ask(&self, request: &Message, flags: u16) -> io::Result<Vec<Message>> {
        let mut bytes = Vec::new();
        request.emit(flags, &mut bytes);
        self.exchange(&bytes)
    }

    /// Reads all replies even after an error, or the next request would get them.
    fn exchange(&self, request: &[u8]) -> io::Result<Vec<Message>> {
        self.0.send(request, 0)?;
        let mut replies = Vec::new();
        let mut failure = None;
        let mut datagram = Vec::with_capacity(DATAGRAM_MAX);
        loop {
            datagram.clear();
            match self.0.recv(&mut datagram, 0) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => failure = Some(error),
                Err(error) => return Err(error),
            }
            for reply in raw::replies(&datagram) {
                match reply {
                    Reply::Object { kind, attributes } => {
                        let kind = (kind & 0xff).into();
                        replies.push(Message { kind, attributes: attributes.to_vec() });
                    }
                    Reply::End(result) => failure = failure.or(result.err()),
                }
            }
        }
        failure.map_or(Ok(replies), Err)
    }
}
