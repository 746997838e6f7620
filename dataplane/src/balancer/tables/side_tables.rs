//! The tables without which the services still work. A thread of its own writes them, so that no
//! takeover waits for it, and a failure is only logged.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use leasehold_dataplane_core::service::{
    Contents, backup_table, closed_table, event_table, refusal_table, reload_table, timeout_table,
};
use leasehold_model::{Config, PortSet};
use tokio::sync::watch;

use super::own_table::delete;
use super::program::NftError;
use super::whole_table::WholeTable;
use crate::balancer::sync_daemons;

const BACKUP: &str = "leasehold-backup";
const CLOSED: &str = "leasehold-closed";
const EVENTS: &str = "leasehold-events";
const RELOAD: &str = "leasehold-reload";
const REFUSALS: &str = "leasehold-refusals";
const TIMEOUTS: &str = "leasehold-timeouts";
pub(super) const NAMES: [&str; 6] = [BACKUP, CLOSED, EVENTS, RELOAD, REFUSALS, TIMEOUTS];

/// How often the tables' rules are checked for outside changes.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// What the tables are made from.
#[derive(Clone, Debug, Default)]
pub struct SideRules {
    /// See [`closed_table`].
    pub closed: Vec<PortSet>,
    /// See [`reload_table`].
    pub balanced: Vec<PortSet>,
    /// See [`refusal_table`].
    pub hidden: BTreeSet<SocketAddr>,
    /// The configuration, if conntrack tracks its NAT services. See [`timeout_table`] and
    /// [`event_table`].
    pub tracked: Option<Arc<Config>>,
    /// IPVS gets copied connections here. See [`backup_table`].
    pub has_backup: bool,
}

impl PartialEq for SideRules {
    fn eq(&self, other: &Self) -> bool {
        let config = |rules: &Self| rules.tracked.as_ref().map(Arc::as_ptr);
        (&self.closed, &self.balanced, &self.hidden, config(self), self.has_backup)
            == (&other.closed, &other.balanced, &other.hidden, config(other), other.has_backup)
    }
}

#[derive(Debug, Default)]
pub struct SideTables {
    wanted: watch::Sender<SideRules>,
    /// The sender wakes the thread, which ends when that is dropped.
    thread: Option<(mpsc::SyncSender<()>, JoinHandle<()>)>,
    findings: Arc<Findings>,
}

#[derive(Debug, Default)]
struct Findings {
    was_repaired: AtomicBool,
    lacks_copy: AtomicBool,
}

impl SideTables {
    #[must_use]
    pub fn wanted(&self) -> SideRules {
        self.wanted.borrow().clone()
    }

    /// Does not wait for `nft`. Call it after the balancer has got the services.
    pub fn put(&mut self, wanted: SideRules) {
        if wanted == *self.wanted.borrow() {
            return;
        }
        let before = self.wanted.send_replace(wanted);
        // This table turns clients away, so it must not outlast its reason while `nft` hangs.
        if !before.closed.is_empty() && before.closed != self.wanted.borrow().closed {
            delete(&[CLOSED]);
        }
        self.wake();
    }

    /// Makes the thread repair the tables, if another program has changed them.
    pub fn wake(&mut self) {
        if self.thread.is_none() {
            let (sender, requests) = mpsc::sync_channel(1);
            let wanted = self.wanted.subscribe();
            let findings = self.findings.clone();
            let thread = std::thread::Builder::new().name("side-tables".to_owned());
            match thread.spawn(move || run(&requests, wanted, &findings)) {
                Ok(thread) => self.thread = Some((sender, thread)),
                Err(error) => tracing::debug!(%error, "cannot start the thread for side tables"),
            }
        }
        if let Some((sender, _)) = &self.thread {
            // If the channel is full, the thread will wake anyway.
            let _ = sender.try_send(());
        }
    }

    /// Whether a table was repaired since the last call.
    #[must_use]
    pub fn take_repair(&self) -> bool {
        self.findings.was_repaired.swap(false, Relaxed)
    }

    /// Whether nothing would stand in for the balancer's table after a flush of the ruleset.
    #[must_use]
    pub fn lacks_copy(&self) -> bool {
        self.findings.lacks_copy.load(Relaxed)
    }

