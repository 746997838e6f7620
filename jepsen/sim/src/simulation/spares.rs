//! The acts on spare machines: a recovery drill, and a test cluster that is copied from the disks.
//! Neither may disturb the cluster.

use std::ops::Range;

use super::healing::address;
use super::remedies::has_lost;
use super::{Checked, SECOND, Simulation};
use crate::daemon::{OperatorRequest, VIP_OF_COPY};
use crate::host::{Environment, Host};
use crate::nemesis::Fault;
use crate::network::Moved;
use crate::world::Kernel;

/// Longer than a fork needs to be decided.
const WATCHED_FOR: u64 = 4 * SECOND;

impl Simulation {
    pub(super) fn drill(&mut self) -> Checked {
        let hosts = self.hosts.len();
        let original = self.random.below(self.settings.shape.directors);
        let cold = self.back_up(&[original])?.remove(0);
        let older = self.any_backup(original).filter(|_| self.random.one_in(2));
        let count = self.random.pick(&[1, hosts, hosts + 1]);
        let spares = self.add_spares(count, Moved::default());
        let named = if self.random.one_in(2) { hosts.min(count) } else { 1 };
        let namesakes = (0..named).map(|nth| (hosts + nth, (original + nth) % hosts));
        self.site.ledger().namesakes = namesakes.collect();
        self.restore(hosts, &older.unwrap_or(cold), "drilled");
        self.recover(hosts)?;
        self.start_spares(&spares)?;
        self.inject(Fault::Configure { host: hosts });
        let standby = if self.random.one_in(3) { None } else { Some(self.stop_standby()?) };
        self.require_service(None)?;
        self.inject(Fault::HealNetwork);
        self.watch("a drill")?;
        if let Some(standby) = standby {
            self.power_on(standby);
            self.watch("a drill")?;
        }
        self.remove_spares()
    }

    pub(super) fn copy_cluster(&mut self) -> Checked {
        let hosts = self.hosts.len();
        let disks: Vec<_> = self.hosts.iter().filter_map(Host::backup).collect();
        let spares = self.add_spares(hosts, Moved(hosts));
        self.site.ledger().namesakes = spares.clone().zip(0..).collect();
        spares.clone().zip(&disks).for_each(|(spare, disk)| self.restore(spare, disk, "copied"));
        self.start_spares(&spares)?;
        self.configure_copy(false)?;
        self.require_service(None)?;
        self.inject(Fault::HealNetwork);
        self.watch("a copy")?;
        if !self.random.one_in(4) {
            self.reboot_standby()?;
        }
        if self.random.one_in(2) {
            self.inject_for(1, 6)?;
            self.heal();
            self.require_service(None)?;
            self.wait(WATCHED_FOR)?;
            self.require_service(None)?;
        }
        self.configure_copy(true)?;
        self.watch("a copy with the same VIP")?;
        self.reboot_standby()?;
        self.remove_spares()
    }

    pub(super) fn is_copy(&self, host: usize) -> bool {
        self.hosts[host].site.moved.0 > 0
    }

    /// Adds empty machines that are off, on a network of their own.
    fn add_spares(&mut self, count: usize, moved: Moved) -> Range<usize> {
        let listed = self.hosts.len()..self.hosts.len() + count;
        let site = Environment { listed: listed.clone(), moved, ..self.site.clone() };
        self.site.world.lock().kernels.extend(listed.clone().map(Kernel::new));
        self.hosts.extend(listed.clone().map(|spare| Host::new(spare, site.clone())));
        self.separate(&Vec::from_iter(listed.clone()));
        self.allow_forks();
        listed
    }

    /// Waits until the spare machines are one cluster, with their own addresses.
    fn start_spares(&mut self, spares: &Range<usize>) -> Checked {
        spares.clone().for_each(|spare| self.power_on(spare));
        let has_formed = |this: &Self| {
            this.hosts[spares.clone()].iter().all(|host| {
                let has_start = |node| host.applied.has_start(node, host.life().1);
                host.node().is_some_and(has_start) && host.applied.members.len() == spares.len()
            })
        };
        if self.wait_until(self.heal_limit(), has_formed)? {
            return self.wait(SECOND);
        }
        self.fail("the spare machines did not form a cluster".to_owned())
    }

    pub(super) fn remove_spares(&mut self) -> Checked {
        let hosts = self.site.listed.end;
        (hosts..self.hosts.len()).for_each(|spare| self.power_off(spare));
        self.wait(self.ttl())?;
        (hosts..self.hosts.len()).for_each(|spare| self.wipe(spare));
        self.hosts.truncate(hosts);
        self.site.world.lock().kernels.truncate(hosts);
        self.compare_logs();
        Ok(())
    }

    /// Gives the copy its own VIP, and also one of the original if it `contests`.
    fn configure_copy(&mut self, contests: bool) -> Checked {
        let first = self.site.listed.end;
        self.site.ledger().copy_contests = contests;
        let wanted =
            Vec::from_iter(contests.then_some(1).into_iter().chain([VIP_OF_COPY]).map(address));
        let is_applied = |this: &Self| {
            if this.now.is_multiple_of(SECOND) {
                this.hosts[first].submit(OperatorRequest::Configure);
            }
            let instances = this.hosts[first].applied.config.instances.values();
            instances
                .flat_map(|instance| instance.vips())
                .map(|vip| vip.address)
                .eq(wanted.iter().copied())
        };
        if self.wait_until(self.heal_limit(), is_applied)? {
            return Ok(());
        }
        self.fail("the copy refuses every change".to_owned())
    }

    /// Cleanly shuts down a host that the quorum does not need.
    fn stop_standby(&mut self) -> Checked<usize> {
        let is_standby = |host: &&Host| host.applied.sole_voter() != host.node();
        let standbys = self.hosts[self.site.listed.clone()].iter().filter(is_standby);
        let standby = self.random.pick(&Vec::from_iter(standbys.map(|host| host.index)));
        self.hosts[standby].stays_off = true;
        self.stop_cleanly(standby);
        self.wait_until(self.heal_limit(), |this| !this.hosts[standby].runs())?;
        self.power_off(standby);
        Ok(standby)
    }

    fn reboot_standby(&mut self) -> Checked {
        let standby = self.stop_standby()?;
        self.watch("a copy and a reboot")?;
        self.power_on(standby);
        self.watch("a copy and a reboot")
    }

    /// Requires that every VIP stays served, and that no host of the cluster says that it has lost.
    fn watch(&mut self, cause: &str) -> Checked {
        let mut last_served = self.now;
        let is_disturbed = |this: &Self| {
            if this.down().is_empty() {
                last_served = this.now;
            }
            // A planned handover may fall into this time.
            this.now - last_served > this.ttl()
                || this.hosts[this.site.listed.clone()].iter().any(has_lost)
        };
        if !self.wait_until(WATCHED_FOR, is_disturbed)? {
            return Ok(());
        }
        let (down, loser) = (self.down(), self.hosts.iter().position(has_lost));
        self.heal();
        let outcome = match self.wait_for_service(None)? {
            true if down.is_empty() => format!("host {} said that it had lost", loser.unwrap_or(0)),
            true => format!("{down:?} were down"),
            false => format!("{:?} stay down with all machines up", self.down()),
        };
        self.fail(format!("{cause} disturbed a healthy cluster: {outcome}"))
    }
}
