//! `UDP_CHECK`: sends a datagram, and expects a reply or just the absence of an ICMP error.
//!
//! If no reply is required, the check passes when any datagram comes back, or when
//! `connect_timeout` elapses without an ICMP error. keepalived does the same. So checking a server
//! that never replies takes the whole timeout. If no host has the address, the kernel reports that
//! after about three seconds (`ucast_solicit` and `mcast_solicit`). A shorter timeout misses that
//! report.

use std::net::SocketAddr;

use leasehold_dataplane_core::health::wire::bare::Question;
use leasehold_model::{UdpCheck, UdpReply};
use socket2::Type;

use super::datagram::Datagrams;
use super::shortage::{Doubt, reviewed};
use super::{CheckError, Target, awake};

/// The maximum length of a UDP datagram.
const LENGTH_MAX: usize = 0xffff;

/// The default payload, of the same length as keepalived's.
const DEFAULT_PAYLOAD: [u8; 32] = [b'.'; 32];

/// What is wrong with a reply.
#[derive(Debug, thiserror::Error)]
pub enum UdpError {
    #[error("the reply from {0} is too short: its length is {2}, and the minimum is {1}")]
    Short(SocketAddr, u32, usize),
    #[error("the reply from {0} is too long: the maximum length is {1}")]
    Long(SocketAddr, u32),
    #[error("the reply from {0} starts with {1}, which does not match the expected bytes")]
    Other(SocketAddr, String),
}

#[derive(Debug)]
pub(super) struct Exchange {
    payload: Vec<u8>,
    reply: Option<UdpReply>,
}

impl Exchange {
    pub(super) fn new(check: &UdpCheck) -> Self {
        let payload =
            if check.payload.is_empty() { DEFAULT_PAYLOAD.to_vec() } else { check.payload.clone() };
        Self { payload, reply: check.reply.clone() }
    }

    pub(super) async fn probe(&self, target: &Target) -> Result<(), CheckError> {
        reviewed(target, || self.attempt(target), |doubt| self.review(target, doubt)).await
    }

    async fn review(&self, target: &Target, doubt: Doubt<'_>) -> Result<(), CheckError> {
        match (doubt.ask(Question::Datagram(self.payload.clone())).await, &self.reply) {
            (Ok(bytes), Some(reply)) => Ok(check_reply(target.address, reply, &bytes)?),
            (Ok(_) | Err(CheckError::Timeout(..)), None) => Ok(()),
            (Err(error), _) => Err(error),
        }
    }

    async fn attempt(&self, target: &Target) -> Result<(), CheckError> {
        let failed = |error| target.failed(error);
        let socket = Datagrams::open(target, Type::DGRAM, None)?;
        socket.send(&self.payload).map_err(failed)?;
        let Some(reply) = &self.reply else {
            let mut any = [0];
            return match awake::within(target.limit, socket.receive(&mut any)).await {
                Some(Err(error)) => Err(failed(error)),
                Some(Ok(_)) | None => Ok(()),
            };
        };
        // One extra byte reveals a reply that is too long.
        let size = usize::try_from(reply.max_length).unwrap_or(LENGTH_MAX).min(LENGTH_MAX) + 1;
        let mut bytes = vec![0; size];
        let answer = async { socket.receive(&mut bytes).await.map_err(failed) };
        let length = target.within(answer).await?;
        check_reply(target.address, reply, &bytes[..length]).map_err(CheckError::from)
    }
}

/// Checks the length, then the prefix. As in keepalived, only the bytes received are compared.
fn check_reply(from: SocketAddr, reply: &UdpReply, bytes: &[u8]) -> Result<(), UdpError> {
    let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    if length < reply.min_length {
        return Err(UdpError::Short(from, reply.min_length, bytes.len()));
    }
    if length > reply.max_length {
        return Err(UdpError::Long(from, reply.max_length));
    }
    let nibbles = bytes.iter().flat_map(|byte| [byte >> 4, byte & 0x0f]);
    let wanted = |(wanted, found): (&Option<u8>, u8)| wanted.is_none_or(|nibble| nibble == found);
    if reply.begins.iter().zip(nibbles).all(wanted) {
        return Ok(());
    }
    let shown = data_encoding::HEXLOWER.encode(&bytes[..bytes.len().min(16)]);
    Err(UdpError::Other(from, shown))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begins(pattern: &str) -> Vec<Option<u8>> {
        pattern
            .chars()
            .map(|digit| digit.to_digit(16).and_then(|nibble| nibble.try_into().ok()))
            .collect()
    }

    fn passes(pattern: &str, lengths: (u32, u32), bytes: &[u8]) -> bool {
        let reply =
            UdpReply { begins: begins(pattern), min_length: lengths.0, max_length: lengths.1 };
        check_reply("192.0.2.1:53".parse().unwrap(), &reply, bytes).is_ok()
    }

    #[test]
    fn each_nibble_is_compared_or_may_be_any() {
        let any = (0, 255);
        assert!(passes("", any, b"whatever"));
        assert!(passes("a1b2", any, &[0xa1, 0xb2]));
        assert!(!passes("a1b2", any, &[0xa1, 0xb3]));
        assert!(!passes("a1b2", any, &[0xb1, 0xb2]));
        assert!(passes("x1bx", any, &[0x51, 0xb7]));
        assert!(!passes("x1bx", any, &[0x52, 0xb7]));
        assert!(!passes("x1bx", any, &[0x51, 0xc7]));
        assert!(passes("a1", any, &[0xa1, 0xff]), "what follows may be anything");
        assert!(passes("a1b2", any, &[0xa1]), "as much as there is");
        assert!(passes("a1b", any, &[0xa1, 0xb9]), "half a byte");
        assert!(!passes("a1b", any, &[0xa1, 0xc9]));
    }

    #[test]
    fn both_lengths_are_included() {
        for (length, valid) in [(1, false), (2, true), (4, true), (5, false)] {
            assert_eq!(passes("", (2, 4), &vec![0; length]), valid, "{length} bytes");
        }
        assert!(passes("a1", (0, 4), &[]), "an empty one is one");
    }

    #[test]
    fn fuzzed_replies_pass_only_with_their_length_and_prefix() {
        let reply = UdpReply { begins: begins("a1xxb"), min_length: 3, max_length: 24 };
        let from = "192.0.2.1:53".parse().unwrap();
        let check = |bytes: &[u8]| {
            let result = check_reply(from, &reply, bytes);
            let is_good = bytes.len() <= 24 && matches!(bytes, [0xa1, _, 0xb0..=0xbf, ..]);
            assert_eq!(result.is_ok(), is_good);
            assert!(result.err().is_none_or(|error| error.to_string().len() < 120));
            is_good
        };
        leasehold_random::fuzz::run(&[b"\xa1\0\xb2 all is well".to_vec()], |_| {}, check);
    }
}
