//! Tracks the groups whose services this kernel refused, and retries them with backoff.
//!
//! Only a holder finds out for sure which services its kernel accepts. So the director keeps
//! reporting a failure after the group has moved away. Otherwise the group would come straight
//! back. A retry programs the services while no client uses them, and then removes them. A
//! successful retry clears the failure.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_dataplane_core::service::{self, Health, Key, Service};
use leasehold_model::{BootNanos, GroupId, Overrides};
use leasehold_raft_core::state::State;

use crate::placement::timers::HOLDER_RETRY;

/// A group's services as configured, regardless of the health of its real servers.
type Configured = Vec<(Key, Service)>;

#[derive(Debug, Default)]
pub struct ServiceFailures {
    failures: BTreeMap<GroupId, Failure>,
    /// The retries of each failure that a retry has ended, and until when they count. A retry loads
    /// less than a holder does, so the next lease may fail again.
    passed: BTreeMap<GroupId, (u32, BootNanos)>,
}

#[derive(Debug)]
struct Failure {
    configured: Configured,
    why: String,
    /// It has only failed in what a standby loads beforehand.
    is_of_standby: bool,
    retries: u32,
    due: BootNanos,
}

impl ServiceFailures {
    /// The groups that are due for a retry. Groups in `served` are left out, because their services
    /// are programmed anyway.
    pub fn due(&self, served: &BTreeSet<GroupId>, now: BootNanos) -> BTreeSet<GroupId> {
        let due = self
            .failures
            .iter()
            .filter(|(group, failure)| failure.due <= now && !served.contains(group));
        due.map(|(group, _)| *group).collect()
    }

    /// The services of `group` have loaded on standby. That ends only a failure that arose there.
    pub fn handle_standby_load(&mut self, group: GroupId) {
        if self.failures.get(&group).is_some_and(|failure| failure.is_of_standby) {
            self.failures.remove(&group);
        }
    }

    /// Records the result of programming the groups in `served`, whether for clients or as a retry.
    /// Any other group in `failures` was loaded on standby.
    pub fn handle_reconcile(
        &mut self,
        state: &State,
        served: &BTreeSet<GroupId>,
        failures: BTreeMap<GroupId, String>,
        now: BootNanos,
    ) {
        if self.failures.is_empty() && failures.is_empty() {
            return;
        }
        let mut asked = configured(state);
        self.passed.retain(|_, (_, until)| now < *until);
        self.failures.retain(|group, failure| {
            let has_passed = served.contains(group) && !failures.contains_key(group);
            if has_passed && failure.due <= now {
                self.passed.insert(*group, (failure.retries + 1, now.after(HOLDER_RETRY.longest)));
            }
            asked.get(group) == Some(&failure.configured) && !has_passed
        });
        for (group, why) in failures {
            let before = self.failures.remove(&group);
            let is_of_standby =
                !served.contains(&group) && before.as_ref().is_none_or(|it| it.is_of_standby);
            let retries = match before {
                Some(before) => before.retries + u32::from(before.due <= now),
                None => self.passed.get(&group).map_or(0, |(retries, _)| *retries),
            };
            let configured = asked.remove(&group).unwrap_or_default();
            let due = now.after(HOLDER_RETRY.delay(retries));
            self.failures.insert(group, Failure { configured, why, is_of_standby, retries, due });
        }
    }

    pub fn list(&self) -> impl Iterator<Item = (GroupId, &str)> {
        self.failures.iter().map(|(group, failure)| (*group, failure.why.as_str()))
    }
}

fn configured(state: &State) -> BTreeMap<GroupId, Configured> {
    let all = state.groups.values().copied().collect();
    let health = Health::default();
    let table = service::desired(&state.config, &state.groups, &all, &health, &Overrides::new());
    let mut asked: BTreeMap<GroupId, Configured> = BTreeMap::new();
    for (key, service) in table {
        asked.entry(service.group).or_default().push((key, service));
    }
    asked
}

#[cfg(test)]
mod tests {
    use leasehold_node_config::document;

    use super::*;

    const WEB: GroupId = GroupId(1);
    const MAIL: GroupId = GroupId(2);

    fn state(weight: u32) -> State {
        let text = format!(
            "[instance.web]\nvirtual_router_id = 1\ninterface = \"eth0\"\n\
             virtual_ipaddress = [\"192.0.2.1/24\"]\n\
             [instance.mail]\nvirtual_router_id = 2\ninterface = \"eth0\"\n\
             virtual_ipaddress = [\"192.0.2.2/24\"]\n\
             [[virtual_server]]\naddress = \"192.0.2.1:80\"\nprotocol = \"tcp\"\n\
             lb_algo = \"rr\"\nlb_kind = \"DR\"\n\
             real_server = [{{ address = \"192.0.2.9:80\", weight = {weight} }}]\n"
        );
        let (config, faults) = document::parse_toml("s.toml", &text);
        let config = config.unwrap_or_else(|| panic!("{faults:?}")).into();
        let groups = [("web".to_owned(), WEB), ("mail".to_owned(), MAIL)].into();
        State { config, groups: std::sync::Arc::new(groups), ..State::default() }
    }

