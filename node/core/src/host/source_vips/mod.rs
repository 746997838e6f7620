//! Finds the real servers that the holder reaches from its own address, but not from a VIP that source
//! NAT uses. They pass their checks, and yet serve nobody.
//!
//! That happens if a server has no route back to the VIP, or has the VIP itself for DR. Each server is
//! tried once from each VIP under each lease, and again until it answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use leasehold_model::{
    Backoff, BootNanos, Config, Epoch, GroupId, MemberReport, Network, PortRange, Problem,
    Protocol, RealServer, ServiceMatch, VirtualServer,
};
use leasehold_raft_core::state::State;
use serde::{Deserialize, Serialize};

/// The time in which a new VIP is bound, and in which the neighbours learn where a VIP has moved.
const FIRST_TRY_AFTER: Duration = Duration::from_secs(2);
/// The second try comes after the repeated announcement, in case the first was lost.
const RETRIES: Backoff = Backoff::new(Duration::from_secs(4), Duration::from_secs(30));
/// How many tries in a row must fail before that is a problem.
const FAILURES: u32 = 2;
/// The ports from which the kernel chooses by default begin here.
const EPHEMERAL_PORTS: u16 = 32_768;

/// The way from a VIP to a real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SourcePath {
    pub vip: IpAddr,
    pub server: SocketAddr,
}

/// A path to try, and the lease that allows it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Attempt {
    pub path: SourcePath,
    /// The source port, if the kernel must not choose it.
    pub port: Option<u16>,
    pub instance: String,
    pub group: GroupId,
    pub epoch: Epoch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    FromVip,
    OnlyFromOwnAddress,
    /// The server does not answer the own address either.
    NotAtAll,
    /// The lease has ended, or this director lacks something.
    Unknown,
}

/// By instance.
pub type UsableLeases = BTreeMap<String, (GroupId, Epoch)>;

/// The leases whose VIPs get replies. `bound_under` gives the epoch of a group that is held and bound.
pub fn usable_leases(
    state: &State,
    report: &MemberReport,
    bound_under: impl Fn(GroupId) -> Option<Epoch>,
) -> UsableLeases {
    let usable = |(name, group): (&String, &GroupId)| {
        let epoch = bound_under(*group)?;
        let is_attached = state.config.instances.get(name)?.cloud.is_none()
            || report.attachments.get(name).is_some_and(|status| status.confirms(epoch));
        is_attached.then(|| (name.clone(), (*group, epoch)))
    };
    state.groups.iter().filter_map(usable).collect()
}

/// The paths of the TCP services in `config` that can be tried while `running` is in force. Each leads
/// to a server that `is_up`.
pub fn attempts(
    config: &Config,
    running: &Config,
    leases: &UsableLeases,
    is_up: impl Fn(&VirtualServer, &RealServer) -> bool,
) -> BTreeSet<Attempt> {
    let index = config.vip_index();
    let mut paths = BTreeSet::new();
    for server in
        config.virtual_servers.iter().filter(|it| it.source_nat.uses_vips() && has_tcp(it))
    {
        let down = server.real_servers.iter().filter(|real| !is_up(server, real));
        let down = BTreeSet::from_iter(down.map(|real| real.address));
        for at in config.service_matches(server) {
            let ServiceMatch::Address { port, .. } = at else { continue };
            for (mut to, source) in index.nat_sources(server).filter(|(to, _)| !down.contains(to)) {
                if to.port() == 0 {
                    to.set_port(port);
                }
                if to.port() != 0 {
                    let vips = source.vips(&at).iter();
                    paths.extend(vips.map(|vip| SourcePath { vip: *vip, server: to }));
                }
            }
        }
    }
    if paths.is_empty() {
        return BTreeSet::new();
    }
    let homes = running.vip_index();
    let ports = unserved_ports(running);
    let attempt = |path: SourcePath| {
        let (instance, (group, epoch)) = leases.get_key_value(homes.of(path.vip)?)?;
        let port = ports.get(&path.vip).map_or(Some(None), |port| port.map(Some))?;
        Some(Attempt { path, port, instance: instance.clone(), group: *group, epoch: *epoch })
    };
    paths.into_iter().filter_map(attempt).collect()
}

/// The paths that a change adds, and that can be judged before it. A new VIP on a server's network
/// may be that server's way back.
#[must_use]
pub fn added_attempts(before: &Config, after: &Config, leases: &UsableLeases) -> Vec<Attempt> {
    let names = after.affected_since(before);
    let [old, new] =
        [before, after].map(|it| attempts(&it.excerpt(&names), before, leases, |_, _| true));
    let known = before.vip_index();
    let vips = after.instances.values().flat_map(|instance| instance.vips());
    let added = vips.filter(|vip| known.of(vip.address).is_none());
    let networks = BTreeSet::from_iter(added.map(|vip| Network::of(vip.address, vip.prefix)));
    let may_change = |to: IpAddr| networks.iter().any(|network| network.contains(to));
    new.difference(&old).filter(|it| !may_change(it.path.server.ip())).cloned().collect()
}

