//! Schedules bind probes, with backoff, for the instances that this director failed to serve or has
//! not bound yet.
//!
//! A bind probe binds the VIPs while the fence is closed, so clients get no replies. After a start,
//! a director must pass a probe before it takes an instance from a healthy holder. After a failed
//! lease or probe, the director stays ineligible until a probe succeeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{BootNanos, Config, Instance};

use crate::changes::carry_over::{Groups, carry_over};
use crate::placement::timers::{BIND_RETRY, HOLDER_RETRY};

#[derive(Debug, Default)]
pub struct BindProbes {
    failures: BTreeMap<String, Failure>,
    /// The instances that have not been bound since the daemon started, each with the due time of
    /// its probe.
    unprobed: BTreeMap<String, BootNanos>,
    groups: Arc<Groups>,
}

#[derive(Debug)]
struct Failure {
    why: String,
    /// The instance's configuration when it failed.
    instance: Option<Instance>,
    /// The number of failed bind probes.
    failed: u32,
    /// The number of leases that failed after a successful probe.
    false_passes: u32,
    /// Whether the last probe passed. If so, this failure is not reported. The record is still
    /// kept, in case the next lease fails too.
    passed: bool,
    due: BootNanos,
}

impl BindProbes {
    /// Records that the lease of instance `name` could not be served.
    pub fn handle_lease_failure(&mut self, name: &str, config: &Config, why: &str, now: BootNanos) {
        self.unprobed.remove(name);
        let entry = self.failures.entry(name.to_owned());
        let failure = entry.or_insert_with(|| {
            Failure::new(config.instances.get(name), now.after(BIND_RETRY.first))
        });
        why.clone_into(&mut failure.why);
        if std::mem::take(&mut failure.passed) {
            failure.false_passes += 1;
            failure.due = now.after(failure.wait());
        }
    }

    /// Schedules a bind probe for every instance. Called when the daemon starts.
    pub fn handle_start(&mut self, config: &Config, now: BootNanos) {
        self.unprobed = config.instances.keys().map(|name| (name.clone(), now)).collect();
    }

    /// Records that the instance is bound here under a lease, so it needs no probe.
    pub fn handle_served(&mut self, name: &str) {
        self.unprobed.remove(name);
    }

    /// Records the outcome of a bind probe.
    pub fn handle_probe(
        &mut self,
        name: &str,
        config: &Config,
        outcome: Result<(), String>,
        now: BootNanos,
    ) {
        self.unprobed.remove(name);
        match outcome {
            Ok(()) => {
                if let Some(failure) = self.failures.get_mut(name) {
                    failure.passed = true;
                }
            }
            Err(why) => {
                let entry = self.failures.entry(name.to_owned());
                let failure =
                    entry.or_insert_with(|| Failure::new(config.instances.get(name), now));
                failure.why = why;
                failure.failed += 1;
                failure.due = now.after(failure.wait());
            }
        }
    }

    /// Reschedules a probe that could not run. Possible reasons: an interface is missing or
    /// unsuitable, a newer desired state is pending, or the instance has an open lease and is about
    /// to be bound or surrendered.
    pub fn postpone(&mut self, name: &str, now: BootNanos) {
        let due_at = self.failures.get_mut(name).map(|failure| &mut failure.due);
        for due in due_at.into_iter().chain(self.unprobed.get_mut(name)) {
            *due = now.after(BIND_RETRY.first);
        }
    }

    /// Handles a change of interfaces: resets the backoff of the instances that match `concerns`.
    pub fn handle_change(&mut self, concerns: impl Fn(&Instance) -> bool, now: BootNanos) {
        let concerned = |failure: &Failure| failure.instance.as_ref().is_some_and(&concerns);
        self.failures.retain(|_, failure| !(failure.passed && concerned(failure)));
        for failure in self.failures.values_mut().filter(|failure| concerned(failure)) {
            (failure.failed, failure.false_passes, failure.due) = (0, 0, now);
        }
        self.unprobed.values_mut().for_each(|due| *due = now);
    }

    /// Keeps the failures of renamed instances. Call this before `handle_config`.
    pub fn handle_groups(&mut self, groups: &Arc<Groups>) {
        let before = std::mem::replace(&mut self.groups, groups.clone());
        if !Arc::ptr_eq(&before, groups) {
            carry_over(&mut self.failures, &before, groups);
        }
    }

