//! Tests of the steps of a group, on a kernel that is a list of addresses.

use std::net::IpAddr;

use leasehold_dataplane_core::plan::{AddressOp, Bound, diff};
use leasehold_model::{Code, Epoch, Scope};
use leasehold_node_config::document::parse_toml;
use leasehold_raft_core::state::State;
use proptest::prelude::*;

use super::*;
use crate::lease::member::GroupPlan;

const TTL: Duration = Duration::from_secs(1);
const GROUP: GroupId = GroupId(1);
const WEB: &str = "web";

fn vip(number: u16) -> Zoned {
    let [high, low] = number.to_be_bytes();
    Zoned::new(IpAddr::from([198, 18, high, low]), "eth0")
}

struct Bench {
    serving: Serving,
    desired: Desired,
    now: BootNanos,
    addresses: Vec<Bound>,
    forwarded: BTreeSet<Zoned>,
    /// These VIPs are not bound, as if another cluster used them.
    withheld: BTreeSet<Zoned>,
    has_substitute: bool,
}

impl Bench {
    /// A director with the VIPs from 0 to `vips`, after its first audit.
    fn new(vips: u16, has_services: bool) -> Self {
        let text = "[instance.web]\nvirtual_router_id = 1\ninterface = \"eth0\"\n\
                    virtual_ipaddress = [\"198.18.0.1/16\"]\n[[virtual_server]]\n\
                    address = \"198.18.0.1:80\"\nreal_server = [{ address = \"10.0.0.1:80\" }]";
        let config = has_services.then(|| parse_toml("a.toml", text).0.unwrap());
        let config = Arc::new(config.unwrap_or_default());
        let groups = Arc::new([(WEB.to_owned(), GROUP)].into());
        let state = Arc::new(State { config, groups, ..State::default() });
        let desired =
            Desired { owned: Arc::new((0..vips).map(vip).collect()), state, ..Desired::default() };
        let (now, addresses, forwarded, withheld, has_substitute) = Default::default();
        let mut bench = Self {
            serving: Serving::new(),
            desired,
            now,
            addresses,
            forwarded,
            withheld,
            has_substitute,
        };
        bench.publish();
        bench.pass();
        bench
    }

    /// Opens a lease for these VIPs, and takes them from all other groups.
    fn open(&mut self, group: GroupId, epoch: u64, vips: &[u16]) {
        let vips: BTreeSet<IpAddr> = vips.iter().map(|number| vip(*number).address).collect();
        for (other, plan) in self.desired.open.clone().iter() {
            if plan.bindings.iter().any(|binding| vips.contains(&binding.address)) {
                let left = &mut self.desired.open.get_mut(other).unwrap().bindings;
                left.retain(|binding| !vips.contains(&binding.address));
            }
        }
        let binding = |address| Binding {
            address,
            prefix: 16,
            interface: "eth0".to_owned(),
            label: None,
            broadcast: None,
            scope: Scope::Global,
            group,
        };
        let bindings = vips.into_iter().map(binding).collect();
        let epoch = Epoch(epoch);
        let has_substitute = self.has_substitute;
        let plan = GroupPlan { epoch, bindings, has_substitute, ..GroupPlan::default() };
        self.desired.open.insert(group, plan);
        self.publish();
    }

    fn close(&mut self, group: GroupId) {
        self.desired.open.remove(&group);
        self.publish();
    }

    fn publish(&mut self) {
        self.desired.serial += 1;
        self.serving.handle_desired(self.desired.clone(), TTL, self.now);
    }

    fn wait(&mut self, time: Duration) -> BTreeSet<String> {
        self.now = self.now.after(time);
        self.serving.handle_timeout(self.now)
    }

    /// Whether the group gives way, with `code` in the director's report.
    fn gives_way(&mut self, code: Option<Code>) -> bool {
        let mut report = MemberReport::default();
        code.into_iter().for_each(|code| report.conditions.add(WEB, code, ""));
        self.serving.give_way(&report).contains(&GROUP)
    }

    /// Applies a pass. Returns its requests, and the VIPs that it announces.
    fn pass(&mut self) -> (Vec<AddressOp>, Vec<Zoned>) {
        let mut pass = self.serving.begin_pass();
        pass.bindings.retain(|binding| !self.withheld.contains(&binding.vip()));
        let (ops, mut newly_bound) =
            (diff(&pass.bindings, &self.addresses, &pass.vips), Vec::new());
        for op in &ops {
            match op {
                AddressOp::Unbind(gone) => self.addresses.retain(|bound| bound != gone),
                AddressOp::Bind(binding) => {
                    self.addresses.push(binding.as_bound());
                    newly_bound.push(binding.vip());
                }
            }
        }
        let outcome = PassOutcome::Applied { newly_bound: &newly_bound };
        let after = self.serving.end_pass(&pass, outcome, self.now);
        self.forwarded = &(&self.forwarded - &pass.vips) | &after.forward;
        (ops, after.announce.iter().map(Binding::vip).collect())
    }

