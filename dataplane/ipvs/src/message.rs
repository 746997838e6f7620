//! Netlink messages: a 16-byte header, a 4-byte generic header, and attributes
//! (`linux/genetlink.h`).

use crate::Error;
use crate::attribute::{Writer, u16_at, u32_at};

const HEADER: usize = 16;
const GENERIC: usize = 4;

/// `nlmsg_flags`.
pub(crate) const REQUEST: u16 = 0x001;
pub(crate) const ACK: u16 = 0x004;
pub(crate) const DUMP: u16 = 0x300;

/// The `nlmsg_type` values of netlink's control messages.
const ERROR: u16 = 2;
const DONE: u16 = 3;

/// Appends one message. [`acknowledge`] can request its acknowledgement afterwards.
pub(crate) fn write(
    to: &mut Vec<u8>,
    family: u16,
    command: u8,
    flags: u16,
    sequence: u32,
    attributes: &Writer,
) {
    let length = u32::try_from(HEADER + GENERIC + attributes.bytes.len()).unwrap_or(u32::MAX);
    to.extend_from_slice(&length.to_ne_bytes());
    to.extend_from_slice(&family.to_ne_bytes());
    to.extend_from_slice(&(REQUEST | flags).to_ne_bytes());
    to.extend_from_slice(&sequence.to_ne_bytes());
    // The kernel fills in the sender's port ID.
    to.extend_from_slice(&[0; 4]);
    to.extend_from_slice(&[command, 1, 0, 0]);
    to.extend_from_slice(&attributes.bytes);
}

/// Asks for the acknowledgement of the message that begins at `start`.
pub(crate) fn acknowledge(bytes: &mut [u8], start: usize) {
    let at = start + 6;
    let flags = u16_at(bytes, at).unwrap_or(0) | ACK;
    bytes[at..at + 2].copy_from_slice(&flags.to_ne_bytes());
}

/// The payload of a message from the kernel.
#[derive(Debug)]
pub(crate) enum Payload<'a> {
    /// Encoded attributes.
    Data(&'a [u8]),
    /// 0 for an acknowledgement, or else an errno.
    Outcome(i32),
    /// The end of a dump.
    Done,
}

#[derive(Debug)]
pub(crate) struct Message<'a> {
    pub(crate) sequence: u32,
    pub(crate) payload: Payload<'a>,
}

/// The messages in one datagram.
pub(crate) fn read(bytes: &[u8]) -> impl Iterator<Item = Result<Message<'_>, Error>> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let message = read_one(rest);
        rest = match &message {
            Ok((_, length)) => rest.get(length.next_multiple_of(4)..).unwrap_or_default(),
            Err(_) => &[],
        };
        Some(message.map(|(message, _)| message))
    })
}

fn read_one(bytes: &[u8]) -> Result<(Message<'_>, usize), Error> {
    const CUT: Error = Error::Malformed("a message is truncated");
    let length = usize::try_from(u32_at(bytes, 0).ok_or(CUT)?).map_err(|_| CUT)?;
    let kind = u16_at(bytes, 4).ok_or(CUT)?;
    let sequence = u32_at(bytes, 8).ok_or(CUT)?;
    let body = bytes.get(HEADER..length).ok_or(CUT)?;
    // The errno is negative in `struct nlmsgerr`. `DONE` can carry an errno too.
    let number = || u32_at(body, 0).map(|number| i32::from_ne_bytes(number.to_ne_bytes()));
    let payload = match kind {
        ERROR => Payload::Outcome(number().ok_or(CUT)?.saturating_neg()),
        DONE => match number() {
            Some(failed) if failed < 0 => Payload::Outcome(failed.saturating_neg()),
            Some(_) | None => Payload::Done,
        },
        _ => Payload::Data(body.get(GENERIC..).ok_or(CUT)?),
    };
    Ok((Message { sequence, payload }, length))
}
