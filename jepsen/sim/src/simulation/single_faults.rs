//! Judges the promise of an armed pair: it serves within a bound after any one fault, which lasts.

use leasehold_raft::node::RaftNode;
use serde_json::json;

use super::healing::Handicap;
use super::{Checked, SECOND, Simulation, TICK};
use crate::arbiter::ArbiterFault;
use crate::daemon::OperatorRequest;
use crate::host::Host;
use crate::nemesis::Fault;
use crate::world::MachineFault;

/// Longer than any round, in milliseconds.
const FOR_GOOD: u64 = 3_600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SingleFault {
    PowerLoss,
    Cut,
    Crash,
    /// The host loses its peer, its clients and the arbiter.
    PulledCable,
    /// Both hosts lose their power, and one returns.
    SitePowerLoss,
    CleanStop,
    ArbiterFails,
    Freeze,
    OneWayCut,
    CrashWithGuard,
    /// The guard kills the daemon, which then starts again.
    Hang,
    Restart,
    HungDisk,
    Firewall,
    SmallPackets,
    ArbiterWiped,
    /// The host receives nothing, not even from the arbiter.
    Deaf,
    /// Nothing that the host sends arrives.
    Mute,
}

impl SingleFault {
    pub(super) const ALL: [Self; 18] = [
        Self::PowerLoss,
        Self::Cut,
        Self::Crash,
        Self::PulledCable,
        Self::SitePowerLoss,
        Self::CleanStop,
        Self::ArbiterFails,
        Self::Freeze,
        Self::OneWayCut,
        Self::CrashWithGuard,
        Self::Hang,
        Self::Restart,
        Self::HungDisk,
        Self::Firewall,
        Self::SmallPackets,
        Self::ArbiterWiped,
        Self::Deaf,
        Self::Mute,
    ];

    /// For how long in all any VIP may be down.
    fn outage_max(self, ttl: u64) -> u64 {
        let ttl = ttl.max(SECOND / 2);
        match self {
            Self::CleanStop | Self::ArbiterFails | Self::ArbiterWiped => ttl / 5,
            Self::PowerLoss
            | Self::Cut
            | Self::Crash
            | Self::PulledCable
            | Self::Freeze
            | Self::CrashWithGuard
            | Self::Hang
            | Self::Mute
            | Self::Restart => 2 * ttl,
            // The winner waits out the promises that it has made to a peer which it still hears.
            Self::OneWayCut | Self::Deaf => 4 * ttl,
            Self::SitePowerLoss | Self::HungDisk | Self::Firewall | Self::SmallPackets => 20 * ttl,
        }
    }
}

impl Simulation {
    pub(super) fn survive(&mut self, fault: SingleFault) -> Checked {
        self.vary_holders()?;
        let host = self.random.below(2);
        self.site.world.lock().note(host, "single_fault", &json!(format!("{fault:?}")));
        self.inject_single(fault, host);
        let (since, ttl, limit) = (self.now, self.ttl(), fault.outage_max(self.ttl()));
        let (mut outage, mut last_unrest) = (0, self.now);
        // The pair may arm again within the round, since these faults end by themselves.
        let is_passing =
            matches!(fault, SingleFault::Hang | SingleFault::Restart | SingleFault::ArbiterWiped);
        let mut is_decided = false;
        let has_ended = self.wait_until(self.heal_limit(), |this| {
            let is_down = !this.down().is_empty();
            outage += TICK * u64::from(is_down);
            is_decided = (is_decided && is_passing) || this.hosts.iter().any(votes_alone);
            if is_down || !is_decided {
                last_unrest = this.now;
            }
            if (this.now - since).is_multiple_of(SECOND) {
                this.operate(None);
                // A change that is logged in small parts still passes.
                if fault == SingleFault::SmallPackets && this.hosts.iter().all(is_armed_and_current)
                {
                    this.ask_leader(OperatorRequest::Configure);
                }
            }
            outage > limit || this.now - last_unrest > 2 * ttl
        })?;
        let (down, ms) = (self.down(), outage / TICK);
        if outage > limit {
            return self
                .fail(format!("{down:?} are down for {ms} ms after {fault:?} on host {host}"));
        }
        // A slow arbiter may still be quick enough, and a daemon may be back before it is missed.
        if !has_ended && !matches!(fault, SingleFault::ArbiterFails | SingleFault::Restart) {
            return self.fail(format!("no director goes on alone after {fault:?} on host {host}"));
        }
        let data = json!({"fault": format!("{fault:?}"), "outage_ms": ms});
        self.site.world.lock().note(host, "survived", &data);
        Ok(())
    }