    fn bound(&self) -> BTreeSet<Zoned> {
        self.addresses.iter().map(Bound::vip).collect()
    }
}

#[test]
fn a_vip_is_bound_and_announced_once_its_services_are_ready() {
    let mut bench = Bench::new(2, true);
    bench.open(GROUP, 5, &[1]);
    assert_eq!(bench.pass(), (vec![], vec![]));
    assert_eq!(bench.forwarded, [vip(0)].into(), "nobody else has the VIP by now");
    let serial = bench.desired.serial;
    bench.publish();
    bench.serving.handle_services_ready(serial);
    assert_eq!(bench.pass().1, [vip(1)], "later changes of the services are not awaited");
    assert_eq!(bench.serving.step(GROUP), Some(Step::Serving));
}

#[test]
fn late_services_delay_only_new_vips_and_only_for_a_time() {
    let mut bench = Bench::new(3, true);
    bench.open(GROUP, 5, &[0]);
    assert_eq!(bench.wait(services_within(TTL)), [WEB.to_owned()].into());
    bench.pass();
    bench.open(GROUP, 5, &[0, 1]);
    assert_eq!(bench.wait(services_within(TTL) / 2), [].into());
    bench.open(GROUP, 5, &[0, 1, 2]);
    bench.pass();
    assert_eq!(bench.bound(), [vip(0)].into());
    assert_eq!(bench.wait(services_within(TTL) / 2), [WEB.to_owned()].into());
    assert_eq!(bench.pass().1, [vip(1), vip(2)]);
}

#[test]
fn missing_services_keep_a_vip_unbound_only_if_another_director_may_serve_it() {
    for (has_substitute, code) in
        [true, false].into_iter().flat_map(|it| MISSING_SERVICES.map(|code| (it, code)))
    {
        let mut bench = Bench { has_substitute, ..Bench::new(1, true) };
        bench.open(GROUP, 5, &[0]);
        assert!(!bench.gives_way(None));
        match code == Code::BalancingLate {
            true => drop(bench.wait(services_within(TTL))),
            false => bench.serving.handle_services_ready(bench.desired.serial),
        }
        assert_eq!(bench.gives_way(Some(code)), has_substitute);
        bench.pass();
        assert_eq!(bench.bound().is_empty(), has_substitute);
        assert_eq!(
            bench.gives_way(None),
            has_substitute,
            "an order may be lost, so it is repeated"
        );
        bench.close(GROUP);
        bench.pass();
        assert_eq!((bench.gives_way(Some(code)), bench.serving.step(GROUP)), (false, None));
    }
}

#[test]
fn a_group_with_a_bound_vip_never_gives_way() {
    let mut bench = Bench { has_substitute: true, ..Bench::new(2, true) };
    bench.open(GROUP, 5, &[0]);
    bench.serving.handle_services_ready(bench.desired.serial);
    bench.pass();
    for epoch in [5, 9] {
        bench.open(GROUP, epoch, &[0, 1]);
        bench.wait(services_within(TTL));
        assert!(!bench.gives_way(Some(Code::BalancingLate)));
        bench.pass();
        assert_eq!(bench.bound(), [vip(0), vip(1)].into());
    }
}

/// The report names late services only once in a long while.
#[test]
fn a_delay_that_is_not_reported_is_waited_out_up_to_a_limit() {
    let mut bench = Bench { has_substitute: true, ..Bench::new(1, true) };
    bench.open(GROUP, 5, &[0]);
    for waits in 1..=SLOW_SERVICES_WAITS {
        bench.wait(services_within(TTL));
        assert!(!bench.gives_way(None));
        bench.pass();
        assert_eq!(bench.bound().is_empty(), waits < SLOW_SERVICES_WAITS);
    }
}

/// If a lease is lost and regained between two passes, its addresses stay bound throughout.
#[test]
fn a_bound_vip_is_announced_again_under_a_new_epoch() {
    let mut bench = Bench::new(1, false);
    bench.open(GROUP, 5, &[0]);
    bench.pass();
    bench.open(GROUP, 9, &[0]);
    assert_eq!(bench.pass(), (vec![], vec![vip(0)]));
}

#[test]
fn a_released_vip_is_forwarded_once_its_next_holder_has_announced_it() {
    let mut bench = Bench::new(1, false);
    bench.open(GROUP, 5, &[0]);
    bench.pass();
    bench.close(GROUP);
    bench.pass();
    assert_eq!((bench.bound(), &bench.forwarded), ([].into(), &[].into()));
    assert_eq!(bench.serving.poll_timeout(), Some(bench.now.after(ANNOUNCED_WITHIN)));
    bench.wait(ANNOUNCED_WITHIN);
    bench.pass();
    assert_eq!(bench.forwarded, [vip(0)].into());
}

