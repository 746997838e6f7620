//! One virtual router at one director: it sends adverts while its lease is held, and evaluates the
//! adverts of other routers.
//!
//! The lease alone decides which director is the holder; adverts never do. Received adverts are
//! used to detect and report a master outside the cluster. With `foreign_master = "yield"`, the
//! router also yields to that master, as a VRRP backup does.
//!
//! The router does no I/O: it takes instants and events, and returns [`Command`]s and the next
//! timeout.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use leasehold_model::{BootNanos, ForeignMaster};

use super::{Expected, Reason, Received, Validation, master_down, skew, validate};

/// Limits the rate of replies, since any host on the link can forge adverts to keep us busy.
const MIN_REPLY_INTERVAL: Duration = Duration::from_millis(500);

/// The most routers that are remembered, since any host on the link can forge sources.
pub(super) const SOURCES: usize = 16;

/// Who holds the virtual router's lease, as far as this director knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseState {
    /// There is no leader, so the local log may be stale: an advert may come from a newer holder.
    Unknown,
    Nobody,
    /// Another director holds the lease. It sends the adverts and watches for foreign masters.
    Another,
    /// The log grants the lease to this director, but no traffic passes yet.
    Granted,
    /// This director holds the lease, and its traffic passes.
    Open,
}

/// An action that the router requests from its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Send an advert of this priority.
    Advertise(u8),
    /// A lower-priority master advertised. Announce the VIPs: neighbours may cache that master's
    /// MAC.
    Announce,
    /// A higher-priority master advertised: release the lease.
    Yield,
}

/// A router outside the cluster that uses our VRID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Foreign {
    pub source: IpAddr,
    pub priority: u8,
    pub since: BootNanos,
    /// When the foreign router counts as gone, unless it advertises again.
    down: BootNanos,
}

/// What the router sends and expects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub expected: Expected,
    /// The priority in adverts, from 1 to 255.
    pub priority: u8,
    /// The source address of adverts. `None` if the director has none.
    pub source: Option<IpAddr>,
    pub policy: ForeignMaster,
}

/// Counts of sent, received and dropped packets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub sent: u64,
    pub received: u64,
    pub dropped: BTreeMap<Reason, u64>,
}

#[derive(Clone, Debug)]
pub struct Router {
    settings: Settings,
    lease: LeaseState,
    next_advert: Option<BootNanos>,
    pub(super) foreign: BTreeMap<IpAddr, Foreign>,
    /// The sources of adverts received while another director held the lease. That holder's last
    /// advert may arrive after the handover, so the next advert from each of these sources is
    /// ignored.
    holder_sources: BTreeSet<IpAddr>,
    /// When the initial listening period ends. Any existing master has advertised by then.
    listens_until: Option<BootNanos>,
    advertised: bool,
    /// Another program on this machine serves the addresses.
    claimed: bool,
    /// When this router last replied to a master of lower priority.
    answered: Option<BootNanos>,
    /// When this router last replied to an advert of priority 0.
    resignation_answered: Option<BootNanos>,
    commands: VecDeque<Command>,
    pub counters: Counters,
}

impl Router {
    #[must_use]
    pub fn new(settings: Settings, now: BootNanos) -> Self {
        let mut router = Self {
            settings,
            lease: LeaseState::Unknown,
            next_advert: None,
            foreign: BTreeMap::new(),
            holder_sources: BTreeSet::new(),
            listens_until: None,
            advertised: false,
            claimed: false,
            answered: None,
            resignation_answered: None,
            commands: VecDeque::new(),
            counters: Counters::default(),
        };
        router.listen(now);
        router
    }

    /// With the `yield` policy, starts a listening period long enough to detect any existing
    /// master.
    fn listen(&mut self, now: BootNanos) {
        self.listens_until = match self.settings.policy {
            ForeignMaster::Warn => None,
            ForeignMaster::Yield => {
                Some(now.after(down_after(&self.settings, interval(&self.settings))))
            }
        };
    }

    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Replaces the settings, from the next advert on.
    pub fn handle_settings(&mut self, settings: Settings, now: BootNanos) {
        let faster = settings.expected.interval_ms < self.settings.expected.interval_ms;
        self.settings = settings;
        if faster && self.next_advert.is_some() {
            self.next_advert = Some(now);
        }
    }

