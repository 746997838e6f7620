//! Shares the pace of `garp_interval_us` and `gna_interval_us` among all who send ARP or neighbour
//! discovery, since a switch may shut a port that sends too much of either.
//!
//! Each frame takes one interval of its [`Lane`]. First announcements go first, gateway probes get
//! up to every second turn, and the other purposes take turns. Two frames can be early: a first
//! announcement does not wait for the pause after a probe, and neither does a probe by the kernel.
//! The frames after them make up for that.

mod backlog;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use leasehold_model::{BootNanos, Config};

use crate::plan::Macvlan;

pub use backlog::Backlog;

/// With a shorter interval, the frames of this time go out together.
const TIMER_RESOLUTION: Duration = Duration::from_millis(1);

/// A sender that is this late for its turn loses its place.
const PLACE_KEPT_FOR: Duration = Duration::from_millis(100);

/// Gateway probes get one in this many turns, even if the others stay unused. A busy holder and an
/// idle standby thus notice a gateway's failure and return at about the same time.
const TURNS_PER_GATEWAY_PROBE: u32 = 2;

/// While others wait, the kernel's probes get one in this many turns.
const TURNS_PER_KERNEL_PROBE: u32 = 4;

/// The kernel stacks interfaces no deeper than this.
const NESTING_MAX: usize = 8;

/// Why a frame is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    FirstAnnouncement,
    RepeatedAnnouncement,
    GatewayProbe,
    OtherClusterProbe,
    ConflictProbe,
    PreflightProbe,
}

/// The frames that share a pace: those of one address family on one port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane {
    port: String,
    is_ipv4: bool,
}

/// The answer to a sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// The frame is counted, and must be sent at once.
    Now,
    AskAgainAt(BootNanos),
}

/// Decides whose frame goes next.
#[derive(Debug, Default)]
pub struct Pacer {
    ipv4_interval: Duration,
    ipv6_interval: Duration,
    /// The parent of each configured macvlan, which sends before the links are read again.
    macvlan_parents: BTreeMap<String, String>,
    link_parents: BTreeMap<String, String>,
    schedules: BTreeMap<Lane, Schedule>,
}

#[derive(Debug, Default)]
struct Schedule {
    next_frame: BootNanos,
    next_announcement: BootNanos,
    next_gateway_probe: BootNanos,
    last_kernel_probe: BootNanos,
    /// In the order of arrival, each with the time at which it loses its place.
    waiting: Vec<(Purpose, BootNanos)>,
}

impl Pacer {
    pub fn handle_config(&mut self, config: &Config, director: &str) {
        let interval = |us: Option<u32>| Duration::from_micros(us.unwrap_or(0).into());
        self.ipv4_interval = interval(config.global.garp_interval_us);
        self.ipv6_interval = interval(config.global.gna_interval_us);
        let macvlans =
            config.instances.values().filter_map(|instance| Macvlan::of(instance, director));
        self.macvlan_parents = macvlans.map(|macvlan| (macvlan.name, macvlan.parent)).collect();
    }

    /// Sets the parent of each interface that sends through another, as a VLAN does.
    pub fn handle_links(&mut self, parents: BTreeMap<String, String>) {
        self.link_parents = parents;
    }

    /// The pause between two frames of a family, if it has a pace.
    #[must_use]
    pub fn interval(&self, is_ipv4: bool) -> Option<Duration> {
        let interval = if is_ipv4 { self.ipv4_interval } else { self.ipv6_interval };
        (!interval.is_zero()).then_some(interval)
    }

    #[must_use]
    pub fn lane(&self, interface: &str, address: IpAddr) -> Lane {
        let parent = |name: &&str| {
            self.macvlan_parents.get(*name).or(self.link_parents.get(*name)).map(String::as_str)
        };
        let port = std::iter::successors(Some(interface), parent).take(NESTING_MAX).last();
        Lane { port: port.unwrap_or(interface).to_owned(), is_ipv4: address.is_ipv4() }
    }