#[test]
fn a_failed_release_is_repeated_by_an_audit() {
    let mut bench = Bench::new(1, false);
    bench.open(GROUP, 5, &[0]);
    bench.pass();
    bench.close(GROUP);
    let pass = bench.serving.begin_pass();
    bench.serving.end_pass(&pass, PassOutcome::Failed, bench.now);
    assert_eq!(bench.serving.step(GROUP), Some(Step::Releasing));
    assert!(bench.serving.needs_pass() && bench.serving.begin_pass().is_audit);
    bench.pass();
    assert_eq!((bench.serving.step(GROUP), bench.bound()), (None, [].into()));
}

#[test]
fn a_move_costs_the_same_among_ten_groups_and_among_three_thousand() {
    let cost = |groups: u16| {
        let mut bench = Bench::new(groups, false);
        (1..groups).for_each(|number| bench.open(GroupId(number.into()), 5, &[number]));
        bench.pass();
        bench.close(GROUP);
        bench.open(GroupId(0), 9, &[0]);
        let pass = bench.serving.begin_pass();
        (pass.is_audit, pass.groups.len(), pass.bindings.len(), pass.vips.len())
    };
    assert_eq!([10, 3000].map(cost), [(false, 2, 1, 2); 2]);
}

#[test]
fn audits_get_rarer_with_many_vips_unless_a_vip_is_withheld() {
    let audits_a_minute = |vips: u16, withheld: &[u16]| {
        let mut bench = Bench::new(vips, false);
        bench.withheld = withheld.iter().copied().map(vip).collect();
        bench.open(GROUP, 5, &[0]);
        bench.pass();
        let tick = |_: &u32| (bench.serving.handle_tick(), bench.pass()).0;
        (0..60).filter(tick).count()
    };
    assert_eq!([10, 1000, 16_000].map(|vips| audits_a_minute(vips, &[])), [60, 3, 2]);
    assert_eq!(audits_a_minute(1000, &[0]), 60);
}

#[derive(Clone, Debug)]
enum Event {
    Open(u32, u64, Vec<u16>),
    Close(u32),
    ServicesReady,
    Wait(u64),
    Pass,
}

fn event() -> impl Strategy<Value = Event> {
    let vips = proptest::collection::vec(0..6_u16, 0..3);
    prop_oneof![
        (0..4_u32, 1..3_u64, vips).prop_map(|(group, epoch, vips)| Event::Open(group, epoch, vips)),
        (0..4_u32).prop_map(Event::Close),
        Just(Event::ServicesReady),
        (0..1500_u64).prop_map(Event::Wait),
        Just(Event::Pass),
    ]
}

proptest! {
    #[test]
    fn an_audit_finds_nothing_that_the_passes_have_missed(
        events in proptest::collection::vec(event(), 1..60),
        has_services: bool,
    ) {
        let [mut changes, mut audits] = [(); 2].map(|()| Bench::new(6, has_services));
        for event in events {
            audits.serving.request_audit();
            let [by_change, by_audit] = [&mut changes, &mut audits].map(|bench| {
                bench.withheld = [vip(5)].into();
                match &event {
                    Event::Open(group, epoch, vips) => bench.open(GroupId(*group), *epoch, vips),
                    Event::Close(group) => bench.close(GroupId(*group)),
                    Event::ServicesReady => bench.serving.handle_services_ready(bench.desired.serial),
                    Event::Wait(millis) => drop(bench.wait(Duration::from_millis(*millis))),
                    Event::Pass => return Some((bench.pass(), bench.bound(), bench.forwarded.clone())),
                }
                None
            });
            prop_assert_eq!(by_change, by_audit);
        }
        changes.serving.handle_services_ready(changes.desired.serial);
        changes.pass();
        let wanted: BTreeSet<Zoned> = changes.desired.bindings().map(Binding::vip).collect();
        prop_assert_eq!(changes.bound(), &wanted - &changes.withheld);
        prop_assert_eq!(&changes.bound(), changes.serving.bound());
        changes.wait(ANNOUNCED_WITHIN);
        changes.pass();
        prop_assert_eq!(changes.forwarded, &*changes.desired.owned - &wanted);
    }
}

#[test]
fn a_group_without_services_waits_for_none() {
    let mut bench = Bench { has_substitute: true, ..Bench::new(2, true) };
    bench.open(GROUP, 5, &[0]);
    bench.open(GroupId(2), 6, &[1]);
    bench.pass();
    assert_eq!(bench.bound(), [vip(1)].into());
}
