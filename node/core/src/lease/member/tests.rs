//! Tests of the order of a member's commands.

use leasehold_model::MemberReport;
use leasehold_node_config::document::parse_toml;
use leasehold_raft_core::lease::{Clearance, Profile, Promise, RenewalId};
use leasehold_raft_core::state::{Claim, Command, Entry, FORMAT};

use super::*;

const NODE: NodeId = NodeId(1);
const VOTER: NodeId = NodeId(2);
const GROUP: GroupId = GroupId(1);

struct Bench {
    member: Member,
    state: State,
    now: BootNanos,
    /// When the member sent its last renewal.
    renewed: BootNanos,
}

impl Bench {
    /// A member that was granted one VIP and has opened the lease.
    fn holding(fencing: Fencing) -> Self {
        let (name, timing) = ("ds1".to_owned(), Timing::profile(Profile::Relaxed));
        let settings = Settings { node: NODE, name: name.clone(), incarnation: 1, timing, fencing };
        let now = BootNanos(1_000_000_000);
        let member = Member::new(settings, Fenced::new());
        let state = State { voters: vec![[NODE, VOTER].into()], ..State::default() };
        let mut bench = Self { member, state, now, renewed: BootNanos::default() };
        let found = Command::Found { cluster: "c".to_owned(), name, address: String::new() };
        assert_eq!(bench.apply(found), "report@0", "it has not applied its start");
        bench.apply(Command::RenewWithVoters);
        assert_eq!(
            bench.apply(Command::Started { node: NODE, incarnation: 1, format: FORMAT }),
            "report@3"
        );
        assert_eq!(bench.configure("192.0.2.1"), "fence:1 bind:0");
        bench.programmed();
        let grant = Command::Grant {
            group: GROUP,
            holder: NODE,
            replaces: Epoch(0),
            cause: Cause::Created,
        };
        assert_eq!(bench.apply(grant), "", "a grant alone opens nothing");
        assert_eq!(bench.renewed, bench.now);
        assert_eq!(bench.promise(), "open show bind:1 report@5");
        bench.programmed();
        bench
    }

    fn configure(&mut self, vip: &str) -> String {
        self.configure_with(vip, "")
    }

    /// Like [`holding`](Self::holding), with a virtual server whose connections are copied.
    fn syncing(fencing: Fencing) -> Self {
        let mut bench = Self::holding(fencing);
        bench.configure_with(
            "192.0.2.1",
            "[[virtual_server]]\naddress = '192.0.2.1:80'\nreal_server = ['10.0.0.1:80']",
        );
        bench.wait(UPDATE_INTERVAL);
        bench.programmed();
        bench
    }

    fn configure_with(&mut self, vip: &str, more: &str) -> String {
        let head = "[instance.web]\nvirtual_router_id = 1\ninterface = \"eth0\"\n";
        let text = format!("{head}virtual_ipaddress = [\"{vip}/24\"]\n{more}");
        let config = parse_toml("a.toml", &text).0;
        self.apply(Command::Apply {
            config: Arc::new(config.unwrap()),
            if_revision: None,
            note: None,
        })
    }

    fn apply(&mut self, command: Command) -> String {
        self.now = self.now.after(Duration::from_millis(1));
        self.state.apply(self.state.applied + 1, &Entry { at_unix_ms: 0, command });
        self.member.handle_applied(Arc::new(self.state.clone()), self.now);
        self.commands()
    }

    /// The other voter replies to the last renewal.
    fn promise(&mut self) -> String {
        let renewal =
            RenewalId { incarnation: self.member.settings.incarnation, sent: self.renewed };
        let promise = Promise { renewal, must_know: 0, clearance: Clearance::default() };
        self.member.handle_promise(VOTER, &promise, self.now);
        self.wait(Duration::ZERO)
    }

    fn programmed(&mut self) -> String {
        self.member.handle_programmed(self.member.desired.serial, self.now);
        self.commands()
    }

