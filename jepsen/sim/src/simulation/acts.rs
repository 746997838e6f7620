//! The operator's acts of `--members`. Each begins and ends with a whole, healthy cluster.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;
use serde_json::json;

use super::{Checked, SECOND, Simulation};
use crate::host::Backup;
use crate::nemesis::Fault;

/// A daemon that has not stopped after this long loses its power.
const STOPS_WITHIN: u64 = 30 * SECOND;

/// A recovered member has started and elected itself after this long.
const RECOVERED_LEADS_WITHIN: u64 = 5 * SECOND;

/// One round of a run with `--members`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Act {
    /// Random faults, with clean stops, wipes and rollbacks among them.
    Faults,
    /// The hosts shut down in any order, and only a majority starts again.
    Shutdown,
    /// Some members are restored from backups, and start while faults last.
    Restore,
    /// All members are restored from the backups of one shutdown.
    RestoreAll,
    /// A director that reaches nobody runs `recover`, and the old members return.
    Recover,
    /// A director runs `recover` twice, and the old members return.
    RecoverTwice,
    /// Nobody ends a fork, while one side's log grows by over 1,000 entries.
    LongFork,
    /// Spare machines run `recover` on an old backup, beside the healthy cluster.
    Drill,
    /// All disks are copied to build a test cluster with another VIP.
    Copy,
    /// The client check fails everywhere for 15 s, and later the holder's tracked service dies.
    DeadService,
    /// The client check fails everywhere for 7 s, and never passes on one standby.
    ClosedPort,
    /// The client check fails on random directors, among other faults.
    ClientFaults,
    /// With --arbiter: a third member joins among faults, and is removed again.
    ThirdMember,
    /// Never drawn: after a first fault, another member fails if the leader still promises a margin.
    Margin,
}

impl Act {
    pub(super) fn needs_client_checks(self) -> bool {
        matches!(self, Self::DeadService | Self::ClosedPort | Self::ClientFaults | Self::Margin)
    }
}

impl Simulation {
    pub(super) fn perform_any_act(&mut self) -> Checked {
        let mut acts = [Act::value_variants(), &[Act::Faults; 2]].concat();
        acts.retain(|act| act.needs_client_checks() == self.settings.checks_clients());
        acts.retain(|act| *act != Act::ThirdMember || self.settings.shape.has_arbiter);
        acts.retain(|act| *act != Act::Margin);
        let act = self.settings.act.unwrap_or(self.random.pick(&acts));
        self.site.world.lock().note(0, "act", &json!(format!("{act:?}")));
        if act.needs_client_checks() {
            self.forget_failed_checks()?;
        }
        match act {
            Act::Faults => self.inject_with_losses(5, 15)?,
            Act::Shutdown => self.shut_down_site()?,
            Act::Restore => self.restore_some()?,
            Act::RestoreAll => self.restore_all()?,
            Act::Recover => self.recover_apart()?,
            Act::RecoverTwice => self.recover_twice()?,
            Act::LongFork => self.leave_fork_alone()?,
            Act::Drill => self.drill()?,
            Act::Copy => self.copy_cluster()?,
            Act::DeadService => self.fail_checks_then_service()?,
            Act::ClosedPort => self.fail_checks_beside_closed_port()?,
            Act::ClientFaults => self.fail_checks_at_random()?,
            Act::Margin => self.judge_margin()?,
            Act::ThirdMember => self.add_and_remove_third_member()?,
        }
        if matches!(act, Act::Faults | Act::Shutdown) && !self.may_fork() {
            self.serve_with_a_majority()?;
        }
        self.heal_and_judge(None)?;
        self.require_arming()
    }

    pub(super) fn shuffled_hosts(&mut self) -> Vec<usize> {
        let mut hosts: Vec<usize> = (0..self.hosts.len()).collect();
        self.random.shuffle(&mut hosts);
        hosts
    }

    fn shut_down_site(&mut self) -> Checked {
        let hosts = self.shuffled_hosts();
        self.shut_down(&hosts)
    }

