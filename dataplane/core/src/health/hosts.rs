//! Tells a dead real server from one that only fails its checks.
//!
//! A host is *dead* if it used to answer pings, and has then answered neither a ping nor a check in ten
//! rounds. A round counts only if another real server on the same link has answered in it, so neither
//! a fault of this director's link nor a pause of this machine makes a host dead.
//!
//! A healthy host is pinged until it has answered once, and afterwards only to test its link.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use leasehold_model::{Backoff, BootNanos};

/// The least time from one round of pings to the next, and the timeout of a ping.
pub const PING_ROUND: Duration = Duration::from_secs(1);

const DEAD_AFTER_ROUNDS: u32 = 10;

/// How many other hosts of a silent host's link are pinged in a round.
const NEIGHBOURS: usize = 3;

/// The pauses between the pings of a host that has never answered a ping.
const FIRST_PINGS: Backoff = Backoff::new(PING_ROUND, Duration::from_secs(60));

/// What a probe says about its real server's host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The host sent something, even if that was a refusal or an error page.
    Answered,
    /// The probe failed without a packet from the host.
    Silent,
    /// The probe passed without a packet from the host, as a program or a file can.
    None,
}

/// The result of a ping.
#[derive(Clone, Copy, Debug)]
pub struct Ping {
    pub host: IpAddr,
    /// This director's address on the way to the host, which stands for the link. `None` without a
    /// route, and for the director itself.
    pub link: Option<IpAddr>,
    pub is_answered: bool,
}

/// The hosts of the real servers that have checks.
#[derive(Debug, Default)]
pub struct Hosts {
    hosts: BTreeMap<IpAddr, Host>,
    round: u64,
    needs_round: bool,
}

#[derive(Debug)]
struct Host {
    /// With its zone, if it is link-local.
    address: SocketAddr,
    link: Option<IpAddr>,
    pings: Pings,
    /// The rounds that have counted against it since a probe found it silent.
    silent_rounds: Option<u32>,
    pinged_in: u64,
    answered_in: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pings {
    /// It has answered none of `tries` pings. The next probe after `retry_at` makes another due.
    Unanswered {
        tries: u32,
        retry_at: BootNanos,
        is_due: bool,
    },
    Answered,
}

impl Host {
    fn new(address: SocketAddr) -> Self {
        let pings = Pings::Unanswered { tries: 0, retry_at: BootNanos::default(), is_due: false };
        Self { address, link: None, pings, silent_rounds: None, pinged_in: 0, answered_in: 0 }
    }

    fn is_suspect(&self) -> bool {
        self.pings == Pings::Answered && self.silent_rounds.is_some()
    }

    fn needs_ping(&self) -> bool {
        self.is_suspect() || matches!(self.pings, Pings::Unanswered { is_due: true, .. })
    }

    fn handle_answer(&mut self, round: u64) {
        self.silent_rounds = None;
        self.answered_in = round;
    }
}

impl Hosts {
    /// Records a probe of the real server at `real`. Returns whether it makes a round necessary.
    pub fn handle_probe(&mut self, real: SocketAddr, evidence: Evidence, now: BootNanos) -> bool {
        let host = self.hosts.entry(real.ip()).or_insert_with(|| Host::new(real));
        match evidence {
            Evidence::Answered => host.handle_answer(self.round),
            Evidence::Silent => host.silent_rounds = host.silent_rounds.or(Some(0)),
            Evidence::None => {}
        }
        if let Pings::Unanswered { retry_at, is_due, .. } = &mut host.pings {
            *is_due |= evidence != Evidence::Silent && now >= *retry_at;
        }
        host.needs_ping() && !std::mem::replace(&mut self.needs_round, true)
    }

    /// Forgets the hosts that are not `configured`.
    pub fn retain(&mut self, configured: &BTreeSet<IpAddr>) {
        self.hosts.retain(|host, _| configured.contains(host));
    }

    #[must_use]
    pub fn needs_round(&self) -> bool {
        self.needs_round
    }

    /// Returns the hosts to ping: up to `limit` for their own sake, which take turns, and a few
    /// neighbours of those that are silent.
    pub fn begin_round(&mut self, limit: usize) -> Vec<SocketAddr> {
        self.round += 1;
        let mut hosts = Vec::from_iter(self.hosts.values_mut());
        hosts.sort_by_key(|host| (!host.is_suspect(), host.pinged_in));
        let (mut due, others): (Vec<_>, Vec<_>) =
            hosts.into_iter().partition(|host| host.needs_ping());
        due.truncate(limit);
        let links = due.iter().filter(|host| host.is_suspect()).filter_map(|host| host.link);
        let mut wanted: BTreeMap<_, _> = links.map(|link| (link, NEIGHBOURS)).collect();
        for host in others.into_iter().filter(|host| host.pings == Pings::Answered) {
            if let Some(count @ 1..) = host.link.and_then(|link| wanted.get_mut(&link)) {
                *count -= 1;
                due.push(host);
            }
        }
        due.iter_mut().for_each(|host| host.pinged_in = self.round);
        due.iter().map(|host| host.address).collect()
    }

    /// Ends the round with the `pings` that could be sent, and returns the dead hosts.
    pub fn end_round(&mut self, pings: &[Ping], now: BootNanos) -> BTreeSet<IpAddr> {
        for host in self.hosts.values_mut().filter(|host| host.pinged_in == self.round) {
            if let Pings::Unanswered { tries, .. } = host.pings {
                let retry_at = now.after(FIRST_PINGS.delay(tries));
                let tries = tries.saturating_add(1);
                host.pings = Pings::Unanswered { tries, retry_at, is_due: false };
            }
        }
        for ping in pings {
            let Some(host) = self.hosts.get_mut(&ping.host) else { continue };
            // A link that fails takes its route along, so a silent host keeps the link that it had.
            if ping.is_answered || host.answered_in == self.round || host.link.is_none() {
                host.link = ping.link;
            }
            if ping.is_answered {
                host.pings = Pings::Answered;
                host.handle_answer(self.round);
            }
        }
        let answered = self.hosts.values().filter(|host| host.answered_in == self.round);
        let working: BTreeSet<_> = answered.filter_map(|host| host.link).collect();
        for ping in pings {
            if let Some(host) = self.hosts.get_mut(&ping.host)
                && host.is_suspect()
                && host.answered_in != self.round
                && host.link.is_some_and(|link| working.contains(&link))
            {
                host.silent_rounds = host.silent_rounds.map(|rounds| rounds.saturating_add(1));
            }
        }
        self.needs_round = self.hosts.values().any(Host::needs_ping);
        let dead =
            self.hosts.iter().filter(|(_, host)| host.silent_rounds >= Some(DEAD_AFTER_ROUNDS));
        dead.map(|(address, _)| *address).collect()
    }
}