    fn wait(&mut self, time: Duration) -> String {
        self.now = self.now.after(time);
        self.member.handle_timeout(self.now);
        self.commands()
    }

    fn handed_over(&mut self, serial: u64) -> String {
        self.member.handle_handed_over(serial, self.now);
        self.commands()
    }

    fn surrender(&mut self) -> String {
        self.member.handle_surrender(&[(GROUP, Cause::Stopped)], self.now);
        self.commands()
    }

    /// The pending commands as text. `:N` is a number of addresses, and `@N` is the reported log
    /// index. Renewals are only noted, since their place among the commands does not matter.
    fn commands(&mut self) -> String {
        let mut words = Vec::new();
        while let Some(command) = self.member.poll_command() {
            words.push(match command {
                MemberCommand::Kernel(KernelCommand::Fence(vips)) => {
                    format!("fence:{}", vips.len())
                }
                MemberCommand::Kernel(KernelCommand::Bind(desired)) => {
                    format!("bind:{}", desired.bindings().count())
                }
                MemberCommand::Kernel(KernelCommand::Open(_)) => "open".to_owned(),
                MemberCommand::Kernel(KernelCommand::Close { .. }) => "close".to_owned(),
                MemberCommand::Kernel(KernelCommand::Show(_)) => "show".to_owned(),
                MemberCommand::Kernel(KernelCommand::HandOver(_)) => "hand-over".to_owned(),
                MemberCommand::Renew { renewal, .. } => {
                    self.renewed = renewal.id.sent;
                    continue;
                }
                MemberCommand::Report { sent, programmed, .. } => {
                    self.member.handle_answer(sent, true, self.now);
                    format!("report@{programmed}")
                }
                MemberCommand::Release { .. } => "release".to_owned(),
            });
        }
        words.join(" ")
    }
}

#[test]
fn the_fence_closes_before_the_release_is_sent() {
    assert_eq!(Bench::holding(Fencing::Program).surrender(), "close show bind:0 release");
}

#[test]
fn without_a_fence_the_release_waits_until_the_address_is_unbound() {
    let mut bench = Bench::holding(Fencing::Lifetime);
    assert_eq!(bench.surrender(), "close show bind:0");
    assert_eq!(bench.programmed(), "release");
}

#[test]
fn with_connection_sync_the_release_waits_until_the_connections_are_sent() {
    let mut bench = Bench::syncing(Fencing::Program);
    assert_eq!(bench.surrender(), "close show bind:0 hand-over");
    let repeated = bench.wait(bench.member.timing().renew_interval);
    assert!(!repeated.contains("release") && !repeated.contains("hand-over"), "{repeated}");
    assert_eq!(bench.handed_over(1), "release");
    assert!(bench.wait(bench.member.timing().renew_interval).contains("release"));
}

#[test]
fn a_release_waits_for_connections_only_briefly() {
    let mut bench = Bench::syncing(Fencing::Program);
    let limit = Duration::from_millis(250);
    let instant = Duration::from_nanos(1);
    bench.surrender();
    assert!(!bench.wait(limit - instant).contains("release"));
    assert_eq!(bench.member.poll_timeout(bench.now), bench.now.after(instant));
    assert_eq!(bench.wait(instant), "release");
}

#[test]
fn without_a_fence_connections_are_sent_once_the_address_is_unbound() {
    let mut bench = Bench::syncing(Fencing::Lifetime);
    assert_eq!(bench.surrender(), "close show bind:0");
    assert_eq!(bench.programmed(), "hand-over");
    assert_eq!(bench.handed_over(1), "release");
}

#[test]
fn without_a_fence_running_out_of_time_releases_no_bound_address() {
    let mut bench = Bench::syncing(Fencing::Lifetime);
    bench.surrender();
    assert!(!bench.wait(bench.member.timing().ttl).contains("release"));
    assert_eq!(bench.programmed(), "release");
}