    /// Asks to send one frame. A sender keeps its place by asking again at the given time.
    pub fn request(&mut self, lane: &Lane, purpose: Purpose, now: BootNanos) -> Turn {
        let Some(interval) = self.interval(lane.is_ipv4) else { return Turn::Now };
        self.schedule(lane, now).request(purpose, interval, now)
    }

    /// Asks to send a packet for which the kernel may probe a neighbour. The sender has its own
    /// timer and cannot wait for a turn, so it borrows the next one.
    pub fn request_kernel_probe(&mut self, lane: &Lane, now: BootNanos) -> bool {
        let Some(interval) = self.interval(lane.is_ipv4) else { return true };
        let schedule = self.schedule(lane, now);
        let turns = if schedule.waiting.is_empty() { 0 } else { TURNS_PER_KERNEL_PROBE };
        let is_allowed = schedule.place_of(Purpose::FirstAnnouncement).is_none()
            && schedule.last_kernel_probe.after(interval * turns) <= now
            && schedule.next_frame <= now.after(interval.max(TIMER_RESOLUTION));
        if is_allowed {
            schedule.last_kernel_probe = now;
            schedule.next_frame = schedule.next_frame.max(now).after(interval);
        }
        is_allowed
    }

    fn schedule(&mut self, lane: &Lane, now: BootNanos) -> &mut Schedule {
        let schedule = self.schedules.entry(lane.clone()).or_default();
        schedule.waiting.retain(|(_, until)| now <= *until);
        schedule
    }
}

impl Schedule {
    fn request(&mut self, purpose: Purpose, interval: Duration, now: BootNanos) -> Turn {
        let place = self.place_of(purpose).unwrap_or_else(|| {
            self.waiting.push((purpose, now));
            self.waiting.len() - 1
        });
        let soon = now.after(TIMER_RESOLUTION.saturating_sub(interval));
        let again = if self.ready_at(purpose) > soon {
            self.ready_at(purpose)
        } else if self.next_in_turn(soon) != Some(purpose) {
            now.after(interval)
        } else {
            self.waiting.remove(place);
            self.count_frame(purpose, interval, now);
            return Turn::Now;
        };
        self.waiting[place].1 = again.after(PLACE_KEPT_FOR);
        Turn::AskAgainAt(again)
    }

    fn place_of(&self, purpose: Purpose) -> Option<usize> {
        self.waiting.iter().position(|(waiting, _)| *waiting == purpose)
    }

    fn ready_at(&self, purpose: Purpose) -> BootNanos {
        match purpose {
            Purpose::FirstAnnouncement => self.next_announcement,
            Purpose::GatewayProbe => self.next_frame.max(self.next_gateway_probe),
            Purpose::RepeatedAnnouncement
            | Purpose::OtherClusterProbe
            | Purpose::ConflictProbe
            | Purpose::PreflightProbe => self.next_frame,
        }
    }

    fn next_in_turn(&self, at: BootNanos) -> Option<Purpose> {
        let waiting = self.waiting.iter().map(|(purpose, _)| *purpose);
        waiting.filter(|purpose| self.ready_at(*purpose) <= at).min_by_key(|purpose| {
            (*purpose != Purpose::FirstAnnouncement, *purpose != Purpose::GatewayProbe)
        })
    }

    fn count_frame(&mut self, purpose: Purpose, interval: Duration, now: BootNanos) {
        let postpone = |next: &mut BootNanos, turns| *next = now.max(*next).after(interval * turns);
        postpone(&mut self.next_frame, 1);
        match purpose {
            Purpose::FirstAnnouncement | Purpose::RepeatedAnnouncement => {
                postpone(&mut self.next_announcement, 1);
            }
            Purpose::GatewayProbe => {
                postpone(&mut self.next_gateway_probe, TURNS_PER_GATEWAY_PROBE)
            }
            Purpose::OtherClusterProbe | Purpose::ConflictProbe | Purpose::PreflightProbe => {}
        }
    }
}
