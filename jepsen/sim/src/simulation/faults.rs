//! Carries out the faults.

use std::time::Duration;

use serde_json::json;

use super::{Later, Simulation, TICK};
use crate::daemon::OperatorRequest;
use crate::nemesis::Fault;
use crate::network::Link;
use crate::plant::Plant;

impl Simulation {
    pub(super) fn inject(&mut self, fault: Fault) {
        self.faults += 1;
        self.site.world.lock().note(0, "fault", &json!(format!("{fault:?}")));
        let hosts = self.hosts.len();
        match fault {
            Fault::KillDaemon { host, down } => self.kill(host, down, true),
            Fault::KillAll { host, down } => self.kill(host, down, false),
            Fault::CutPower { host, down } => self.cut_power(host, down),
            Fault::Stop { host, span, guard_too } => self.stop(host, span, guard_too),
            Fault::Cut { from, to, both } => {
                self.site.network.change(from, to, |link| link.cut = true);
                if both {
                    self.site.network.change(to, from, |link| link.cut = true);
                }
            }
            Fault::Isolate { host, inward, outward } => {
                for other in (0..hosts).filter(|other| *other != host) {
                    self.site.network.change(other, host, |link| link.cut |= inward);
                    self.site.network.change(host, other, |link| link.cut |= outward);
                }
            }
            Fault::Halves { size } => {
                for (from, to) in (0..hosts).flat_map(|from| (0..hosts).map(move |to| (from, to))) {
                    let apart = (from < size) != (to < size);
                    self.site.network.change(from, to, |link| link.cut |= apart);
                }
            }
            Fault::Degrade { from, to, lost, doubled, late } => {
                let delay = (Link::default().delay.0, late);
                self.site.network.change(from, to, |link| {
                    *link = Link { lost, doubled, delay, ..*link };
                });
            }
            Fault::Late { host, late } => {
                for from in (0..self.hosts.len()).filter(|from| *from != host) {
                    let delay = (late / 4 * 3, late);
                    self.site.network.change(from, host, |link| link.delay = delay);
                }
            }
            Fault::HealNetwork => self.site.network.heal(),
            Fault::Rate { host, faster } => {
                self.site.world.lock().kernels[host].clock.set_rate(self.now, faster);
            }
            Fault::SlowDisk { host, takes } => self.hosts[host].disk.slow((takes / 2, takes)),
            Fault::SlowKernel { host, takes } => {
                self.site.world.lock().kernels[host].binds_in = Duration::from_millis(takes);
            }
            Fault::FailDisk { host } => self.hosts[host].disk.fail(),
            Fault::HealDisk { host } => self.hosts[host].disk.heal(),
            Fault::Arbiter { host, fault } => {
                let hit = host.map_or(0..hosts, |host| host..host + 1);
                self.site.world.lock().store().faults.extend(hit.map(|host| (host, fault)));
            }
            Fault::HealArbiter => self.site.world.lock().store().faults.clear(),
            Fault::WipeArbiter => self.site.world.lock().store().records.clear(),
            Fault::Transfer => self.ask_leader(OperatorRequest::Transfer),
            Fault::Retime { host, profile } => {
                self.hosts[host].submit(OperatorRequest::Retime(Some(profile)))
            }
            Fault::Configure { host } => self.hosts[host].submit(OperatorRequest::Configure),
            Fault::Drain { host, drained } => {
                self.hosts[(host + 1) % hosts].submit(OperatorRequest::Drain(host, drained));
            }
            Fault::Revoke { group, host } => self.ask_leader(OperatorRequest::Revoke(group, host)),
            Fault::Vote { host, votes } => self.ask_leader(OperatorRequest::Vote(host, votes)),
            Fault::Pin { group, host } => {
                self.hosts[(host + 1) % hosts].submit(OperatorRequest::Pin(group, host));
            }
        }
    }

    pub(super) fn ask_leader(&self, request: OperatorRequest) {
        self.hosts.iter().filter(|host| host.is_leader()).for_each(|host| host.submit(request));
    }

    pub(super) fn cut_power(&mut self, host: usize, down: u64) {
        self.kill(host, down, false);
        self.hosts[host].powered_off = true;
        self.hosts[host].starts_at = Some(self.now + down * TICK);
        self.hosts[host].disk.cut_power();
        self.later
            .retain(|(_, what)| !matches!(what, Later::Guard { host: of, .. } if *of == host));
        self.site.world.lock().power_off(host);
    }

    /// Cuts the power until [`power_on`](Self::power_on) or a heal.
    pub(super) fn power_off(&mut self, host: usize) {
        self.site.world.lock().note(host, "powered_off", &json!(null));
        self.cut_power(host, 0);
        self.hosts[host].stays_off = true;
    }

    pub(super) fn power_on(&mut self, host: usize) {
        self.hosts[host].stays_off = false;
        if !self.hosts[host].runs() {
            self.hosts[host].starts_at = Some(self.now + self.random.in_range(1, 500) * TICK);
        }
    }

    fn stop(&mut self, host: usize, span: u64, guard_too: bool) {
        if !self.hosts[host].runs() || self.hosts[host].is_frozen(self.now) {
            return;
        }
        self.hosts[host].frozen_until = Some(self.now + span * TICK);
        if !guard_too {
            let planted = self.settings.plant == Some(Plant::GuardKillsNobody);
            let ttl = self.bounds.ttl_ms;
            let after = if planted { ttl / 4 } else { ttl };
            let life = self.hosts[host].life().1;
            self.later.push((self.now + after * TICK, Later::Hung { host, life }));
        }
    }
}