    /// Forgets instances that left the configuration, and schedules an immediate probe for changed
    /// instances.
    pub fn handle_config(&mut self, config: &Config, now: BootNanos) {
        self.failures.retain(|name, _| config.instances.contains_key(name));
        self.unprobed.retain(|name, _| config.instances.contains_key(name));
        for (name, failure) in &mut self.failures {
            let asked = config.instances.get(name);
            if failure.instance.as_ref() != asked {
                let why = std::mem::take(&mut failure.why);
                let proved = failure.passed;
                *failure = Failure { why, passed: proved, ..Failure::new(asked, now) };
            }
        }
    }

    /// Schedules a probe every second for instances that have no holder. The backoff only protects
    /// a healthy holder, so these instances need no backoff.
    pub fn handle_unheld(&mut self, is_unheld: impl Fn(&str) -> bool, now: BootNanos) {
        for (_, failure) in self.failures.iter_mut().filter(|(name, _)| is_unheld(name)) {
            failure.due = failure.due.min(now.after(BIND_RETRY.first));
            // Failures of these frequent retries must not add up to a long backoff later.
            failure.false_passes = 0;
        }
    }

    /// Why the instance can't be served, if a bind probe has confirmed the failure.
    pub fn why(&self, name: &str) -> Option<&String> {
        self.failures
            .get(name)
            .filter(|failure| !failure.passed && failure.failed > 0)
            .map(|failure| &failure.why)
    }

    /// The instances whose bind probe is due.
    pub fn due(&self, now: BootNanos) -> Vec<String> {
        let due = self.timeouts().filter(|(_, due)| *due <= now);
        due.map(|(name, _)| name.clone()).collect()
    }

    pub fn poll_timeout(&self) -> Option<BootNanos> {
        self.timeouts().map(|(_, due)| due).min()
    }

    fn timeouts(&self) -> impl Iterator<Item = (&String, BootNanos)> {
        let failures = self.failures.iter().filter(|(_, failure)| !failure.passed);
        let failures = failures.map(|(name, failure)| (name, failure.due));
        failures.chain(self.unprobed.iter().map(|(name, due)| (name, *due)))
    }

    /// The instances that can't be served, and why.
    pub fn list(&self) -> impl Iterator<Item = (&String, &String)> {
        let failures = self.failures.iter().filter(|(_, failure)| !failure.passed);
        failures.map(|(name, failure)| (name, &failure.why))
    }

    /// The instances that this director must not yet take from a healthy holder.
    pub fn unprobed(&self) -> BTreeSet<String> {
        self.unprobed.keys().cloned().collect()
    }
}

impl Failure {
    fn new(instance: Option<&Instance>, due: BootNanos) -> Self {
        let why = String::new();
        let instance = instance.cloned();
        Self { why, instance, failed: 0, false_passes: 0, passed: false, due }
    }

