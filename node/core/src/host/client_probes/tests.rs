//! Which VIPs a member tries, and when it reports them.

use leasehold_model::{Epoch, GroupId};
use leasehold_node_config::document;
use leasehold_raft_core::state::Lease;
use serde_json::json;

use super::*;
use crate::placement::timers::CLIENT_FAILURES;

const HOLDER: NodeId = NodeId(1);
const OWN: NodeId = NodeId(2);

struct Member {
    probes: ClientProbes,
    state: Arc<State>,
    liveness: Liveness,
}

fn vip(last: u8) -> IpAddr {
    [192, 0, 2, last].into()
}

fn failed() -> Outcome {
    Outcome::Failed(ClientFailure { why: "refused".to_owned(), is_reachable: true })
}

impl Member {
    fn new(role: Role, vips: u8, settings: &str) -> Self {
        let vips: Vec<_> = (1..=vips).map(|last| format!("{}/24", vip(last))).collect();
        let text = format!(
            "[instance.web]\nvirtual_router_id = 1\ninterface = \"eth0\"\n\
             virtual_ipaddress = {vips:?}\n{settings}"
        );
        let member = |name, role| {
            serde_json::from_value(json!({"name": name, "address": "", "role": role})).unwrap()
        };
        let state = Arc::new(State {
            config: Arc::new(document::parse_toml("s.toml", &text).0.unwrap()),
            groups: Arc::new([("web".to_owned(), GroupId(1))].into()),
            members: [(HOLDER, member("ds1", Role::Director)), (OWN, member("ds2", role))].into(),
            ..State::default()
        });
        let liveness = Liveness { has_quorum: true, ..Liveness::default() };
        let mut member = Self { probes: ClientProbes::default(), state, liveness };
        member.grant(HOLDER, 1);
        member
    }

    fn grant(&mut self, holder: NodeId, epoch: u64) {
        let lease = Lease { holder: Some(holder), epoch: Epoch(epoch), ..Lease::default() };
        Arc::make_mut(&mut self.state).leases.insert(GroupId(1), lease);
    }

    fn round(&mut self) -> Vec<Probe> {
        self.probes.handle_round(OWN, &self.state, &self.liveness)
    }

    /// Returns the number of probes.
    fn run(&mut self, rounds: u32, outcome: impl Fn(IpAddr) -> Outcome) -> usize {
        let round = |_| {
            let probes = self.round();
            probes.iter().for_each(|probe| self.probes.handle_outcome(probe, outcome(probe.vip)));
            probes.len()
        };
        (0..rounds).map(round).sum()
    }

    fn reported(&self) -> Vec<IpAddr> {
        let ClientView { checks, unanswered, .. } = self.probes.view();
        let checks = checks.into_iter().filter_map(|(vip, result)| result.failure.and(Some(vip)));
        let pings = unanswered.into_iter().filter(|(_, pings)| pings.has_answered);
        checks.chain(pings.map(|(vip, _)| vip)).collect()
    }
}

#[test]
fn the_cost_and_the_report_do_not_grow_with_the_vips() {
    for vips in [10, 250] {
        let mut member = Member::new(Role::Director, vips, "");
        assert_eq!(member.run(600, |_| Outcome::Passed), 600);
        member.run(CLIENT_FAILURES + 1, |_| failed());
        assert!(member.reported().contains(&vip(1)), "the sample shows it at once");
        assert!(member.run(600, |_| failed()) <= 600 * (UNANSWERED_MAX + 1));
        assert_eq!(member.reported(), [1, 2, 3, 4].map(vip));
        member.run(1, |_| Outcome::Passed);
        assert!(member.reported().is_empty());
    }
}

#[test]
fn one_vip_among_many_is_found_in_its_turn_but_not_if_it_never_answered() {
    let mut member = Member::new(Role::Director, 50, "");
    member.run(120, |at| if at < vip(10) { failed() } else { Outcome::Passed });
    assert!(member.reported().is_empty());
    member.run(120, |at| if at < vip(10) || at == vip(33) { failed() } else { Outcome::Passed });
    assert_eq!(member.reported(), [vip(33)]);
}

