//! The healing phase: the faults end, and every address must be served again. At most one lasting
//! fault, the handicap, remains.

use std::net::IpAddr;

use serde_json::json;

use super::{Checked, SECOND, Simulation, TICK};
use crate::daemon::OperatorRequest;
use crate::host::Host;
use crate::world::QUICK;

/// The time limit for recovery, in units of the ttl or of one second, whichever is longer.
const HEALS_WITHIN: u64 = 20;

/// The same with `--members`, where a stop or an enrolment may first have to time out.
const MEMBERS_HEAL_WITHIN: u64 = 40;

/// The last bytes of the addresses that every configuration has, and of the address that moves.
const PERMANENT: [u8; 4] = [1, 2, 3, 4];
const MOVING: u8 = 9;

/// A lasting fault. A majority still works under it, and at least one director can serve.
#[derive(Debug)]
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
    /// These hosts, a minority, are off.
    Off(Vec<usize>),
}

impl Handicap {
    fn drains(&self, host: usize) -> bool {
        match *self {
            Self::Firewall(shut) => host == shut,
            Self::HungDisk(_) | Self::SmallPackets(_) | Self::Off(_) => false,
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
            (host.frozen_until, host.stays_off) = (None, false);
            if let Some(at) = &mut host.starts_at {
                *at = (*at).min(self.now + SECOND);
            }
        }
    }

    pub(super) fn draw_handicap(&mut self) -> Option<Handicap> {
        let hosts = self.hosts.len();
        let any = usize::try_from(self.random.in_range(0, hosts as u64)).unwrap_or(0);
        let leader = self.hosts.iter().position(Host::is_leader).unwrap_or(any);
        let directors = self.settings.shape.directors;
        match self.random.in_range(0, 8) {
            // With fewer voters, a handicap could leave no majority.
            _ if self.site.ledger().has_demoted || self.settings.shape.is_pair() => None,
            0 => Some(Handicap::Firewall(any)),
            1 => Some(Handicap::Firewall(leader)),
            2 => Some(Handicap::HungDisk(any)),
            3 => Some(Handicap::SmallPackets(any)),
            4 => Some(Handicap::Cut { leader, director: (leader + 1) % directors }),
            5 => self.draw_minority(),
            _ => None,
        }
    }

    /// The most hosts that the cluster must do without. They include those that have lost their data.
    fn draw_minority(&mut self) -> Option<Handicap> {
        let (mut hosts, lost) = (self.shuffled_hosts(), &self.members.lost);
        hosts.sort_by_key(|host| !lost.contains(host));
        hosts.truncate((hosts.len() - 1) / 2);
        let is_promised = !self.settings.is_dynamic && hosts.len() >= lost.len().max(1);
        is_promised.then_some(Handicap::Off(hosts))
    }

    fn impose(&mut self, handicap: &Handicap) {
        let hosts = self.hosts.len();
        self.site.world.lock().note(0, "handicap", &json!(format!("{handicap:?}")));
        match *handicap {
            Handicap::Off(ref minority) => minority.iter().for_each(|host| self.power_off(*host)),
            Handicap::Firewall(host) => {
                for other in (0..hosts).filter(|other| *other != host) {
                    self.site.network.change(other, host, |link| link.shut = true);
                }
            }
            Handicap::SmallPackets(host) => {
                for other in (0..hosts).filter(|other| *other != host) {
                    self.site.network.change(other, host, |link| link.small_packets = true);
                }
                self.hosts[(host + 1) % self.settings.shape.directors]
                    .submit(OperatorRequest::Configure);
            }
            Handicap::HungDisk(host) => self.hosts[host].disk.hang(),
            Handicap::Cut { leader, director } => {
                self.site.network.change(leader, director, |link| link.cut = true);
                self.site.network.change(director, leader, |link| link.cut = true);
            }
        }
    }

    /// Any majority of the machines serves, and has every acknowledged change.
    pub(super) fn serve_with_a_majority(&mut self) -> Checked {
        let Some(minority) = self.draw_minority() else { return Ok(()) };
        self.serve_after_heal(Some(&minority))?;
        self.site.world.lock().note(0, "majority_served", &json!(null));
        Ok(())
    }

    /// Ends all faults and any fork.
    pub(super) fn make_whole(&mut self) -> Checked {
        if self.may_fork() { self.end_fork() } else { self.serve_after_heal(None) }
    }

