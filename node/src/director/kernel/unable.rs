//! Schedules bind probes, with backoff, for the instances that this director failed to serve or has
//! not bound yet.
//!
//! A bind probe binds the VIPs behind the closed fence, so they reply to no client. After a start,
//! a director must pass a probe before it takes an instance from a healthy holder. After a failed
//! lease or probe, only a successful probe makes the director eligible again; waiting does not.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use leasehold_model::{Backoff, Config, Instance};
use tokio::time::Instant;

/// The delay before the first bind probe. Each failed probe doubles it.
const TRIAL: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The backoff after a false pass: the bind probe succeeded, but serving the lease then failed.
/// Doubles with each false pass.
const DECEIVED: Backoff = Backoff::new(Duration::from_secs(60), Duration::from_secs(3600));

#[derive(Debug, Default)]
pub(super) struct Unable {
    complaints: BTreeMap<String, Complaint>,
    /// The instances that have not been bound since the daemon started, and when their probe is
    /// due.
    untried: BTreeMap<String, Instant>,
}

#[derive(Debug)]
struct Complaint {
    why: String,
    /// The instance's configuration when it failed.
    instance: Option<Instance>,
    /// The number of failed bind probes.
    failed: u32,
    /// The number of leases that failed after a successful probe.
    deceived: u32,
    /// The last probe passed. The failure is then not reported, but is kept in case the next lease
    /// fails.
    proved: bool,
    due: Instant,
}

impl Unable {
    /// Records that the lease of instance `name` could not be served.
    pub(super) fn handle_lease(&mut self, name: &str, config: &Config, why: &str, now: Instant) {
        self.untried.remove(name);
        let one = self.complaints.entry(name.to_owned());
        let one =
            one.or_insert_with(|| Complaint::new(config.instances.get(name), now + TRIAL.first));
        why.clone_into(&mut one.why);
        if std::mem::take(&mut one.proved) {
            one.deceived += 1;
            one.due = now + one.wait();
        }
    }

    /// Schedules a bind probe for every instance. Called when the daemon starts.
    pub(super) fn handle_start(&mut self, config: &Config, now: Instant) {
        self.untried = config.instances.keys().map(|name| (name.clone(), now)).collect();
    }

    /// Records that the instance is bound here under a lease, so it needs no probe.
    pub(super) fn handle_served(&mut self, name: &str) {
        self.untried.remove(name);
    }

    /// Records the outcome of a bind probe.
    pub(super) fn handle_try(
        &mut self,
        name: &str,
        config: &Config,
        outcome: Result<(), String>,
        now: Instant,
    ) {
        self.untried.remove(name);
        match outcome {
            Ok(()) => {
                if let Some(one) = self.complaints.get_mut(name) {
                    one.proved = true;
                }
            }
            Err(why) => {
                let one = self.complaints.entry(name.to_owned());
                let one = one.or_insert_with(|| Complaint::new(config.instances.get(name), now));
                one.why = why;
                one.failed += 1;
                one.due = now + one.wait();
            }
        }
    }

    /// Reschedules a probe that could not run. Possible reasons: an interface is missing or
    /// unsuitable, a newer desired state is pending, or the instance has an open lease and is about
    /// to be bound or surrendered.
    pub(super) fn postpone(&mut self, name: &str, now: Instant) {
        let complaint = self.complaints.get_mut(name).map(|one| &mut one.due);
        for due in complaint.into_iter().chain(self.untried.get_mut(name)) {
            *due = now + TRIAL.first;
        }
    }

    /// Handles a change of interfaces: resets the backoff of the instances that match `concerns`.
    pub(super) fn handle_change(&mut self, concerns: impl Fn(&Instance) -> bool, now: Instant) {
        let concerned = |one: &Complaint| one.instance.as_ref().is_some_and(&concerns);
        self.complaints.retain(|_, one| !(one.proved && concerned(one)));
        for one in self.complaints.values_mut().filter(|one| concerned(one)) {
            (one.failed, one.deceived, one.due) = (0, 0, now);
        }
        self.untried.values_mut().for_each(|due| *due = now);
    }

    /// Forgets instances that left the configuration, and schedules an immediate probe for changed
    /// instances.
    pub(super) fn handle_config(&mut self, config: &Config, now: Instant) {
        self.complaints.retain(|name, _| config.instances.contains_key(name));
        self.untried.retain(|name, _| config.instances.contains_key(name));
        for (name, one) in &mut self.complaints {
            let asked = config.instances.get(name);
            if one.instance.as_ref() != asked {
                let (why, proved) = (std::mem::take(&mut one.why), one.proved);
                *one = Complaint { why, proved, ..Complaint::new(asked, now) };
            }
        }
    }

    /// Probes instances without a holder every second. The backoff only serves to protect a healthy
    /// holder.
    pub(super) fn handle_unheld(&mut self, is_unheld: impl Fn(&str) -> bool, now: Instant) {
        for (_, one) in self.complaints.iter_mut().filter(|(name, _)| is_unheld(name)) {
            one.due = one.due.min(now + TRIAL.first);
            // Failures of these frequent retries must not add up to a long backoff later.
            one.deceived = 0;
        }
    }

    /// Why the instance can't be served, if a bind probe has confirmed the failure.
    pub(super) fn why(&self, name: &str) -> Option<&String> {
        self.complaints.get(name).filter(|one| !one.proved && one.failed > 0).map(|one| &one.why)
    }

    /// The instances whose bind probe is due.
    pub(super) fn due(&self, now: Instant) -> Vec<String> {
        let due = self.timeouts().filter(|(_, due)| *due <= now);
        due.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.timeouts().map(|(_, due)| due).min()
    }