    pub fn handle_lease_state(&mut self, lease: LeaseState, now: BootNanos) {
        let before = std::mem::replace(&mut self.lease, lease);
        if before == lease {
            return;
        }
        match lease {
            LeaseState::Another => {
                // From now on, the director that holds the lease watches for foreign masters.
                self.foreign.clear();
                self.holder_sources.clear();
                self.listens_until = None;
                self.stop_advertising();
            }
            LeaseState::Nobody => {
                self.stop_advertising();
                if before == LeaseState::Unknown {
                    self.listen(now);
                }
            }
            LeaseState::Unknown => self.stop_advertising(),
            // The lease expired, but may still be renewed.
            LeaseState::Granted if before == LeaseState::Open => self.stop_advertising(),
            // Advertise now, so that the foreign master has stopped by the time traffic passes.
            LeaseState::Granted if self.foreign_master(now).is_some() => self.advertise(now),
            LeaseState::Granted => {}
            LeaseState::Open => {
                self.listens_until = None;
                self.advertise(now);
            }
        }
    }

    /// Sets whether another program on this machine serves the addresses. If so, this director must
    /// not take over. This director does not receive that program's adverts; the other directors
    /// evaluate them.
    pub fn handle_claimed(&mut self, claimed: bool, now: BootNanos) {
        self.claimed = claimed;
        self.yield_to_claim(now);
    }

    /// Yields to another local program that serves the addresses. That program took over although
    /// it receives our adverts, so it is treated as having a higher priority.
    fn yield_to_claim(&mut self, now: BootNanos) {
        if let Some(source) = self.settings.source
            && self.claimed
            && self.lease == LeaseState::Open
        {
            let higher = self.settings.priority.saturating_add(1);
            self.handle_foreign_advert(source, higher, interval(&self.settings), now);
        }
    }

    /// Handles a packet with our VRID that arrived on our interface.
    pub fn handle_packet(&mut self, received: &Received, now: BootNanos) {
        // Our own advert, looped back for another program on this machine.
        if self.settings.source == Some(received.source()) {
            return;
        }
        let (advert, source) = match validate(&self.settings.expected, received) {
            Validation::Dropped(reason) => return self.count(reason),
            Validation::Advert { advert, source, note } => {
                if let Some(note) = note {
                    self.count(note);
                }
                (advert, source)
            }
        };
        self.counters.received += 1;
        if let (super::Auth::Ah { sequence, .. }, super::Auth::Ah { sequence: highest, .. }) =
            (advert.auth, &mut self.settings.expected.auth)
        {
            *highest = sequence.max(*highest);
        }
        match self.lease {
            LeaseState::Another if self.holder_sources.len() < SOURCES => {
                self.holder_sources.insert(source);
            }
            LeaseState::Another => {}
            // A known foreign master stays foreign, but a new source might be one of our directors.
            LeaseState::Unknown if !self.foreign.contains_key(&source) => {}
            LeaseState::Nobody | LeaseState::Granted | LeaseState::Open
                if self.holder_sources.remove(&source) => {}
            LeaseState::Unknown | LeaseState::Nobody | LeaseState::Granted | LeaseState::Open => {
                let interval = Duration::from_millis(advert.interval_ms.into());
                self.handle_foreign_advert(source, advert.priority, interval, now);
            }
        }
    }

    fn handle_foreign_advert(
        &mut self,
        source: IpAddr,
        priority: u8,
        interval: Duration,
        now: BootNanos,
    ) {
        if priority == 0 {
            // The sender resigned: the backup with the highest priority goes first (RFC 9568,
            // 6.4.2).
            let wait = skew(self.settings.expected.version, self.settings.priority, interval);
            if let Some(foreign) = self.foreign.get_mut(&source) {
                foreign.down = foreign.down.min(now.after(wait));
            }
            // RFC 9568, 6.4.3: "If the Priority in the ADVERTISEMENT is 0, then: Send an
            // ADVERTISEMENT." Otherwise the sender's backups would elect another master.
            if self.lease == LeaseState::Open && may_reply(self.resignation_answered, now) {
                self.resignation_answered = Some(now);
                self.advertise(now);
            }
            return;
        }
        if self.foreign.len() >= SOURCES && !self.foreign.contains_key(&source) {
            return;
        }
        let down = now.after(down_after(&self.settings, interval));
        let entry = self.foreign.entry(source);
        let foreign = entry.or_insert(Foreign { source, priority, since: now, down });
        (foreign.priority, foreign.down) = (priority, down);
        let foreign = *foreign;
        if self.lease != LeaseState::Open {
            return;
        }
        if self.is_above(&foreign) {
            if self.settings.policy == ForeignMaster::Yield {
                self.commands.push_back(Command::Yield);
            }
        } else if may_reply(self.answered, now) {
            self.answered = Some(now);
            self.advertise(now);
            self.commands.push_back(Command::Announce);
        }
    }

