//! The judge of outages. The faults end, and every VIP must serve its clients again within a bound.
//! At most one lasting fault, the handicap, remains. Only `remedies.rs` may repair anything.

use std::net::IpAddr;

use serde_json::json;

use super::{Checked, SECOND, Simulation, TICK};
use crate::daemon::{OperatorRequest, VIP_OF_COPY};
use crate::host::Host;
use crate::world::{MachineFault, QUICK};

/// The time limit for recovery, in units of the ttl or of one second, whichever is longer.
const HEALS_WITHIN: u64 = 20;

/// The same with `--members`, where a stop or an enrolment may first have to time out.
const MEMBERS_HEAL_WITHIN: u64 = 40;

/// The last bytes of the addresses that every configuration has, and of the address that moves.
const PERMANENT: [u8; 4] = [1, 2, 3, 4];
const MOVING: u8 = 9;

/// The addresses of the configuration with client checks, and of keepalived.
const CHECKED: [u8; 2] = [1, 2];

/// How long they must be served without a break. It is longer than a check needs to fail.
const CHECKED_STEADY_FOR: u64 = 8 * SECOND;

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
    /// The director's machine has a fault.
    Machine(usize, MachineFault),
    /// The director's service is dead, which a script with a weight and the client check both show.
    DeadService(usize),
}

impl Handicap {
    fn drains(&self, host: usize) -> bool {
        match *self {
            Self::Firewall(shut) => host == shut,
            Self::HungDisk(_)
            | Self::SmallPackets(_)
            | Self::Off(_)
            | Self::Machine(..)
            | Self::DeadService(_) => false,
            Self::Cut { director, .. } => host != director,
        }
    }
}