#[test]
fn no_connections_are_sent_to_a_router_that_serves_already() {
    let mut bench = Bench::syncing(Fencing::Program);
    bench.member.handle_surrender(&[(GROUP, Cause::Yielded)], bench.now);
    assert_eq!(bench.commands(), "close show bind:0 release");
}

/// Another director may already hold the lease, and has newer connection entries.
#[test]
fn the_connections_of_an_expired_lease_are_not_sent() {
    let mut bench = Bench::syncing(Fencing::Program);
    assert!(bench.wait(bench.member.timing().ttl).contains("close"));
    assert_eq!(bench.surrender(), "close show release");
}

#[test]
fn a_vip_of_another_history_is_never_bound_and_closes_the_lease_only_if_it_is_the_last() {
    let mut bench = Bench::holding(Fencing::Program);
    let closed = |lasts: &[u8]| {
        Arc::new(lasts.iter().map(|last| Claim::of_vip([192, 0, 2, *last].into())).collect())
    };
    bench.member.handle_fork(closed(&[2]), bench.now);
    bench.configure_with("192.0.2.1", "virtual_ipaddress_excluded = [\"192.0.2.2/24\"]");
    assert_eq!(Vec::from_iter(bench.member.fenced.values().copied()), [GROUP, CLOSED]);
    assert_eq!(bench.member.desired.bindings().count(), 1);
    bench.member.handle_fork(closed(&[1, 2]), bench.now);
    assert_eq!(bench.commands(), "fence:2 close show bind:0");
}

#[test]
fn a_removed_address_leaves_the_fence_only_after_it_is_unbound() {
    let mut bench = Bench::holding(Fencing::Program);
    assert_eq!(bench.configure("192.0.2.2"), "fence:2 bind:1");
    assert_eq!(bench.programmed(), "fence:1 bind:1");
}

/// The leader may get the release before it has applied the handover itself.
#[test]
fn a_release_carries_the_cause_of_the_requested_handover() {
    let mut bench = Bench::holding(Fencing::Program);
    let lease = bench.state.leases.get_mut(&GROUP).unwrap();
    (lease.handover, lease.cause) = (Some(NodeId(2)), Cause::Drained);
    bench.state.applied += 1;
    bench.member.handle_applied(Arc::new(bench.state), bench.now);
    let mut commands = std::iter::from_fn(|| bench.member.poll_command());
    let is_drained =
        |command| matches!(command, MemberCommand::Release { cause: Cause::Drained, .. });
    assert!(commands.any(is_drained));
}

/// A stale `Yielded` would do harm: the leader picks no successor for a yielded lease.
#[test]
fn the_cause_of_a_release_does_not_outlive_its_epoch() {
    let mut bench = Bench::holding(Fencing::Program);
    bench.member.handle_surrender(&[(GROUP, Cause::Yielded)], bench.now);
    let cause = Cause::Yielded;
    bench.apply(Command::Release { group: GROUP, epoch: Epoch(5), next: Some(NODE), cause });
    bench.state.leases.get_mut(&GROUP).unwrap().handover = Some(NodeId(2));
    bench.state.applied += 1;
    bench.member.handle_applied(Arc::new(bench.state), bench.now);
    let mut commands = std::iter::from_fn(|| bench.member.poll_command());
    assert!(
        commands
            .any(|command| matches!(command, MemberCommand::Release { cause: Cause::Stopped, .. }))
    );
}

#[test]
fn a_restarted_member_opens_no_lease_of_its_earlier_start() {
    let mut bench = Bench::holding(Fencing::Program);
    let settings = Settings { incarnation: 2, ..bench.member.settings.clone() };
    bench.member = Member::new(settings, Fenced::new());
    bench.member.handle_applied(Arc::new(bench.state.clone()), bench.now);
    assert_eq!(bench.member.holder.leases().count(), 0);
    assert!(!bench.promise().contains("open"));
    let started = bench.apply(Command::Started { node: NODE, incarnation: 2, format: FORMAT });
    assert_eq!(bench.renewed, bench.now);
    assert!(!started.contains("open") && !bench.promise().contains("open"));
}