    pub fn handle_timeout(&mut self, now: BootNanos) {
        self.foreign.retain(|_, foreign| foreign.down > now);
        self.listens_until = self.listens_until.filter(|until| *until > now);
        if self.next_advert.is_some_and(|next| next <= now) {
            self.advertise(now);
            // Repeat the yield, in case the earlier command was lost.
            self.yield_to_claim(now);
        }
    }

    /// Whether the router must not take over yet. Either it is still listening for a foreign
    /// master, or another local program serves the addresses.
    #[must_use]
    pub fn listens(&self, now: BootNanos) -> bool {
        self.claimed || self.listens_until.is_some_and(|until| until > now)
    }

    /// The live master outside the cluster with the highest priority.
    #[must_use]
    pub fn foreign_master(&self, now: BootNanos) -> Option<Foreign> {
        let alive = self.foreign.values().filter(|foreign| foreign.down > now);
        alive.max_by_key(|foreign| (foreign.priority, foreign.source)).copied()
    }

    /// Whether the policy is to yield to a master outside the cluster.
    #[must_use]
    pub fn would_yield(&self) -> bool {
        self.settings.policy == ForeignMaster::Yield
    }

    /// Whether this director holds the lease and its traffic passes.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.lease == LeaseState::Open
    }

    /// The highest AH sequence number received, or 0 without AH.
    #[must_use]
    pub fn highest_sequence(&self) -> u32 {
        match self.settings.expected.auth {
            super::Auth::Ah { sequence, .. } => sequence,
            super::Auth::None | super::Auth::Pass(_) | super::Auth::Signed(_) => 0,
        }
    }

    pub fn poll_command(&mut self) -> Option<Command> {
        self.commands.pop_front()
    }

    /// When to call [`Self::handle_timeout`] next.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootNanos> {
        let down = self.foreign.values().map(|foreign| foreign.down).min();
        [self.next_advert, down, self.listens_until].into_iter().flatten().min()
    }

    /// Whether a foreign router outranks this router: by priority, then by address, as in VRRP.
    fn is_above(&self, foreign: &Foreign) -> bool {
        (foreign.priority, Some(foreign.source)) > (self.settings.priority, self.settings.source)
    }

    fn advertise(&mut self, now: BootNanos) {
        self.commands.push_back(Command::Advertise(self.settings.priority));
        self.advertised = true;
        self.next_advert = (self.lease == LeaseState::Open).then(|| {
            let every = interval(&self.settings);
            // Count from the due time, so that adverts do not drift, but never catch up in a
            // burst.
            let beat = self.next_advert.filter(|due| *due <= now).map(|due| due.after(every));
            beat.filter(|next| *next > now).unwrap_or_else(|| now.after(every))
        });
    }

    fn stop_advertising(&mut self) {
        self.next_advert = None;
        if std::mem::take(&mut self.advertised) {
            self.commands.push_back(Command::Advertise(0));
        }
    }

    /// Counts a packet that was dropped, or accepted with a mismatch.
    pub fn count(&mut self, reason: Reason) {
        *self.counters.dropped.entry(reason).or_default() += 1;
    }
}

fn may_reply(answered: Option<BootNanos>, now: BootNanos) -> bool {
    answered.is_none_or(|at| now.since(at) >= MIN_REPLY_INTERVAL)
}

fn interval(settings: &Settings) -> Duration {
    Duration::from_millis(settings.expected.interval_ms.into())
}

/// How long after an advert its sender counts as gone.
fn down_after(settings: &Settings, interval: Duration) -> Duration {
    master_down(settings.expected.version, settings.priority, interval)
}
