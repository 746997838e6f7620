//! A copy of one of our tables that `nft flush ruleset` cannot remove.
//!
//! The copy has the flag `owner` (Linux 5.13), so only our socket may change it, and it ends with that
//! socket. The original stays beside it, and outlives a daemon that is killed.
//!
//! A file that names an owned table fails to load as a whole, and operators save their firewall with
//! `nft list ruleset`. So the copy's name ends with a space, which `nft` prints but does not read. A
//! saved file thus names another table, which ends with the `nft` that loads it.

use std::io;

use leasehold_dataplane_core::service::Contents;

use super::program::{NftError, list_chains, nft};
use super::rules::{CHAIN_NAME, RULE_CHAIN, RULE_EXPRESSIONS, RULE_USER_DATA};
use crate::netlink::nftables::{Message, NftSocket, TABLE_FLAGS};

// From `linux/netfilter/nf_tables.h`. The kernel refuses some of the other attributes that it dumps.
const OWNER: u32 = 2;
/// The name, hook, policy and type.
const CHAIN: [u16; 4] = [3, 4, 5, 7];
/// The name, flags, types, lengths, policy, size and user data.
const SET: [u16; 9] = [2, 3, 4, 5, 6, 7, 8, 9, 13];
const SET_NAME: u16 = 2;
const SET_ID: u16 = 10;
/// The set's name, and the elements.
const ELEMENTS: [u16; 2] = [2, 3];
const RULE: [u16; 3] = [RULE_CHAIN, RULE_EXPRESSIONS, RULE_USER_DATA];

/// The kernel deletes the copy when this is dropped.
#[derive(Debug)]
pub(super) struct OwnedCopy {
    original: &'static str,
    name: String,
    socket: NftSocket,
}

impl OwnedCopy {
    /// Makes an empty copy.
    ///
    /// # Errors
    /// If the kernel has no owned tables, or if this `nft` could not load its own listing of one.
    pub(super) fn open(original: &'static str) -> Result<Self, NftError> {
        let copy = Self { original, name: format!("{original}-copy "), socket: NftSocket::open()? };
        copy.socket.transact(&[copy.creation()])?;
        let listing = list_chains()?;
        let heading = listing.lines().find(|line| line.contains(copy.name.trim_end()));
        let heading = heading.ok_or_else(|| io::Error::other("nft does not list the copy"))?;
        nft(&["--check", "-f", "-"], &format!("{heading}\nflags owner\n}}\n"))?;
        Ok(copy)
    }

    /// Replaces the copy's rules with those of the original, which has `contents`, in one
    /// transaction. `is_complete` is asked once the original has been read.
    pub(super) fn update(
        &self,
        contents: &Contents,
        is_complete: impl FnOnce() -> bool,
    ) -> io::Result<()> {
        let Self { original, name, socket } = self;
        let dump = |kind| socket.dump(&Message::new(kind, original));
        let mut requests = vec![Message::new(libc::NFT_MSG_DELTABLE, name), self.creation()];
        // A dump would have the chains of all tables.
        for chain in contents.chains() {
            let ask = Message::new(libc::NFT_MSG_GETCHAIN, original).with_text(CHAIN_NAME, chain);
            requests.extend(socket.get(&ask)?.map(|chain| chain.moved_to(name, &CHAIN)));
        }
        for (set, id) in dump(libc::NFT_MSG_GETSET)?.iter().zip(1_u32..) {
            requests.push(set.moved_to(name, &SET).with(SET_ID, &id.to_be_bytes()));
            let ask = Message::new(libc::NFT_MSG_GETSETELEM, original);
            let parts = socket.dump(&ask.with(SET_NAME, set.get(SET_NAME).unwrap_or_default()))?;
            requests.extend(parts.iter().map(|elements| elements.moved_to(name, &ELEMENTS)));
        }
        let rules = dump(libc::NFT_MSG_GETRULE)?;
        requests.extend(rules.iter().map(|rule| rule.moved_to(name, &RULE)));
        if is_complete() { socket.transact(&requests) } else { Ok(()) }
    }

    fn creation(&self) -> Message {
        Message::new(libc::NFT_MSG_NEWTABLE, &self.name).with(TABLE_FLAGS, &OWNER.to_be_bytes())
    }
}
