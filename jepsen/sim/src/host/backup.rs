//! What an operator does to a host's data: back up, restore, wipe and `recover`.

use std::error::Error;
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use leasehold_node_core::quorum::bootstrap::MemberIdentity;
use leasehold_raft::Peer;
use leasehold_raft::lease::has_spare;
use leasehold_raft::state::State;
use leasehold_raft::store::{self, Engine, RedbEngine};
use tokio::runtime::Builder;

use super::Host;
use crate::daemon::joining::founder_of;
use crate::daemon::keys;
use crate::disk::Content;
use crate::network::address_of;

/// The store's folder in a data directory.
const STORE: &str = "raft";
/// The log in that folder, on a real disk.
const LOG: &str = "log.redb";

type Files = Vec<(OsString, Vec<u8>)>;

/// A copy of a member's disk, without its memory.
#[derive(Clone)]
pub(crate) struct Backup {
    pub(crate) identity: MemberIdentity,
    log: Content,
    files: Files,
    /// What the member had applied.
    pub(crate) state: Arc<State>,
    /// Whether the member may be the only voter in this copy, or may win its spare vote.
    pub(crate) votes_alone: bool,
}

impl Host {
    /// `None` unless the host is a member that has applied something.
    pub(crate) fn backup(&self) -> Option<Backup> {
        let (identity, state) = (self.identity()?, self.applied.clone());
        let logged = self.logged_voters();
        let votes_alone = logged
            .iter()
            .chain(&state.voters)
            .any(|voters| voters.iter().eq([&identity.node]) || has_spare(voters));
        let (log, files) = (self.disk.durable(), read_files(&self.dir).ok()?);
        (state.applied > 0).then_some(Backup { identity, log, files, state, votes_alone })
    }

    /// Empties the disk of a host that is off.
    pub(crate) fn wipe(&mut self) {
        // The directory is missing if the daemon never opened its store.
        drop(fs::remove_dir_all(&self.dir));
        self.site.ledger().identities.remove(&self.index);
        self.disk.replace(Content::default());
        self.applied = Arc::default();
    }

    /// Replaces the disk of a host that is off.
    pub(crate) fn restore(&mut self, backup: &Backup) {
        self.wipe();
        self.site.ledger().identities.insert(self.index, backup.identity.clone());
        self.disk.replace(backup.log.clone());
        self.applied = backup.state.clone();
        self.last_voters =
            Vec::from_iter(backup.votes_alone.then(|| [backup.identity.node].into()));
        write_files(&self.dir, &backup.files).expect("the temporary directory is writable");
    }
}

impl Backup {
    /// The data that `recover` makes of this copy on `host`, for the new cluster `cluster`.
    pub(crate) fn recovered(&self, host: usize, cluster: &str) -> Result<Self, String> {
        // The product's code works on real files, so it gets a thread with the real clock.
        let recover = || self.recover_on_files(host, cluster).map_err(|error| error.to_string());
        let made = std::thread::scope(|scope| scope.spawn(recover).join());
        made.unwrap_or_else(|_| Err("it panicked".to_owned()))
    }

    fn recover_on_files(&self, host: usize, cluster: &str) -> Result<Self, Box<dyn Error>> {
        let (old, new) = (tempfile::tempdir()?, tempfile::tempdir()?);
        write_files(old.path(), &self.files)?;
        RedbEngine::create(&old.path().join(STORE).join(LOG))?.write(&self.log.as_batch())?;
        let survey = Builder::new_current_thread().build()?.block_on(store::inspect(old.path()))?;
        let predecessor = keys::predecessor(&self.identity, &survey.state, cluster);
        let state = survey.state.recovered(self.identity.node, cluster);
        let (mut state, identity) = (state.ok_or("the host is not a member")?, founder_of(cluster));
        state.predecessor = Some(Arc::new(predecessor));
        let peer = Peer { name: state.name_of(identity.node), address: address_of(host) };
        store::create_recovered(new.path(), (identity.node, peer), survey.last, state.clone())?;
        // The store's thread may still have the log locked, so read a copy.
        let copy = new.path().join(LOG);
        fs::copy(new.path().join(STORE).join(LOG), &copy)?;
        let log = Content::without_entries(&RedbEngine::open(&copy)?)?;
        let files = read_files(new.path())?;
        Ok(Self { identity, log, files, state: Arc::new(state), votes_alone: true })
    }
}

/// The store's files, without the log and those that describe the writes to it.
fn read_files(dir: &Path) -> io::Result<Files> {
    let entries = fs::read_dir(dir.join(STORE))?.flatten();
    let kept = entries
        .filter(|entry| [LOG, "mark", "synced"].iter().all(|name| entry.file_name() != *name));
    kept.map(|entry| Ok((entry.file_name(), fs::read(entry.path())?))).collect()
}

fn write_files(dir: &Path, files: &Files) -> io::Result<()> {
    fs::create_dir_all(dir.join(STORE))?;
    files.iter().try_for_each(|(name, bytes)| fs::write(dir.join(STORE).join(name), bytes))
}