fn has_tcp(server: &VirtualServer) -> bool {
    server.protocol == Protocol::Tcp || server.extra_protocols.contains(&Protocol::Tcp)
}

/// IPVS would balance a server's answer to a port that is served. So for each VIP with a service among
/// the ephemeral ports, this gives the highest port that is free, if any is.
fn unserved_ports(config: &Config) -> BTreeMap<IpAddr, Option<u16>> {
    let mut served: BTreeMap<IpAddr, Vec<PortRange>> = BTreeMap::new();
    for server in config.virtual_servers.iter().filter(|server| has_tcp(server)) {
        for at in config.service_matches(server) {
            let ServiceMatch::Address { address, port } = at else { continue };
            let own = if port == 0 { PortRange { first: 1, last: u16::MAX } } else { port.into() };
            served.entry(address).or_default().extend(server.extra_ports.iter().chain([&own]));
        }
    }
    served.retain(|_, ranges| ranges.iter().any(|range| range.last >= EPHEMERAL_PORTS));
    let highest = |(vip, mut ranges): (IpAddr, Vec<PortRange>)| {
        ranges.sort_by_key(|range| std::cmp::Reverse(range.last));
        let below = |port: u16, range: &PortRange| match (range.first..=range.last).contains(&port)
        {
            true => range.first.saturating_sub(1),
            false => port,
        };
        (vip, Some(ranges.iter().fold(u16::MAX, below)).filter(|port| *port >= 1024))
    };
    served.into_iter().map(highest).collect()
}

/// What is wrong with these paths, in one line. `None` if there is none.
pub fn describe(paths: impl IntoIterator<Item = SourcePath>) -> Option<String> {
    let mut paths = paths.into_iter();
    let SourcePath { vip, server } = paths.next()?;
    let others =
        BTreeSet::from_iter(paths.map(|path| path.server).filter(|other| *other != server));
    let others = match others.len() {
        0 => String::new(),
        more => format!(", like {more} more,"),
    };
    Some(format!(
        "real server {server}{others} answers the holder's own address, but not the source NAT from {vip}"
    ))
}

/// Decides when each path is tried, and which failures are problems.
#[derive(Debug, Default)]
pub struct SourceTries {
    progress: BTreeMap<Attempt, Progress>,
    queue: BTreeSet<(BootNanos, Attempt)>,
    failing: BTreeSet<Attempt>,
}

#[derive(Debug, Default)]
struct Progress {
    retries: u32,
    failures: u32,
}

impl SourceTries {
    /// A path that has been missing from `wanted` starts anew.
    pub fn handle_wanted(&mut self, wanted: &BTreeSet<Attempt>, now: BootNanos) {
        self.progress.retain(|attempt, _| wanted.contains(attempt));
        self.queue.retain(|(_, attempt)| wanted.contains(attempt));
        self.failing.retain(|attempt| wanted.contains(attempt));
        for attempt in wanted {
            if !self.progress.contains_key(attempt) {
                self.progress.insert(attempt.clone(), Progress::default());
                self.queue.insert((now.after(FIRST_TRY_AFTER), attempt.clone()));
            }
        }
    }

    /// Returns whether the [`problems`](Self::problems) have changed.
    pub fn handle_reach(&mut self, attempt: Attempt, reach: Reach, now: BootNanos) -> bool {
        let Some(progress) = self.progress.get_mut(&attempt) else { return false };
        match reach {
            Reach::FromVip => return self.failing.remove(&attempt),
            Reach::OnlyFromOwnAddress => progress.failures = progress.failures.saturating_add(1),
            Reach::NotAtAll => progress.failures = 0,
            Reach::Unknown => {}
        }
        self.queue.insert((now.after(RETRIES.delay(progress.retries)), attempt.clone()));
        progress.retries = progress.retries.saturating_add(1);
        match progress.failures >= FAILURES {
            true => self.failing.insert(attempt),
            false => self.failing.remove(&attempt),
        }
    }

    /// The next try that is due. Its result must be passed to [`handle_reach`](Self::handle_reach).
    pub fn poll_attempt(&mut self, now: BootNanos) -> Option<Attempt> {
        self.poll_timeout().filter(|due| *due <= now)?;
        self.queue.pop_first().map(|(_, attempt)| attempt)
    }

    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootNanos> {
        self.queue.first().map(|(due, _)| *due)
    }

    /// By instance.
    #[must_use]
    pub fn problems(&self) -> BTreeMap<String, Problem> {
        let mut paths: BTreeMap<&String, Vec<SourcePath>> = BTreeMap::new();
        for attempt in &self.failing {
            paths.entry(&attempt.instance).or_default().push(attempt.path);
        }
        let problem = |(name, paths): (&String, _)| Some((name.clone(), describe(paths)?.into()));
        paths.into_iter().filter_map(problem).collect()
    }
}

#[cfg(test)]
mod tests;