    fn timeouts(&self) -> impl Iterator<Item = (&String, Instant)> {
        let complaints = self.complaints.iter().filter(|(_, one)| !one.proved);
        let complaints = complaints.map(|(name, one)| (name, one.due));
        complaints.chain(self.untried.iter().map(|(name, due)| (name, *due)))
    }

    /// The instances that can't be served, and why.
    pub(super) fn list(&self) -> impl Iterator<Item = (&String, &String)> {
        let complaints = self.complaints.iter().filter(|(_, one)| !one.proved);
        complaints.map(|(name, one)| (name, &one.why))
    }

    /// The instances that this director must not yet take from a healthy holder.
    pub(super) fn untried(&self) -> BTreeSet<String> {
        self.untried.keys().cloned().collect()
    }
}

impl Complaint {
    fn new(instance: Option<&Instance>, due: Instant) -> Self {
        let (why, instance) = (String::new(), instance.cloned());
        Self { why, instance, failed: 0, deceived: 0, proved: false, due }
    }

    fn wait(&self) -> Duration {
        let distrust = self.deceived.checked_sub(1).map(|times| DECEIVED.delay(times));
        TRIAL.delay(self.failed).max(distrust.unwrap_or_default())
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

    fn complains(one: &Unable) -> bool {
        one.list().next().is_some()
    }

    #[test]
    fn time_alone_ends_no_complaint_and_tries_come_ever_more_seldom() {
        let (begun, mut one) = (Instant::now(), Unable::default());
        one.handle_lease("web", &config(1), "EACCES", begun);
        let mut waits = Vec::new();
        let mut now = begun;
        for _ in 0..9 {
            let due = one.poll_timeout().expect("a probe is scheduled");
            waits.push((due - now).as_secs());
            now = due;
            assert_eq!(one.due(now), ["web"]);
            one.handle_try("web", &config(1), refused(), now);
            assert!(complains(&one) && one.due(now).is_empty());
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60, 60]);
        one.handle_try("web", &config(1), Ok(()), now);
        assert!(!complains(&one));
        assert_eq!(one.poll_timeout(), None);
    }

    #[test]
    fn tries_do_not_back_off_while_nobody_holds_the_instance() {
        let (now, mut one) = (Instant::now(), Unable::default());
        for _ in 0..9 {
            one.handle_try("web", &config(1), refused(), now);
        }
        one.handle_unheld(|name| name == "mail", now);
        assert_eq!(one.poll_timeout(), Some(now + TRIAL.longest));
        one.handle_unheld(|name| name == "web", now);
        assert_eq!(one.poll_timeout(), Some(now + TRIAL.first));
    }

    #[test]
    fn after_a_start_each_instance_is_tried_once_before_it_is_taken() {
        let (now, mut one) = (Instant::now(), Unable::default());
        one.handle_start(&config(1), now);
        assert_eq!(one.untried(), ["web".to_owned()].into());
        assert_eq!(one.due(now), ["web"]);
        one.postpone("web", now);
        assert_eq!(one.poll_timeout(), Some(now + TRIAL.first));
        let mut other = Unable::default();
        other.handle_start(&config(1), now);

        one.handle_try("web", &config(1), Ok(()), now);
        assert!(one.untried().is_empty() && !complains(&one));
        assert_eq!(one.poll_timeout(), None);
        other.handle_try("web", &config(1), refused(), now);
        assert!(other.untried().is_empty() && complains(&other));
        assert_eq!(other.poll_timeout(), Some(now + TRIAL.first * 2));
    }

    #[test]
    fn what_is_given_up_pass_after_pass_is_tried_in_time_all_the_same() {
        let (begun, mut one) = (Instant::now(), Unable::default());
        for ms in [0, 500, 900] {
            let now = begun + Duration::from_millis(ms);
            one.handle_lease("web", &config(1), "EACCES", now);
        }
        assert_eq!(one.poll_timeout(), Some(begun + TRIAL.first));
    }

    #[test]
    fn a_change_of_the_machine_or_of_the_instance_is_a_reason_to_try_at_once() {
        let (begun, mut one) = (Instant::now(), Unable::default());
        one.handle_lease("web", &config(1), "EACCES", begun);
        one.handle_try("web", &config(1), refused(), begun);
        assert!(one.due(begun).is_empty());
        one.handle_change(|_| false, begun);
        assert!(one.due(begun).is_empty(), "the change does not affect the instance");
        one.handle_change(|_| true, begun);
        assert_eq!(one.due(begun), ["web"]);
        one.handle_try("web", &config(1), refused(), begun);
        one.handle_config(&config(1), begun);
        assert!(one.due(begun).is_empty(), "nothing changed");
        one.handle_config(&config(2), begun);
        assert_eq!(one.due(begun), ["web"]);
        one.handle_config(&Config::default(), begun);
        assert!(!complains(&one), "the instance was removed");
    }

    #[test]
    fn a_proof_that_did_not_hold_makes_for_patience() {
        let (mut now, mut one) = (Instant::now(), Unable::default());
        one.handle_lease("web", &config(1), "EACCES", now);
        let mut waits = Vec::new();
        for _ in 0..8 {
            one.handle_try("web", &config(1), Ok(()), now);
            one.handle_lease("web", &config(1), "EACCES", now);
            assert!(complains(&one));
            let due = one.poll_timeout().expect("a probe is scheduled");
            waits.push((due - now).as_secs());
            now = due;
        }
        assert_eq!(waits, [60, 120, 240, 480, 960, 1920, 3600, 3600]);
        one.handle_try("web", &config(1), Ok(()), now);
        one.handle_change(|_| true, now);
        one.handle_lease("web", &config(1), "EACCES", now);
        assert_eq!(one.poll_timeout(), Some(now + TRIAL.first), "the change resets the backoff");
    }
}