impl Simulation {
    pub(super) fn heal(&mut self) {
        let mut world = self.site.world.lock();
        world.note(0, "heal", &json!(null));
        for kernel in &mut world.kernels {
            (kernel.binds_in, kernel.machine.fault, kernel.dead_service) = (QUICK, None, None);
        }
        world.arbiter.iter_mut().for_each(|store| store.faults.clear());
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

    pub(super) fn impose(&mut self, handicap: &Handicap) {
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
            Handicap::Machine(host, fault) => {
                self.site.world.lock().kernels[host].machine.fault = Some(fault)
            }
            Handicap::DeadService(host) => {
                let kernel = &mut self.site.world.lock().kernels[host];
                kernel.machine.fault = Some(MachineFault::DropsClients);
                kernel.dead_service = Some("bonus");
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
        self.heal_and_judge(Some(&minority))?;
        self.site.world.lock().note(0, "majority_served", &json!(null));
        Ok(())
    }

    /// Ends all faults but `handicap`, and any fork, and requires that every VIP is served.
    pub(super) fn heal_and_judge(&mut self, handicap: Option<&Handicap>) -> Checked {
        let had_fork = self.may_fork();
        if had_fork {
            self.end_fork()?;
        }
        self.heal();
        handicap.into_iter().for_each(|handicap| self.impose(handicap));
        self.require_service(handicap)?;
        if had_fork {
            self.judge_end_of_fork()?;
        }
        if handicap.is_none() {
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

    pub(super) fn require_service(&mut self, handicap: Option<&Handicap>) -> Checked {
        let since = self.now;
        if self.wait_for_service(handicap)? {
            return Ok(());
        }
        let (down, seconds) = (self.down(), (self.now - since) / SECOND);
        let detail = match handicap {
            Some(Handicap::Off(hosts)) if !down.is_empty() => {
                format!("a majority of the machines runs, all but hosts {hosts:?}")
            }
            Some(_) | None => {
                self.lacks(handicap).unwrap_or_else(|| format!("remaining fault: {handicap:?}"))
            }
        };
        self.fail(format!("{down:?} still down {seconds} s after healing; {detail}"))
    }

    /// Waits until every VIP is steadily served, and the members lack nothing. False if that takes
    /// longer than the bound.
    pub(super) fn wait_for_service(&mut self, handicap: Option<&Handicap>) -> Checked<bool> {
        let (since, mut last_outage) = (self.now, self.now);
        // This rules out a lease that is left over from before, and a lease that is lost repeatedly.
        let steady_for = match handicap {
            _ if self.settings.checks_clients() => CHECKED_STEADY_FOR,
            None if !self.may_fork() => 0,
            Some(_) | None => 3 * self.ttl(),
        };
        let is_served = self.wait_until(self.heal_limit() + steady_for, |this| {
            if (this.now - since) % SECOND == TICK {
                this.operate(handicap);
            }
            if !this.down().is_empty() {
                last_outage = this.now;
            }
            this.now - last_outage > steady_for && this.lacks(handicap).is_none()
        })?;
        if is_served {
            self.longest_heal = self.longest_heal.max(last_outage - since);
        }
        Ok(is_served)
    }

    /// What the members must have reached, beside serving.
    fn lacks(&self, handicap: Option<&Handicap>) -> Option<String> {
        match handicap {
            _ if self.is_divided() => None,
            _ if self.lacks_chosen_quorum() => Some("the quorum is not dynamic".to_owned()),
            None => self.unsettled(),
            Some(Handicap::Off(_)) => self.lost_change(),
            Some(_) => None,
        }
    }

    pub(super) fn heal_limit(&self) -> u64 {
        let limit = if self.settings.tests_members { MEMBERS_HEAL_WITHIN } else { HEALS_WITHIN };
        limit * self.ttl().max(SECOND)
    }

    /// Whether `host` answers for a VIP that every side of a fork has. A loser keeps any other VIP.
    pub(super) fn answers(&self, host: usize) -> bool {
        let world = self.site.world.lock();
        PERMANENT.into_iter().any(|last| world.answers(host, address(last)))
    }

    /// The VIPs whose clients are not served by the cluster that should serve them.
    pub(super) fn down(&self) -> Vec<IpAddr> {
        let vips = match self.settings.checks_clients() || self.settings.tests_migration {
            true => CHECKED.to_vec(),
            false => PERMANENT.into_iter().chain((!self.is_divided()).then_some(MOVING)).collect(),
        };
        let copy = self.hosts.last().filter(|host| self.is_copy(host.index));
        let own = vips.into_iter().map(|last| (address(last), &self.site));
        let all = own.chain(copy.map(|copy| (address(VIP_OF_COPY), &copy.site)));
        let world = self.site.world.lock();
        let down =
            all.filter(|(vip, site)| !site.listed.clone().any(|host| world.serves(host, *vip)));
        down.map(|(vip, _)| vip).collect()
    }

    /// Whether the operator has yet to run `quorum dynamic`.
    fn lacks_chosen_quorum(&self) -> bool {
        self.settings.is_dynamic && self.hosts[0].applied.auto_quorum
    }

    /// Undoes the operator's actions from the fault phase.
    pub(super) fn operate(&self, handicap: Option<&Handicap>) {
        if self.is_divided() {
            // Faults may have refused every change so far.
            let unconfigured = self.hosts.iter().filter(|host| host.applied.revision.0 == 0);
            unconfigured.for_each(|host| host.submit(OperatorRequest::RestoreAddress));
            return self.drain_for(handicap);
        }
        self.ask_all(OperatorRequest::RestoreAddress);
        self.ask_all(OperatorRequest::Retime(None));
        if self.lacks_chosen_quorum() {
            self.ask_all(OperatorRequest::DynamicQuorum);
        }
        (0..self.hosts.len()).for_each(|host| self.ask_all(OperatorRequest::Vote(host, true)));
        self.drain_for(handicap);
    }

    pub(super) fn drain_for(&self, handicap: Option<&Handicap>) {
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

pub(super) fn address(last: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last])
}
