//! The healing phase: the faults end, and every address must be served again. At most one lasting
//! fault, the handicap, remains.

use std::net::IpAddr;

use serde_json::json;

use super::{Phase, SECOND, Simulation, TICK};
use crate::daemon::OperatorRequest;
use crate::host::Host;
use crate::world::QUICK;

/// The time limit for recovery, in units of the ttl or of one second, whichever is longer.
const HEALS_WITHIN: u64 = 20;

/// The same with `--members`, where a stop or an enrolment may first have to time out.
const MEMBERS_HEAL_WITHIN: u64 = 40;

/// A lasting fault. A majority still works under it, and at least one director can serve.
#[derive(Clone, Copy, Debug)]
pub(super) enum Handicap {
    /// The host is drained, and its firewall blocks all incoming calls.
    Firewall(usize),
    /// The host's disk completes no writes. Lease renewals need no disk write.
    HungDisk(usize),
    /// Large messages to the host are lost, as with a wrong MTU, so the next configuration never
    /// arrives.
    SmallPackets(usize),
    /// Every host except `director` is drained, and `director` is cut off from `leader`.
    Cut { leader: usize, director: usize },
}

impl Handicap {
    fn drains(self, host: usize) -> bool {
        match self {
            Self::Firewall(shut) => host == shut,
            Self::HungDisk(_) | Self::SmallPackets(_) => false,
            Self::Cut { director, .. } => host != director,
        }
    }
}

impl Simulation {
    pub(super) fn heal(&mut self) {
        let mut world = self.site.world.lock();
        world.note(0, "heal", &json!(null));
        world.kernels.iter_mut().for_each(|kernel| kernel.binds_in = QUICK);
        drop(world);
        self.site.network.heal();
        for host in &mut self.hosts {
            host.disk.heal();
            host.frozen_until = None;
            if let Some(at) = &mut host.starts_at {
                *at = (*at).min(self.now + SECOND);
            }
        }
    }

    pub(super) fn draw_handicap(&mut self) {
        let hosts = self.hosts.len();
        let any = usize::try_from(self.random.in_range(0, hosts as u64)).unwrap_or(0);
        let leader = self.hosts.iter().position(Host::is_leader).unwrap_or(any);
        self.handicap = match self.random.in_range(0, 7) {
            // With fewer voters, a handicap could leave no majority.
            _ if self.lacks_voters() || self.settings.tests_members => None,
            0 => Some(Handicap::Firewall(any)),
            1 => Some(Handicap::Firewall(leader)),
            2 => Some(Handicap::HungDisk(any)),
            3 => Some(Handicap::SmallPackets(any)),
            4 => Some(Handicap::Cut { leader, director: (leader + 1) % hosts }),
            _ => None,
        };
        let Some(handicap) = self.handicap else { return };
        self.site.world.lock().note(0, "handicap", &json!(format!("{handicap:?}")));
        match handicap {
            Handicap::Firewall(host) => {
                for other in (0..hosts).filter(|other| *other != host) {
                    self.site.network.change(other, host, |link| link.shut = true);
                }
            }
            Handicap::SmallPackets(host) => {
                for other in (0..hosts).filter(|other| *other != host) {
                    self.site.network.change(other, host, |link| link.small_packets = true);
                }
                self.hosts[(host + 1) % hosts].submit(OperatorRequest::Configure);
            }
            Handicap::HungDisk(host) => self.hosts[host].disk.hang(),
            Handicap::Cut { leader, director } => {
                self.site.network.change(leader, director, |link| link.cut = true);
                self.site.network.change(director, leader, |link| link.cut = true);
            }
        }
    }

    pub(super) fn follow_healing(&mut self, since: u64, asked: u64) {
        let (took, ttl) = (self.now - since, self.bounds.ttl_ms * TICK);
        let is_down = |address: &&IpAddr| self.site.world.lock().answerers(**address).is_empty();
        let down: Vec<IpAddr> = self.addresses.iter().filter(is_down).copied().collect();
        if !down.is_empty() {
            self.last_outage = self.now;
        }
        // Require three ttls without an outage. This rules out a lease left over from before the
        // handicap, and a lease that is lost repeatedly.
        let is_steady = self.now - self.last_outage.max(since) > 3 * ttl;
        let (longest_chaos, limit) = if self.settings.tests_members {
            (15, MEMBERS_HEAL_WITHIN)
        } else {
            (40, HEALS_WITHIN)
        };
        let is_whole = down.is_empty() && !self.lacks_voters() && self.unsettled().is_none();
        if is_whole && (self.handicap.is_none() || is_steady) {
            if self.handicap.is_none() {
                self.longest_heal = self.longest_heal.max(took);
            }
            self.heals += 1;
            self.hosts.iter().for_each(|host| host.disk.heal());
            let until = self.now + self.random.in_range(5, longest_chaos) * SECOND;
            self.phase = Phase::Chaos { until, next: self.now + SECOND };
        } else if took > limit * ttl.max(SECOND) {
            let (seconds, handicap) = (took / SECOND, self.handicap);
            let detail =
                self.unsettled().unwrap_or_else(|| format!("remaining fault: {handicap:?}"));
            let why = format!("{down:?} still down {seconds} s after healing; {detail}");
            self.site.world.lock().report_violation(why);
        } else if self.now >= asked + SECOND {
            self.operate();
            self.phase = Phase::Healing { since, asked: self.now };
        }
    }

    fn lacks_voters(&self) -> bool {
        self.site.ledger.lock().is_ok_and(|ledger| ledger.demoted_at.is_some())
    }

    /// Undoes the operator's actions from the fault phase. Sends the requests to every host,
    /// because some hosts may not reach the leader.
    fn operate(&self) {
        for asked in &self.hosts {
            asked.submit(OperatorRequest::RestoreAddress);
            asked.submit(OperatorRequest::Retime(None));
            if self.lacks_voters() {
                asked.submit(OperatorRequest::RestoreVoters);
            }
            for host in 0..self.hosts.len() {
                asked.submit(OperatorRequest::Drain(
                    host,
                    self.handicap.is_some_and(|handicap| handicap.drains(host)),
                ));
            }
        }
    }
}