    fn wait(&self) -> Duration {
        let penalty = self.false_passes.checked_sub(1).map(|times| HOLDER_RETRY.delay(times));
        BIND_RETRY.delay(self.failed).max(penalty.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(vrid: u8) -> Config {
        let instances = [("web".to_owned(), Instance::new(vrid, "eth0"))].into();
        Config { instances, ..Config::default() }
    }

    fn refused() -> Result<(), String> {
        Err("EACCES".to_owned())
    }

    fn reports_failure(probes: &BindProbes) -> bool {
        probes.list().next().is_some()
    }

    #[test]
    fn a_renamed_instance_keeps_its_failure() {
        let named = |name: &str| Arc::new([(name.to_owned(), leasehold_model::GroupId(1))].into());
        let (now, mut probes) = (BootNanos(1), BindProbes::default());
        probes.handle_groups(&named("web"));
        probes.handle_probe("web", &config(1), refused(), now);
        probes.handle_groups(&named("www"));
        assert_eq!(Vec::from_iter(probes.list().map(|(name, _)| name)), ["www"]);
    }

    #[test]
    fn probes_back_off_and_only_a_success_clears_the_failure() {
        let (begun, mut probes) = (BootNanos(1), BindProbes::default());
        probes.handle_lease_failure("web", &config(1), "EACCES", begun);
        let mut waits = Vec::new();
        let mut now = begun;
        for _ in 0..9 {
            let due = probes.poll_timeout().expect("a probe is scheduled");
            waits.push(due.since(now).as_secs());
            now = due;
            assert_eq!(probes.due(now), ["web"]);
            probes.handle_probe("web", &config(1), refused(), now);
            assert!(reports_failure(&probes) && probes.due(now).is_empty());
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60, 60]);
        probes.handle_probe("web", &config(1), Ok(()), now);
        assert!(!reports_failure(&probes));
        assert_eq!(probes.poll_timeout(), None);
    }

    #[test]
    fn probes_do_not_back_off_while_nobody_holds_the_instance() {
        let (now, mut probes) = (BootNanos(1), BindProbes::default());
        for _ in 0..9 {
            probes.handle_probe("web", &config(1), refused(), now);
        }
        probes.handle_unheld(|name| name == "mail", now);
        assert_eq!(probes.poll_timeout(), Some(now.after(BIND_RETRY.longest)));
        probes.handle_unheld(|name| name == "web", now);
        assert_eq!(probes.poll_timeout(), Some(now.after(BIND_RETRY.first)));
    }

    #[test]
    fn after_a_start_each_instance_is_probed_before_it_is_taken() {
        let (now, mut probes) = (BootNanos(1), BindProbes::default());
        probes.handle_start(&config(1), now);
        assert_eq!(probes.unprobed(), ["web".to_owned()].into());
        assert_eq!(probes.due(now), ["web"]);
        probes.postpone("web", now);
        assert_eq!(probes.poll_timeout(), Some(now.after(BIND_RETRY.first)));
        let mut failing = BindProbes::default();
        failing.handle_start(&config(1), now);

        probes.handle_probe("web", &config(1), Ok(()), now);
        assert!(probes.unprobed().is_empty() && !reports_failure(&probes));
        assert_eq!(probes.poll_timeout(), None);
        failing.handle_probe("web", &config(1), refused(), now);
        assert!(failing.unprobed().is_empty() && reports_failure(&failing));
        assert_eq!(failing.poll_timeout(), Some(now.after(BIND_RETRY.first * 2)));
    }

    #[test]
    fn repeated_lease_failures_do_not_postpone_the_probe() {
        let (begun, mut probes) = (BootNanos(1), BindProbes::default());
        for ms in [0, 500, 900] {
            let now = begun.after(Duration::from_millis(ms));
            probes.handle_lease_failure("web", &config(1), "EACCES", now);
        }
        assert_eq!(probes.poll_timeout(), Some(begun.after(BIND_RETRY.first)));
    }

    #[test]
    fn a_changed_interface_or_instance_is_probed_at_once() {
        let (begun, mut probes) = (BootNanos(1), BindProbes::default());
        probes.handle_lease_failure("web", &config(1), "EACCES", begun);
        probes.handle_probe("web", &config(1), refused(), begun);
        assert!(probes.due(begun).is_empty());
        probes.handle_change(|_| false, begun);
        assert!(probes.due(begun).is_empty(), "the change does not affect the instance");
        probes.handle_change(|_| true, begun);
        assert_eq!(probes.due(begun), ["web"]);
        probes.handle_probe("web", &config(1), refused(), begun);
        probes.handle_config(&config(1), begun);
        assert!(probes.due(begun).is_empty(), "nothing changed");
        probes.handle_config(&config(2), begun);
        assert_eq!(probes.due(begun), ["web"]);
        probes.handle_config(&Config::default(), begun);
        assert!(!reports_failure(&probes), "the instance was removed");
    }

    #[test]
    fn a_lease_failure_after_a_passed_probe_lengthens_the_backoff() {
        let (mut now, mut probes) = (BootNanos(1), BindProbes::default());
        probes.handle_lease_failure("web", &config(1), "EACCES", now);
        let mut waits = Vec::new();
        for _ in 0..8 {
            probes.handle_probe("web", &config(1), Ok(()), now);
            probes.handle_lease_failure("web", &config(1), "EACCES", now);
            assert!(reports_failure(&probes));
            let due = probes.poll_timeout().expect("a probe is scheduled");
            waits.push(due.since(now).as_secs());
            now = due;
        }
        assert_eq!(waits, [60, 120, 240, 480, 960, 1920, 3600, 3600]);
        probes.handle_probe("web", &config(1), Ok(()), now);
        probes.handle_change(|_| true, now);
        probes.handle_lease_failure("web", &config(1), "EACCES", now);
        assert_eq!(
            probes.poll_timeout(),
            Some(now.after(BIND_RETRY.first)),
            "the change resets the backoff"
        );
    }
}
