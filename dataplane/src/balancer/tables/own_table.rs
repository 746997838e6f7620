//! One of our tables in the kernel. It remembers the rules that it has written, and so finds out if
//! another program has changed them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use leasehold_dataplane_core::service::{Change, Contents};

use super::program::{NftError, nft};
use super::rules::{self, CHAIN_NAME, Rule};
use crate::netlink::nftables::{Message, NftSocket, TABLE_FLAGS};

// From `linux/netfilter/nf_tables.h`.
const TABLE_HANDLE: u16 = 4;
const CHAIN_POLICY: u16 = 5;
const DROP: &[u8] = &[0; 4];

/// A restart of the firewall first removes the table, and may then load a saved copy on top of it.
const WRITES_MAX: usize = 4;

#[derive(Debug)]
pub(crate) struct OwnTable {
    name: &'static str,
    socket: NftSocket,
    state: State,
    was_repaired: bool,
}

#[derive(Debug)]
enum State {
    /// Not written, or a write has failed.
    Unknown,
    Written(Written),
    /// Another program has changed it since it was written.
    Disturbed,
}

#[derive(Debug)]
struct Written {
    /// The handle, which differs if the table is made anew, and the flags.
    identity: Option<Vec<u8>>,
    chains: Digests,
    base_chains: BTreeSet<String>,
    /// The generation of the ruleset in which the rules were last found as written.
    verified: Option<u32>,
}

/// The rules of each chain that has any.
type Digests = BTreeMap<String, Vec<u64>>;

impl OwnTable {
    pub(crate) fn open(name: &'static str) -> Result<Self, NftError> {
        Ok(Self { name, socket: NftSocket::open()?, state: State::Unknown, was_repaired: false })
    }

    /// Replaces the table. Empty `contents` delete it.
    pub(crate) fn write(&mut self, contents: &Contents) -> Result<(), NftError> {
        let before = std::mem::replace(&mut self.state, State::Unknown);
        if contents.is_empty() {
            return Ok(delete_with(&self.socket, self.name)?);
        }
        for _ in 0..WRITES_MAX {
            // After a deletion, `nft` waits for all processors before it exits. A takeover must not.
            let script = match self.identity()? {
                Some(_) => contents.script(self.name),
                None => contents.new_table(self.name),
            };
            nft(&["-f", "-"], &script)?;
            let verified = self.socket.generation().ok();
            let identity = self.identity()?;
            let chains = digests(&self.rules(None)?);
            if chains.iter().map(|(name, rules)| (&**name, rules.len())).eq(contents.rule_counts())
            {
                let base_chains = contents.base_chains().cloned().collect();
                self.state = State::Written(Written { identity, chains, base_chains, verified });
                self.was_repaired |= matches!(before, State::Disturbed);
                return Ok(());
            }
        }
        Err(NftError::Disturbed(self.name))
    }

    /// Changes a table that [is in place](Self::is_in_place), without reading its other chains.
    /// After an error, it must be written whole.
    pub(crate) fn change(&mut self, change: &Change) -> Result<(), NftError> {
        let result = nft(&["-f", "-"], &change.script(self.name)).and_then(|_| self.note(change));
        if result.is_err() && self.is_in_place() {
            self.state = State::Unknown;
        }
        result
    }

    fn note(&mut self, change: &Change) -> Result<(), NftError> {
        let State::Written(written) = &mut self.state else {
            return Err(NftError::Disturbed(self.name));
        };
        let generation = self.socket.generation().ok();
        written.verified = generation.filter(|now| Some(now.wrapping_sub(1)) == written.verified);
        written.base_chains.extend(change.after.base_chains().cloned());
        for (chain, count) in change.chains() {
            let rules = rules::read(&self.socket, self.name, Some(chain))?;
            if rules.len() != count {
                return Err(NftError::Disturbed(self.name));
            }
            written.chains.remove(chain);
            written.chains.append(&mut digests(&rules));
        }
        Ok(())
    }

    /// Whether the table that we wrote is still there. This is quick, and does not read its rules.
    pub(crate) fn is_in_place(&mut self) -> bool {
        let State::Written(written) = &self.state else { return false };
        if self.identity().is_ok_and(|identity| identity != written.identity) {
            self.state = State::Disturbed;
        }
        !self.is_disturbed()
    }