#[test]
fn only_consecutive_failures_of_probes_that_were_sent_count() {
    let mut member = Member::new(Role::Director, 1, "");
    for _ in 0..3 {
        member.run(2, |_| Outcome::Passed);
        member.run(20, |_| Outcome::Postponed);
        member.run(CLIENT_FAILURES - 1, |_| failed());
        assert!(member.reported().is_empty());
    }
    member.run(1, |_| failed());
    assert_eq!(member.reported(), [vip(1)]);
}

#[test]
fn late_failures_do_not_count_after_a_pass_a_new_lease_or_a_lapse() {
    let events: [fn(&mut Member); 4] = [
        |member| _ = member.run(1, |_| Outcome::Passed),
        |member| member.grant(HOLDER, 2),
        |member| member.liveness.has_quorum = false,
        |member| _ = member.liveness.failed.insert(HOLDER, Default::default()),
    ];
    for event in events {
        let mut member = Member::new(Role::Director, 1, "client_check = 80");
        member.run(20, |_| failed());
        assert_eq!(member.reported(), [vip(1)]);
        let late: Vec<_> = (0..20).flat_map(|_| member.round()).collect();
        event(&mut member);
        member.round();
        late.iter().for_each(|probe| member.probes.handle_outcome(probe, failed()));
        assert!(member.reported().is_empty());
    }
}

#[test]
fn a_witness_has_no_say_until_the_check_has_passed_for_it() {
    let mut member = Member::new(Role::Witness, 1, "client_check = 80");
    member.run(40, |_| failed());
    assert_eq!(member.probes.view(), ClientView::default());
    member.run(2, |_| Outcome::Passed);
    member.run(10, |_| failed());
    assert_eq!(member.reported(), [vip(1)]);
}

#[test]
fn a_check_is_steady_once_it_has_passed_for_a_minute_under_one_lease() {
    let mut member = Member::new(Role::Director, 1, "client_check = 80");
    for (epoch, rounds, was_steady) in
        [(1, 100, false), (1, 100, false), (1, 124, true), (2, 100, false)]
    {
        member.grant(HOLDER, epoch);
        member.run(rounds, |_| Outcome::Passed);
        member.run(10, |_| failed());
        assert_eq!(member.probes.view().checks[&vip(1)].was_steady, was_steady);
    }
}

#[test]
fn a_check_has_passed_only_after_a_reply_and_is_left_out_if_it_is_impossible() {
    let mut member = Member::new(Role::Director, 1, "client_check = 80");
    for (outcome, has_passed) in [
        (Outcome::Postponed, Some(false)),
        (failed(), Some(false)),
        (Outcome::Passed, Some(true)),
        (Outcome::Impossible, None),
    ] {
        member.run(2, |_| outcome.clone());
        let result = member.probes.view().checks.remove(&vip(1));
        assert_eq!(result.map(|result| result.has_passed), has_passed, "{outcome:?}");
    }
}

#[test]
fn nothing_is_tried_on_the_holder_or_with_pings_off() {
    assert_eq!(Member::new(Role::Director, 3, "client_ping = false").run(9, |_| failed()), 0);
    let mut member = Member::new(Role::Director, 3, "client_check = 80");
    member.grant(OWN, 2);
    assert_eq!(member.run(9, |_| failed()), 0);
}

#[test]
fn checks_and_pings_must_fail_for_a_ttl() {
    for settings in ["", "client_check = 80"] {
        let mut member = Member::new(Role::Director, 1, settings);
        member.probes.handle_ttl(Duration::from_secs(10));
        member.run(3, |_| Outcome::Passed);
        member.run(20, |_| failed());
        assert!(member.reported().is_empty(), "{settings}");
        member.run(1, |_| failed());
        assert_eq!(member.reported(), [vip(1)], "{settings}");
    }
}
