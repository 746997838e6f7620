//! keepalived and its systemd unit on each director. Its adverts always arrive, it does not preempt,
//! and it ignores the cluster's adverts.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use leasehold_random::Random;

const MS: u64 = 1_000_000;

/// When a backup takes over from a silent master, and from a master that resigns.
const MASTER_DOWN: u64 = 3_600 * MS;
const SKEW: u64 = 600 * MS;

/// keepalived exits this long after it has removed its VIPs.
const EXITS_AFTER: u64 = 1_000 * MS;

pub(crate) const INSTANCES: [(&str, IpAddr); 2] = [
    ("VI_1", IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1))),
    ("VI_2", IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2))),
];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Process {
    #[default]
    Stopped,
    PoweredOff,
    Running {
        since: u64,
    },
    Stopping {
        resigns_at: u64,
    },
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Unit {
    pub(crate) is_enabled: bool,
    /// `systemctl stop` has no effect.
    pub(crate) ignores_stop: bool,
    process: Process,
}

impl Unit {
    pub(crate) fn runs(&self) -> bool {
        matches!(self.process, Process::Running { .. } | Process::Stopping { .. })
    }

    pub(crate) fn is_stopping(&self) -> bool {
        matches!(self.process, Process::Stopping { .. })
    }

    pub(crate) fn enable_and_start(&mut self, now: u64) {
        self.is_enabled = true;
        if !self.runs() {
            self.process = Process::Running { since: now };
        }
    }

    pub(crate) fn power_off(&mut self) {
        self.process = Process::PoweredOff;
    }

    pub(crate) fn boot(&mut self, now: u64) {
        if self.process == Process::PoweredOff {
            self.process =
                if self.is_enabled { Process::Running { since: now } } else { Process::Stopped };
        }
    }
}

pub(crate) struct Routers {
    /// By host.
    pub(crate) units: Vec<Unit>,
    /// The host that has each VIP.
    pub(crate) masters: BTreeMap<IpAddr, usize>,
    /// When a backup takes each VIP whose master has gone.
    elections: BTreeMap<IpAddr, u64>,
    random: Random,
}

impl Routers {
    pub(crate) fn new(directors: usize, random: Random) -> Self {
        let (masters, elections) = Default::default();
        Self { units: vec![Unit::default(); directors], masters, elections, random }
    }

    /// How long `systemctl enable` or `disable` takes this time.
    pub(crate) fn reload_time(&mut self) -> Duration {
        Duration::from_millis(self.random.in_range(50, 3_000))
    }

    pub(crate) fn stop(&mut self, host: usize, now: u64) {
        let unit = &mut self.units[host];
        if matches!(unit.process, Process::Running { .. }) && !unit.ignores_stop {
            unit.process =
                Process::Stopping { resigns_at: now + self.random.in_range(10, 300) * MS };
        }
    }

    pub(crate) fn step(&mut self, now: u64) {
        for unit in &mut self.units {
            if matches!(unit.process, Process::Stopping { resigns_at } if resigns_at + EXITS_AFTER <= now)
            {
                unit.process = Process::Stopped;
            }
        }
        for (_, vip) in INSTANCES {
            let wait = match self.masters.get(&vip).map(|host| self.units[*host].process) {
                Some(Process::Stopping { resigns_at }) if resigns_at <= now => SKEW,
                Some(Process::Stopped | Process::PoweredOff) => MASTER_DOWN,
                Some(Process::Running { .. } | Process::Stopping { .. }) => continue,
                None => {
                    self.elect(vip, now);
                    continue;
                }
            };
            self.masters.remove(&vip);
            self.elections.insert(vip, now + wait);
        }
    }

    fn elect(&mut self, vip: IpAddr, now: u64) {
        let has_listened = |host: &usize| matches!(self.units[*host].process, Process::Running { since } if since + MASTER_DOWN <= now);
        let backups = Vec::from_iter((0..self.units.len()).filter(has_listened));
        if !backups.is_empty() && self.elections.get(&vip).is_none_or(|at| *at <= now) {
            self.masters.insert(vip, self.random.pick(&backups));
        }
    }
}