#[test]
fn without_a_fence_a_report_has_only_what_the_kernel_has_carried_out() {
    let report = |bench: &mut Bench| {
        bench.now = bench.now.after(Duration::from_millis(1));
        bench.member.report_now(bench.now);
        bench.commands()
    };
    let mut bench = Bench::holding(Fencing::Lifetime);
    bench.configure("192.0.2.2");
    assert_eq!(report(&mut bench), "report@5");
    bench.programmed();
    assert_eq!(report(&mut bench), "report@6");
}

#[test]
fn adopted_vips_stay_fenced_until_the_log_has_this_start() {
    let mut bench = Bench::holding(Fencing::Program);
    let settings = Settings { incarnation: 2, ..bench.member.settings.clone() };
    bench.member = Member::new(settings, bench.member.fenced.clone());
    // The log is applied again from a state without the VIP.
    bench.configure("192.0.2.2");
    bench.programmed();
    assert_eq!(bench.member.fenced().len(), 2);
    bench.apply(Command::Started { node: NODE, incarnation: 2, format: FORMAT });
    assert_eq!(bench.member.fenced().len(), 1);
}

#[test]
fn a_group_that_is_left_to_keepalived_is_fenced_once_it_is_taken_or_granted() {
    for is_granted in [false, true] {
        let mut bench = Bench::holding(Fencing::Program);
        let settings = Settings { incarnation: 2, ..bench.member.settings.clone() };
        bench.member = Member::new(settings, Fenced::new());
        let taken_from_keepalived = Some(BTreeSet::new());
        let report = MemberReport { taken_from_keepalived, ..MemberReport::default() };
        bench.member.handle_report(report, bench.now);
        assert!(!bench.configure("192.0.2.1").contains("fence"), "that lease is of an earlier run");
        bench.apply(Command::Started { node: NODE, incarnation: 2, format: FORMAT });
        assert!(bench.member.fenced().is_empty() && awaits_takeover(&bench.member.state, "web"));
        let commands = if is_granted {
            let replaces = bench.state.leases[&GROUP].epoch;
            bench.apply(Command::Grant {
                group: GROUP,
                holder: NODE,
                replaces,
                cause: Cause::Created,
            })
        } else {
            bench.member.handle_report(MemberReport::default(), bench.now);
            bench.commands()
        };
        assert!(commands.starts_with("fence:1 bind:0"), "{commands}");
    }
}

#[test]
fn only_a_director_that_could_take_over_from_an_unreported_fault_is_a_substitute() {
    let has_substitute = |change: &dyn Fn(&mut leasehold_raft_core::state::Member), code| {
        let mut bench = Bench::holding(Fencing::Program);
        assert!(!bench.member.has_substitute(GROUP, bench.now), "it is alone");
        let mut other = bench.state.members[&NODE].clone();
        change(&mut other);
        let mut state = bench.state.clone();
        state.members.insert(VOTER, other);
        state.applied += 1;
        bench.member.handle_applied(Arc::new(state), bench.now);
        let mut report = MemberReport::default();
        report.conditions.add(bench.state.groups.keys().next().unwrap(), code, "");
        bench.member.handle_report(report, bench.now);
        bench.member.has_substitute(GROUP, bench.now)
    };
    let harmless = leasehold_model::Code::NotifyKilled;
    assert!(has_substitute(&|_| {}, harmless));
    assert!(!has_substitute(&|other| other.drained = true, harmless));
    assert!(!has_substitute(&|other| other.role = leasehold_model::Role::Witness, harmless));
    for known in MISSING_SERVICES {
        assert!(!has_substitute(&|_| {}, known), "the leader knew of {known:?}");
    }
}
