//! Decides when a host is short of conntrack entries, source ports or descriptors.
//!
//! Only a scan of the table shows how many source ports a real server takes. The table is ordered by a
//! hash, so its first entries are a fair *sample*. But the kernel's total includes expired entries
//! until a scan meets them, so a sample errs upwards. It can end a warning, but it begins one only if
//! the kernel drops connections too. Otherwise a scan of the whole table decides.

mod limits;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use leasehold_model::{BootNanos, Code, Condition};

pub use limits::{Limits, needs_conntrack};
pub use usage::{Lack, Usage};

/// The ports that source NAT has for each pair of a source address and a server's address and port.
pub const SOURCE_PORTS: u64 = 64_512;

/// In per cent. A warning ends at a lower level than it begins, so that it does not come and go.
const WARN_FROM: u64 = 70;
const WARN_UNTIL: u64 = 65;

/// An exhaustion outlasts its last drop, as do the failures of the checks that it has caused.
const EXHAUSTED_FOR: Duration = Duration::from_secs(5);

/// A sample has this many entries, or this part of the table. Its error is then below 3 %.
const SAMPLE_MIN: u64 = 8192;
const SAMPLE_PART: u64 = 32;
const SAMPLE_PAUSE_MIN: Duration = Duration::from_secs(2);
const SAMPLE_PAUSE_MAX: Duration = Duration::from_secs(8);
/// The pause after a scan, as a multiple of its CPU time.
const PAUSE_FACTOR: u32 = 40;

/// How many real servers a warning names.
const NAMED_MAX: usize = 3;

/// The ports in use for each real server, at the source address that has the fewest left.
pub type PortsInUse = BTreeMap<SocketAddr, u64>;

/// The result of a scan.
#[derive(Clone, Debug, Default)]
pub struct Scan {
    pub ports: PortsInUse,
    /// The whole table was read, so `ports` is no estimate.
    pub is_whole: bool,
    pub cpu_time: Duration,
}

#[derive(Debug, Default)]
pub struct Capacity {
    usage: Usage,
    is_table_low: bool,
    ports: PortsInUse,
    low_servers: BTreeSet<SocketAddr>,
    /// When entries, ports and descriptors were last lacking.
    lacked_entries: Option<BootNanos>,
    lacked_ports: Option<BootNanos>,
    lacked_descriptors: Option<BootNanos>,
    next_sample: BootNanos,
    next_whole: BootNanos,
    wants_whole: bool,
}

impl Capacity {
    pub fn handle_usage(&mut self, usage: Usage, now: BootNanos) {
        self.usage = usage;
        self.is_table_low = usage.is_over(threshold(self.is_table_low));
        match usage.lack_since(now) {
            Some(Lack::Entries) => self.lacked_entries = Some(now),
            Some(Lack::Ports) => self.lacked_ports = Some(now),
            Some(Lack::Descriptors) | None => {}
        }
        if !usage.is_crowded() {
            self.wants_whole = false;
            self.set_ports(PortsInUse::new(), now);
        }
    }

    pub fn handle_lack_of_descriptors(&mut self, now: BootNanos) {
        self.lacked_descriptors = Some(now);
    }

    /// How many entries to scan now, if a scan is due.
    #[must_use]
    pub fn poll_scan(&self, now: BootNanos) -> Option<u64> {
        if self.wants_whole && now >= self.next_whole {
            return Some(u64::MAX);
        }
        (self.usage.is_crowded() && now >= self.next_sample)
            .then(|| SAMPLE_MIN.max(self.usage.entries / SAMPLE_PART))
    }

    pub fn handle_scan(&mut self, Scan { ports, is_whole, cpu_time }: Scan, now: BootNanos) {
        let pause = cpu_time * PAUSE_FACTOR;
        if is_whole {
            (self.next_whole, self.next_sample) = (now.after(pause), now.after(SAMPLE_PAUSE_MIN));
        } else {
            self.next_sample = now.after(pause.clamp(SAMPLE_PAUSE_MIN, SAMPLE_PAUSE_MAX));
        }
        let low = self.low_among(&ports);
        let is_dropping = is_recent(self.lacked_entries.max(self.lacked_ports), now);
        self.wants_whole = !is_whole && !is_dropping && (self.is_table_low || !low.is_empty());
        if is_whole || is_dropping || low.is_subset(&self.low_servers) {
            self.set_ports(ports, now);
        }
    }

    fn set_ports(&mut self, ports: PortsInUse, now: BootNanos) {
        let low = self.low_among(&ports);
        if !low.is_empty() || !is_recent(self.lacked_ports, now) {
            self.low_servers = low;
        }
        self.ports = ports;
    }

    fn low_among(&self, ports: &PortsInUse) -> BTreeSet<SocketAddr> {
        let is_low = |(server, used): &(&SocketAddr, &u64)| {
            **used * 100 >= SOURCE_PORTS * threshold(self.low_servers.contains(server))
        };
        ports.iter().filter(is_low).map(|(server, _)| *server).collect()
    }

    #[must_use]
    pub fn usage(&self) -> Usage {
        self.usage
    }

    /// Empty while the table is too small for any server to be short of ports.
    #[must_use]
    pub fn ports(&self) -> &PortsInUse {
        &self.ports
    }

    #[must_use]
    pub fn conditions(&self, now: BootNanos) -> Vec<Condition> {
        let mut all = Vec::new();
        let table = format!("its conntrack table of {} entries", self.usage.limit);
        if is_recent(self.lacked_entries, now) {
            let why = format!("{table} is full, so it drops new connections");
            all.push(Condition::new(Code::ConntrackFull, why));
        } else if self.is_table_low {
            let why = format!("{table} has reached {WARN_FROM} %");
            all.push(Condition::new(Code::ConntrackFull, why).as_forewarning());
        }
        if let Some(servers) = name(&self.low_servers) {
            all.push(if is_recent(self.lacked_ports, now) {
                let why = format!("it has run out of source ports for {servers}");
                Condition::new(Code::SourcePortsLow, why + ", so it drops new connections")
            } else {
                let why = format!("it has used {WARN_FROM} % of its source ports for {servers}");
                Condition::new(Code::SourcePortsLow, why).as_forewarning()
            });
        }
        if is_recent(self.lacked_descriptors, now) {
            all.push(Condition::new(Code::DescriptorsLow, "it has run out of file descriptors"));
        }
        all
    }
}

fn threshold(is_warning: bool) -> u64 {
    if is_warning { WARN_UNTIL } else { WARN_FROM }
}

fn is_recent(lacked: Option<BootNanos>, now: BootNanos) -> bool {
    lacked.is_some_and(|at| now.since(at) < EXHAUSTED_FOR)
}

fn name(servers: &BTreeSet<SocketAddr>) -> Option<String> {
    let named = Vec::from_iter(servers.iter().take(NAMED_MAX).map(ToString::to_string)).join(", ");
    Some(match servers.len() {
        0 => return None,
        1 => format!("real server {named}"),
        2..=NAMED_MAX => format!("real servers {named}"),
        count => format!("real servers {named} and {} more", count - NAMED_MAX),
    })
}