    /// Often makes one director a mere standby, and lets the pair become idle.
    fn vary_holders(&mut self) -> Checked {
        if self.random.one_in(2) {
            // The second configuration has no shared instance.
            self.ask_leader(OperatorRequest::Configure);
            self.wait(self.ttl())?;
            let (host, state) = (self.random.below(2), self.hosts[0].applied.clone());
            state.groups.values().for_each(|group| self.inject(Fault::Pin { group: *group, host }));
        }
        let pause = self.random.in_range(0, 4 * SECOND);
        self.wait(pause)?;
        self.require_arming()
    }

    fn inject_single(&mut self, fault: SingleFault, host: usize) {
        let fault = match fault {
            SingleFault::PowerLoss => Fault::CutPower { host, down: FOR_GOOD },
            SingleFault::Cut => Fault::Halves { size: 1 },
            SingleFault::OneWayCut => Fault::Cut { from: host, to: 1 - host, both: false },
            SingleFault::Crash => Fault::KillDaemon { host, down: FOR_GOOD },
            SingleFault::CrashWithGuard => Fault::KillAll { host, down: FOR_GOOD },
            SingleFault::Restart => {
                Fault::KillDaemon { host, down: self.random.in_range(30, 2_000) }
            }
            SingleFault::Freeze => Fault::Stop { host, span: FOR_GOOD, guard_too: true },
            SingleFault::Hang => Fault::Stop { host, span: FOR_GOOD, guard_too: false },
            SingleFault::PulledCable => {
                self.impose(&Handicap::Machine(host, MachineFault::LinkDown));
                self.separate(&[host]);
                Fault::Arbiter { host: Some(host), fault: ArbiterFault::RequestLost }
            }
            SingleFault::Deaf | SingleFault::Mute => {
                let inward = fault == SingleFault::Deaf;
                self.inject(Fault::Isolate { host, inward, outward: !inward });
                let fault = if inward { ArbiterFault::Deaf } else { ArbiterFault::RequestLost };
                Fault::Arbiter { host: Some(host), fault }
            }
            SingleFault::SitePowerLoss => {
                self.power_off(host);
                Fault::CutPower { host: 1 - host, down: self.bounds.ttl_ms }
            }
            SingleFault::CleanStop => {
                self.hosts[host].stays_off = true;
                return self.stop_cleanly(host);
            }
            SingleFault::HungDisk => {
                self.impose(&Handicap::HungDisk(host));
                Fault::Configure { host: 1 - host }
            }
            SingleFault::Firewall => return self.impose(&Handicap::Firewall(host)),
            SingleFault::SmallPackets => {
                self.impose(&Handicap::SmallPackets(1 - host));
                return self.impose(&Handicap::SmallPackets(host));
            }
            SingleFault::ArbiterFails => Fault::Arbiter {
                host: self.random.one_in(2).then_some(host),
                fault: self.random.pick(&ArbiterFault::ALL),
            },
            SingleFault::ArbiterWiped => Fault::WipeArbiter,
        };
        self.inject(fault);
    }
}

fn is_armed_and_current(host: &Host) -> bool {
    let is_applied = |raft: RaftNode| raft.status().last_log == Some(host.applied.applied);
    host.applied.is_armed() && host.raft().is_some_and(is_applied)
}

fn votes_alone(host: &Host) -> bool {
    host.runs() && host.applied.sole_voter() == host.node()
}