    pub(crate) fn is_disturbed(&self) -> bool {
        matches!(self.state, State::Disturbed)
    }

    /// Returns whether the table is disturbed. It reads only the base chains, which a flush of the
    /// table and a saved copy that is loaded on top of it both change.
    pub(crate) fn verify_quickly(&mut self) -> bool {
        if self.needs_verifying()
            && self.is_in_place()
            && let State::Written(written) = &self.state
        {
            let differs = |chain: &String| {
                let rules = self.rules(Some(chain));
                rules.is_ok_and(|rules| digests(&rules).get(chain) != written.chains.get(chain))
            };
            if written.base_chains.iter().any(differs) {
                self.state = State::Disturbed;
            }
        }
        self.is_disturbed()
    }

    /// Whether the ruleset has changed since the table was last found as written.
    pub(crate) fn needs_verifying(&self) -> bool {
        matches!(&self.state, State::Written(written)
            if written.verified.is_none() || written.verified != self.socket.generation().ok())
    }

    /// Reads all rules. If they are not as written, the table is no longer in place.
    pub(crate) fn verify(&mut self) -> Result<Vec<Rule>, NftError> {
        let generation = self.socket.generation()?;
        let rules = self.rules(None)?;
        if self.needs_verifying() {
            let is_intact = match &self.state {
                State::Written(written) => {
                    written.chains == digests(&rules) && !self.drops(written)?
                }
                State::Unknown | State::Disturbed => false,
            };
            match &mut self.state {
                State::Written(written) if is_intact => written.verified = Some(generation),
                State::Written(_) | State::Unknown | State::Disturbed => {
                    self.state = State::Disturbed
                }
            }
        }
        Ok(rules)
    }

    pub(crate) fn rules(&self, chain: Option<&str>) -> io::Result<Vec<Rule>> {
        rules::read(&self.socket, self.name, chain)
    }

    /// Whether a write since the last call has undone another program's change.
    pub(crate) fn take_repair(&mut self) -> bool {
        std::mem::take(&mut self.was_repaired)
    }

    /// Whether a base chain has got the policy `drop`.
    fn drops(&self, written: &Written) -> io::Result<bool> {
        for name in &written.base_chains {
            let request =
                Message::new(libc::NFT_MSG_GETCHAIN, self.name).with_text(CHAIN_NAME, name);
            if self.socket.get(&request)?.is_some_and(|it| it.get(CHAIN_POLICY) == Some(DROP)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn identity(&self) -> io::Result<Option<Vec<u8>>> {
        let parts = |table: Message| {
            [TABLE_HANDLE, TABLE_FLAGS].map(|part| table.get(part).unwrap_or_default()).concat()
        };
        Ok(self.socket.table(self.name)?.map(parts))
    }
}

fn digests(rules: &[Rule]) -> Digests {
    let chains = rules.chunk_by(|a, b| a.chain == b.chain);
    let digests = |rules: &[Rule]| rules.iter().map(|rule| rule.digest).collect();
    chains.map(|rules| (rules[0].chain.clone(), digests(rules))).collect()
}

/// Deletes those of the tables that exist, whoever has written them. A failure is only logged.
pub(crate) fn delete(names: &[&str]) {
    if let Ok(socket) = NftSocket::open() {
        delete_all_with(&socket, names);
    }
}

pub(super) fn delete_all_with(socket: &NftSocket, names: &[&str]) {
    for name in names {
        if let Err(error) = delete_with(socket, name)
            // That is the answer of a kernel without nftables.
            && error.kind() != io::ErrorKind::InvalidInput
        {
            tracing::warn!(%error, "cannot remove an nftables table; run `nft delete table inet {name}`");
        }
    }
}

/// Asks first, since a failed transaction makes the kernel wait for all processors.
fn delete_with(socket: &NftSocket, name: &str) -> io::Result<()> {
    if socket.table(name)?.is_none() {
        return Ok(());
    }
    match socket.transact(&[Message::new(libc::NFT_MSG_DELTABLE, name)]) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