    /// Shuts `hosts` down, at nearly the same time or in turn. They stay off until they are powered on.
    pub(super) fn shut_down(&mut self, hosts: &[usize]) -> Checked {
        let longest_pause = self.random.pick(&[0, 1, 4, 4]);
        for host in hosts.iter().copied() {
            self.site.world.lock().note(host, "shut_down", &json!(null));
            if self.random.one_in(6) {
                self.power_off(host);
            } else {
                self.hosts[host].stays_off = true;
                self.stop_cleanly(host);
            }
            self.configure_for(0, longest_pause)?;
        }
        self.wait_until(STOPS_WITHIN, |this| hosts.iter().all(|host| !this.hosts[*host].runs()))?;
        hosts.iter().for_each(|host| self.power_off(*host));
        // No machine boots while its last messages are under way.
        self.wait(self.ttl())
    }

    /// Changes the configuration now and then on any host, for `least` to `most` seconds.
    pub(super) fn configure_for(&mut self, least: u64, most: u64) -> Checked {
        self.repeat_for(least, most, |this| {
            let host = this.random.below(this.hosts.len());
            if this.random.one_in(3) {
                this.inject(Fault::Configure { host });
            }
        })
    }

    /// Makes a cold backup of each of `hosts`, and then lets the cluster move on.
    pub(super) fn back_up(&mut self, hosts: &[usize]) -> Checked<Vec<Backup>> {
        self.shut_down(hosts)?;
        let backups = hosts.iter().map(|host| self.hosts[*host].backup());
        let backups = backups.collect::<Option<_>>().expect("a whole cluster has no empty host");
        self.heal_and_judge(None)?;
        self.inject_for(0, 4)?;
        self.heal_and_judge(None)?;
        if self.settings.shape.has_arbiter && self.random.one_in(2) {
            self.require_arming()?;
        }
        Ok(backups)
    }

    pub(super) fn restore(&mut self, host: usize, backup: &Backup, what: &'static str) {
        self.faults += 1;
        self.discard_data(host);
        self.hosts[host].restore(backup);
        let Backup { identity, state, votes_alone, .. } = backup;
        let data =
            json!({"node": identity.node, "applied": state.applied, "votes_alone": votes_alone});
        self.site.world.lock().note(host, what, &data);
        self.compare_logs();
    }

    pub(super) fn wipe(&mut self, host: usize) {
        self.discard_data(host);
        self.hosts[host].wipe();
        self.site.world.lock().note(host, "wiped", &json!(null));
        self.compare_logs();
    }

    /// Call this before the operator overwrites the disk of `host`.
    fn discard_data(&self, host: usize) {
        let others = self.hosts.iter().filter(|other| other.index != host);
        let others = others.map(|other| &*other.applied);
        self.site.ledger().ancestry.destroy(&self.hosts[host].applied, others);
        if let Some(forks) = &mut self.site.world.lock().forks {
            forks.retain(|(first, second)| *first != host && *second != host);
        }
    }

    /// Cuts `side` off from the other hosts.
    pub(super) fn separate(&mut self, side: &[usize]) {
        for to in (0..self.hosts.len()).filter(|host| !side.contains(host)) {
            side.iter().for_each(|from| self.inject(Fault::Cut { from: *from, to, both: true }));
        }
    }

    fn restore_some(&mut self) -> Checked {
        let hosts = self.shuffled_hosts();
        let cold: BTreeMap<_, _> = hosts.iter().copied().zip(self.back_up(&hosts)?).collect();
        // Only a restored quorum can fork. The host that stopped last knows the voters best.
        let mut hosts: Vec<usize> = hosts.into_iter().rev().collect();
        let voters: BTreeSet<_> = cold[&hosts[0]].state.voters.iter().flatten().collect();
        hosts.sort_by_key(|host| !voters.contains(&cold[host].identity.node));
        let mut count =
            voters.len() / 2 + 1 - voters.iter().filter(|voter| voter.is_spare()).count();
        if self.random.one_in(4) {
            (hosts, count) = (self.shuffled_hosts(), 1 + self.random.below(hosts.len()));
        }
        let (restored, others) = hosts.split_at(count);
        let all = self.shuffled_hosts();
        let stopped = if self.random.one_in(3) { &all } else { restored };
        self.shut_down(stopped)?;
        self.allow_forks();
        for host in restored {
            let older = self.any_backup(*host).filter(|_| self.random.one_in(4));
            self.restore(*host, older.as_ref().unwrap_or(&cold[host]), "restored");
            self.power_on(*host);
        }
        if !self.random.one_in(4) {
            self.separate(restored);
        }
        self.configure_for(1, 8)?;
        self.bring_back(others)
    }

