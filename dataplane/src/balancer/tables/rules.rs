//! Reads a table's rules from the kernel. That takes a tenth of the time of `nft list`.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;

use crate::netlink::nftables::{Message, NftSocket};
use crate::netlink::raw::{attribute, attributes, text};

// From `linux/netfilter/nf_tables.h`.
pub(super) const CHAIN_NAME: u16 = 3;
pub(super) const RULE_CHAIN: u16 = 2;
const RULE_HANDLE: u16 = 3;
pub(super) const RULE_EXPRESSIONS: u16 = 4;
pub(super) const RULE_USER_DATA: u16 = 7;
const EXPRESSION_NAME: u16 = 1;
const EXPRESSION_DATA: u16 = 2;
const COUNTER_PACKETS: u16 = 2;

#[derive(Debug)]
pub(crate) struct Rule {
    pub(super) chain: String,
    /// The table never gives this number to another rule.
    pub(crate) handle: u64,
    /// A hash of the handle and of the expressions other than counters.
    pub(super) digest: u64,
    /// The comment and the packets of a rule that has both a comment and a counter.
    pub(crate) counter: Option<(String, u64)>,
}

/// The rules of a table, or of one `chain`, in order. Empty if that does not exist.
pub(super) fn read(socket: &NftSocket, table: &str, chain: Option<&str>) -> io::Result<Vec<Rule>> {
    let mut request = Message::new(libc::NFT_MSG_GETRULE, table);
    if let Some(chain) = chain {
        request = request.with_text(RULE_CHAIN, chain);
    }
    Ok(socket.dump(&request)?.iter().filter_map(parse).collect())
}

fn parse(rule: &Message) -> Option<Rule> {
    let handle = number(rule.get(RULE_HANDLE)?)?;
    let mut digest = DefaultHasher::new();
    handle.hash(&mut digest);
    let mut packets = None;
    for (_, expression) in attributes(rule.get(RULE_EXPRESSIONS).unwrap_or_default()) {
        if attribute(expression, EXPRESSION_NAME).and_then(text) == Some("counter") {
            packets = number(attribute(attribute(expression, EXPRESSION_DATA)?, COUNTER_PACKETS)?);
        } else {
            expression.hash(&mut digest);
        }
    }
    // `nft` stores a comment as its type, 0, its length and its text.
    let comment =
        rule.get(RULE_USER_DATA).and_then(|data| text(data.strip_prefix(&[0])?.get(1..)?));
    Some(Rule {
        chain: rule.text(RULE_CHAIN)?.to_owned(),
        handle,
        digest: digest.finish(),
        counter: comment.map(str::to_owned).zip(packets),
    })
}

fn number(value: &[u8]) -> Option<u64> {
    value.try_into().ok().map(u64::from_be_bytes)
}