    /// Ends all faults but `handicap`, and requires that every address is served.
    pub(super) fn serve_after_heal(&mut self, handicap: Option<&Handicap>) -> Checked {
        self.heal();
        handicap.into_iter().for_each(|handicap| self.impose(handicap));
        let (since, mut last_outage) = (self.now, self.now);
        let lacks = |this: &Self| match handicap {
            None => this.unsettled(),
            Some(Handicap::Off(_)) => this.lost_change(),
            Some(_) => None,
        };
        let is_whole = self.wait_until(self.heal_limit(), |this| {
            if (this.now - since) % SECOND == TICK {
                this.operate(handicap);
            }
            if !this.down().is_empty() || this.lacks_chosen_quorum() {
                last_outage = this.now;
            }
            // Require three ttls without an outage. This rules out a lease left over from before
            // the handicap, and a lease that is lost repeatedly.
            this.now - last_outage > handicap.map_or(0, |_| 3 * this.ttl()) && lacks(this).is_none()
        })?;
        if !is_whole {
            let (down, seconds) = (self.down(), (self.now - since) / SECOND);
            let detail = match handicap {
                Some(Handicap::Off(hosts)) if !down.is_empty() => {
                    format!("a majority of the machines runs, all but hosts {hosts:?}")
                }
                Some(_) | None => {
                    lacks(self).unwrap_or_else(|| format!("remaining fault: {handicap:?}"))
                }
            };
            return self.fail(format!("{down:?} still down {seconds} s after healing; {detail}"));
        }
        if handicap.is_none() {
            self.longest_heal = self.longest_heal.max(self.now - since);
            self.site.ledger().has_demoted = false;
            self.members.lost.clear();
        }
        self.heals += 1;
        for host in &mut self.hosts {
            host.disk.heal();
            host.stays_off = false;
        }
        Ok(())
    }

    /// Waits until the permanent addresses have been served for three ttls. False if they never are.
    pub(super) fn wait_for_service(&mut self) -> Checked<bool> {
        let mut last_outage = self.now;
        self.wait_until(self.heal_limit(), |this| {
            if this.now.is_multiple_of(SECOND) {
                this.drain_for(None);
                // Faults may have refused every change so far.
                let unconfigured = this.hosts.iter().filter(|host| host.applied.revision.0 == 0);
                unconfigured.for_each(|host| host.submit(OperatorRequest::RestoreAddress));
            }
            if !this.is_served_by(|_| true) {
                last_outage = this.now;
            }
            this.now - last_outage > 3 * this.ttl()
        })
    }

    pub(super) fn heal_limit(&self) -> u64 {
        let limit = if self.settings.tests_members { MEMBERS_HEAL_WITHIN } else { HEALS_WITHIN };
        limit * self.ttl().max(SECOND)
    }

    pub(super) fn answers(&self, host: usize) -> bool {
        self.site.world.lock().answers_for_any(host)
    }

    /// Whether each permanent address is served by a host that `counts`.
    pub(super) fn is_served_by(&self, counts: impl Fn(usize) -> bool) -> bool {
        let world = self.site.world.lock();
        PERMANENT.into_iter().all(|last| world.answerers(address(last)).into_iter().any(&counts))
    }

    fn down(&self) -> Vec<IpAddr> {
        let (world, all) = (self.site.world.lock(), PERMANENT.into_iter().chain([MOVING]));
        all.map(address).filter(|address| world.answerers(*address).is_empty()).collect()
    }

    /// Whether the operator has yet to run `quorum dynamic`.
    fn lacks_chosen_quorum(&self) -> bool {
        self.settings.is_dynamic && self.hosts[0].applied.auto_quorum
    }

    /// Undoes the operator's actions from the fault phase.
    fn operate(&self, handicap: Option<&Handicap>) {
        self.ask_all(OperatorRequest::RestoreAddress);
        self.ask_all(OperatorRequest::Retime(None));
        if self.lacks_chosen_quorum() {
            self.ask_all(OperatorRequest::DynamicQuorum);
        }
        (0..self.hosts.len()).for_each(|host| self.ask_all(OperatorRequest::Vote(host, true)));
        self.drain_for(handicap);
    }

    fn drain_for(&self, handicap: Option<&Handicap>) {
        for host in 0..self.hosts.len() {
            let is_drained = handicap.is_some_and(|handicap| handicap.drains(host));
            self.ask_all(OperatorRequest::Drain(host, is_drained));
        }
    }

    /// Sends the request to every host, because some hosts may not reach the leader.
    fn ask_all(&self, request: OperatorRequest) {
        self.hosts.iter().for_each(|host| host.submit(request));
    }
}

fn address(last: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last])
}