    /// Starts those of `hosts` that are off in turn, perhaps followed by random faults.
    pub(super) fn bring_back(&mut self, hosts: &[usize]) -> Checked {
        if self.random.one_in(3) {
            self.inject(Fault::HealNetwork);
        }
        for host in hosts {
            self.power_on(*host);
            self.configure_for(0, 4)?;
        }
        if self.random.one_in(2) { self.inject_for(0, 8) } else { Ok(()) }
    }

    /// This makes no fork, so every check stays as strict as it was when the backups were made.
    fn restore_all(&mut self) -> Checked {
        let hosts = self.shuffled_hosts();
        let backups = self.back_up(&hosts)?;
        self.shut_down_site()?;
        for (host, backup) in hosts.iter().zip(&backups) {
            self.restore(*host, backup, "restored_with_all");
        }
        self.forget_other_histories();
        let hosts = self.shuffled_hosts();
        self.bring_back(&hosts)
    }

    /// Runs `recover` on a host that is off, and starts it.
    pub(super) fn recover(&mut self, host: usize) -> Checked {
        let cluster = format!("{:016x}", self.random.word());
        let data = self.hosts[host].backup().ok_or_else(|| "it has no data".to_owned());
        match data.and_then(|data| data.recovered(host, &cluster)) {
            Ok(data) => self.restore(host, &data, "recovered"),
            Err(why) => return self.fail(format!("recover failed on host {host}: {why}")),
        }
        self.power_on(host);
        // A follower applies entries before its own disk has them, so the disk may lack even the first
        // configuration. The operator then applies that again.
        if self.hosts[host].applied.config.instances.is_empty() {
            self.wait(RECOVERED_LEADS_WITHIN)?;
            self.inject(Fault::Configure { host });
        }
        if self.wait_until(self.heal_limit(), |this| this.answers(host))? {
            return Ok(());
        }
        self.fail(format!("host {host} serves nothing after recover"))
    }

    fn recover_apart(&mut self) -> Checked {
        let directors = self.settings.shape.directors;
        let mut survivor = self.random.below(directors);
        // The voter of a pair seldom has a reason to recover.
        if self.hosts[survivor].applied.sole_voter() == self.hosts[survivor].node()
            && !self.random.one_in(3)
        {
            survivor = (survivor + 1) % directors;
        }
        let mut others = self.shuffled_hosts();
        others.retain(|host| *host != survivor);
        // To the survivor, a dead port, a dead switch and dead machines look alike.
        match self.random.below(3) {
            0 => self.separate(&[survivor]),
            1 => others.iter().for_each(|host| self.separate(&[*host])),
            _ => others.iter().for_each(|host| self.power_off(*host)),
        }
        self.configure_for(1, 4)?;
        self.shut_down(&[survivor])?;
        self.allow_forks();
        self.recover(survivor)?;
        let (second, old_identity) = (others[0], self.hosts[others[0]].identity());
        match self.random.below(6) {
            0 if second < directors => {
                self.separate(&[second]);
                self.power_off(second);
                self.recover(second)?;
            }
            1 | 2 if others.len() > 1 => {
                self.power_off(second);
                self.wipe(second);
                self.inject(Fault::HealNetwork);
                self.separate(&[survivor, second]);
                self.power_on(second);
            }
            _ => {}
        }
        self.configure_for(0, 8)?;
        self.bring_back(&others)?;
        let is_only_successor = self.hosts[second].identity() == old_identity;
        if self.settings.shape.is_pair()
            && is_only_successor
            && self.reunite()?
            && !self.answers(survivor)
        {
            return self
                .fail("the old director of a pair serves instead of its successor".to_owned());
        }
        Ok(())
    }
}