    /// Waits until the thread has ended. The tables stay, without their copies.
    pub fn stop(self) {
        if let Some((sender, thread)) = self.thread {
            drop(sender);
            drop(thread.join());
        }
    }
}

struct SideTable {
    table: WholeTable,
    make: fn(&SideRules) -> Contents,
    /// What happens without the table.
    harm: &'static str,
    contents: Contents,
    /// Why the contents could not be written, and when.
    failure: Option<(String, Instant)>,
}

fn run(requests: &mpsc::Receiver<()>, mut wanted: watch::Receiver<SideRules>, findings: &Findings) {
    let mut tables = tables();
    let mut pause = Duration::MAX;
    wanted.mark_changed();
    while requests.recv_timeout(pause) != Err(RecvTimeoutError::Disconnected) {
        let has_changed = wanted.has_changed().unwrap_or(false);
        let rules = has_changed.then(|| wanted.borrow_and_update().clone());
        for side in &mut tables {
            side.put(rules.as_ref());
            // We ourselves delete that table.
            if side.table.take_repair() && side.table.name() != CLOSED {
                findings.was_repaired.store(true, Relaxed);
            }
        }
        let lacks_copy = |side: &SideTable| {
            side.table.lacks_copy() || (side.table.name() == RELOAD && side.failure.is_some())
        };
        findings.lacks_copy.store(tables.iter().any(lacks_copy), Relaxed);
        let is_used = tables.iter().any(|side| !side.contents.is_empty());
        pause = if is_used { REPAIR_INTERVAL } else { Duration::MAX };
    }
}

fn tables() -> [SideTable; NAMES.len()] {
    let side = |table, make, harm| SideTable {
        table,
        make,
        harm,
        contents: Contents::default(),
        failure: None,
    };
    [
        // First, since it drops clients once the balancer's table is no longer wanted.
        side(
            WholeTable::with_copy(RELOAD),
            (|rules| reload_table(&rules.balanced)) as fn(&SideRules) -> Contents,
            "a reload of the firewall may break balanced connections",
        ),
        side(
            WholeTable::new(CLOSED),
            |rules| closed_table(&rules.closed),
            "without a usable real server, some clients wait for seconds until they are refused",
        ),
        side(
            WholeTable::new(REFUSALS),
            |rules| refusal_table(&rules.hidden),
            "a real server that stops will refuse clients for up to a second",
        ),
        side(
            WholeTable::new(TIMEOUTS),
            |rules| rules.tracked.as_deref().map(timeout_table).unwrap_or_default(),
            "conntrack keeps closed connections for two minutes, which limits the rate of new ones",
        ),
        side(
            WholeTable::new(EVENTS),
            |rules| rules.tracked.as_deref().map(event_table).unwrap_or_default(),
            "`keep_connections = false` saves less processor time",
        ),
        side(
            WholeTable::new(BACKUP),
            |rules| match rules.has_backup {
                true => backup_table(sync_daemons::BACKUP, nix::unistd::geteuid().as_raw()),
                false => Contents::default(),
            },
            "any local user can add entries to IPVS during a takeover",
        ),
    ]
}

impl SideTable {
    /// `rules` is `None` if they have not changed.
    fn put(&mut self, rules: Option<&SideRules>) {
        let contents = rules.map(self.make).filter(|contents| *contents != self.contents);
        let has_just_failed =
            self.failure.as_ref().is_some_and(|(_, at)| at.elapsed() < RETRY_INTERVAL);
        match contents {
            Some(contents) => self.contents = contents,
            None if has_just_failed => return,
            None => {}
        }
        let why = self.table.put(&self.contents).err().map(|error| match error {
            NftError::Missing => {
                "the program nft is missing; install the package nftables".to_owned()
            }
            NftError::Run(_)
            | NftError::Refused(_)
            | NftError::Netlink(_)
            | NftError::Disturbed(_) => error.to_string(),
        });
        let before = self.failure.take().map(|(why, _)| why);
        if let Some(why) = why.as_ref().filter(|why| before.as_ref() != Some(why)) {
            tracing::warn!("{}: {why}", self.harm);
        }
        self.failure = why.map(|why| (why, Instant::now()));
    }
}