    fn refused() -> BTreeMap<GroupId, String> {
        [(WEB, "EINVAL".to_owned())].into()
    }

    fn reports_failure(failures: &ServiceFailures) -> bool {
        failures.list().next().is_some()
    }

    #[test]
    fn a_failure_outlasts_a_move_until_a_retry_succeeds() {
        let (now, mut failures) = (BootNanos(1), ServiceFailures::default());
        failures.handle_reconcile(&state(1), &[WEB].into(), refused(), now);
        let elsewhere = [MAIL].into();
        failures.handle_reconcile(
            &state(1),
            &elsewhere,
            BTreeMap::new(),
            now.after(HOLDER_RETRY.longest),
        );
        assert!(reports_failure(&failures), "time alone clears no failure");

        assert!(failures.due(&elsewhere, now.after(HOLDER_RETRY.first / 2)).is_empty());
        assert!(
            failures.due(&[WEB].into(), now.after(HOLDER_RETRY.first)).is_empty(),
            "a served group needs no retry"
        );
        let tried = now.after(HOLDER_RETRY.first);
        assert_eq!(failures.due(&elsewhere, tried), [WEB].into());
        failures.handle_reconcile(&state(1), &[WEB, MAIL].into(), refused(), tried);
        assert!(
            failures.due(&elsewhere, tried.after(HOLDER_RETRY.first)).is_empty(),
            "the next wait is longer"
        );
        assert_eq!(failures.due(&elsewhere, tried.after(HOLDER_RETRY.first * 2)), [WEB].into());
        failures.handle_reconcile(
            &state(1),
            &[WEB, MAIL].into(),
            BTreeMap::new(),
            tried.after(HOLDER_RETRY.first * 2),
        );
        assert!(!reports_failure(&failures));
    }

    #[test]
    fn a_success_on_standby_clears_only_a_failure_on_standby() {
        for (served, lasts) in [(vec![], false), (vec![WEB], true)] {
            let now = BootNanos(1);
            let mut failures = ServiceFailures::default();
            failures.handle_reconcile(&state(1), &served.into_iter().collect(), refused(), now);
            failures.handle_reconcile(&state(1), &[].into(), refused(), now);
            failures.handle_reconcile(&state(1), &[].into(), BTreeMap::new(), now);
            assert!(reports_failure(&failures), "nothing was loaded");
            failures.handle_standby_load(WEB);
            assert_eq!(reports_failure(&failures), lasts);
        }
    }

    #[test]
    fn the_wait_grows_if_the_retries_pass_and_the_leases_fail() {
        let mut now = BootNanos(1);
        let mut failures = ServiceFailures::default();
        for wait in [1, 2, 4].map(|times| HOLDER_RETRY.first * times) {
            failures.handle_reconcile(&state(1), &[WEB].into(), refused(), now);
            assert!(failures.due(&[].into(), now.after(wait * 3 / 4)).is_empty());
            now = now.after(wait);
            assert_eq!(failures.due(&[].into(), now), [WEB].into());
            failures.handle_reconcile(&state(1), &[WEB].into(), BTreeMap::new(), now);
            assert!(!reports_failure(&failures));
        }
    }

    #[test]
    fn a_success_clears_the_failure() {
        let (now, mut failures) = (BootNanos(1), ServiceFailures::default());
        failures.handle_reconcile(&state(1), &[WEB].into(), refused(), now);
        failures.handle_reconcile(&state(1), &[WEB].into(), BTreeMap::new(), now);
        assert!(!reports_failure(&failures));
    }

    #[test]
    fn only_a_change_of_the_failed_group_clears_the_failure() {
        let (now, mut failures) = (BootNanos(1), ServiceFailures::default());
        failures.handle_reconcile(&state(1), &[WEB].into(), refused(), now);
        let mut changed = state(1);
        let mut config = (*changed.config).clone();
        config.instances.get_mut("mail").expect("it is there").preempt = false;
        changed.config = config.into();
        failures.handle_reconcile(&changed, &[].into(), BTreeMap::new(), now);
        assert!(reports_failure(&failures));
        failures.handle_reconcile(&state(2), &[].into(), BTreeMap::new(), now);
        assert!(!reports_failure(&failures));
    }
}
