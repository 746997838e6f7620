//! The authenticated datagrams that carry renewals and promises.
//!
//! ```text
//! | version | kind | sender | path id | protobuf message | HMAC-SHA-256 of all before, truncated |
//!  0         1      2        10        14                 -16
//! ```
//!
//! A voter draws a secret when it starts, and derives one key for each member from it. The member
//! gets its key over mutual TLS. That key covers the member's renewals to this voter and the
//! replies, so a datagram is useless between any other two nodes, and after the voter restarts. The
//! lease protocol itself makes a repeated or late message harmless. Nothing in a datagram is secret.
//!
//! A [statement about a fork](crate::forks) has a signature instead, and follows the kind directly.

#[cfg(test)]
mod tests;

use hmac::{Hmac, KeyInit, Mac};
use leasehold_model::NodeId;
use leasehold_proto::peer::{HistoryPosition, SignedStatement, VoterPromise, VoterRenewal};
use leasehold_raft::lease::{Promise, Renewal};
use prost::Message as _;
use sha2::Sha256;

use crate::wire::{decode_promise, decode_renewal, encode_promise, encode_renewal};

const VERSION: u8 = 1;
const RENEWAL: u8 = 1;
const PROMISE: u8 = 2;
const STATEMENT: u8 = 3;
const TAG_BYTES: usize = 16;

/// The receive buffer's size. A renewal has about 95 bytes, and up to 20 more for each suspect.
/// A statement fills it with claims. With its headers, a datagram must fit an MTU of 1,280.
pub(crate) const DATAGRAM_MAX: usize = 1200;

/// A key for HMAC-SHA-256.
#[derive(Clone)]
pub(crate) struct Key(Hmac<Sha256>);

/// A voter's secret, from which it derives the members' keys.
#[derive(Clone)]
pub(crate) struct Secret(Key);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Datagram {
    pub(crate) from: NodeId,
    /// Chosen by the renewing node, and repeated in the promise.
    pub(crate) path_id: u32,
    /// The sender's. Earlier versions omit it.
    pub(crate) history: Option<HistoryPosition>,
    pub(crate) message: Message,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Message {
    Renewal(Renewal),
    Promise(Promise),
}

impl Key {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        Self(Hmac::new_from_slice(bytes).expect("HMAC takes a key of any length"))
    }

    fn sign(&self, bytes: &[u8]) -> [u8; 32] {
        self.0.clone().chain_update(bytes).finalize().into_bytes().into()
    }
}

impl Secret {
    pub(crate) fn draw() -> Self {
        Self(Key::new(&rand::random::<[u8; 32]>()))
    }

    /// The bytes of the key between `node` and this voter.
    pub(crate) fn key_of(&self, node: NodeId) -> [u8; 32] {
        self.0.sign(&node.0.to_be_bytes())
    }
}

impl Datagram {
    pub(crate) fn seal(&self, key: &Key) -> Vec<u8> {
        let (kind, message) = match &self.message {
            Message::Renewal(renewal) => {
                (RENEWAL, encode_renewal(renewal, self.history).encode_to_vec())
            }
            Message::Promise(promise) => {
                (PROMISE, encode_promise(*promise, self.history).encode_to_vec())
            }
        };
        let from = self.from.0.to_be_bytes();
        let path_id = self.path_id.to_be_bytes();
        let mut bytes = [&[VERSION, kind][..], &from, &path_id, &message].concat();
        bytes.extend(&key.sign(&bytes)[..TAG_BYTES]);
        bytes
    }

    /// Authenticates and parses a datagram, and returns it with its key. A renewal's key comes from
    /// this voter's `secret`; `key_from` gives the key that another voter has handed out.
    pub(crate) fn open(
        bytes: &[u8],
        secret: &Secret,
        key_from: impl FnOnce(NodeId) -> Option<Key>,
    ) -> Option<(Self, Key)> {
        let (signed, tag) = bytes.split_last_chunk::<TAG_BYTES>()?;
        let (&[VERSION, kind], rest) = signed.split_first_chunk()? else { return None };
        let (from, rest) = rest.split_first_chunk()?;
        let (path_id, message) = rest.split_first_chunk()?;
        let from = NodeId(u64::from_be_bytes(*from));
        let path_id = u32::from_be_bytes(*path_id);
        let key = match kind {
            RENEWAL => Key::new(&secret.key_of(from)),
            PROMISE => key_from(from)?,
            _ => return None,
        };
        key.0.clone().chain_update(signed).verify_truncated_left(tag).ok()?;
        let (history, message) = if kind == RENEWAL {
            let renewal = VoterRenewal::decode(message).ok()?;
            (renewal.history, Message::Renewal(decode_renewal(renewal)))
        } else {
            let promise = VoterPromise::decode(message).ok()?;
            (promise.history, Message::Promise(decode_promise(promise)))
        };
        Some((Self { from, path_id, history, message }, key))
    }
}

/// The bytes that a statement may have.
pub(crate) const STATEMENT_MAX: usize = DATAGRAM_MAX - 2;

pub(crate) fn encode_statement(statement: &SignedStatement) -> Vec<u8> {
    [&[VERSION, STATEMENT][..], &statement.encode_to_vec()].concat()
}

pub(crate) fn decode_statement(bytes: &[u8]) -> Option<SignedStatement> {
    SignedStatement::decode(bytes.strip_prefix(&[VERSION, STATEMENT])?).ok()
}
