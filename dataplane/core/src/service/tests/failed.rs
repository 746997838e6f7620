//! What becomes of a failed real server and of its connections, in IPVS and in nftables.

use leasehold_model::{
    CheckKind, EndConnections, Override, Persistence, PoolCheck, RealName, SorryServer,
};

use super::*;
use crate::service::{Ending, Expiry, Flow, FlowState, Ruleset, Verdict, amend};

const FIRST: &str = "10.1.0.1:80";
const SYSCTLS_ON: Expiry = Expiry { nodest_conn: true, quiescent_template: true };

/// The state of the first real server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    Drained,
    Reset,
    Disabled,
    Down,
    Dead,
}

/// Three real servers behind NAT, with a TCP check.
pub(super) fn pool() -> VirtualServer {
    VirtualServer {
        lb_kind: Forward::Nat,
        check: Some(Box::new(PoolCheck::new(CheckKind::Tcp))),
        ..server("10.0.0.1:80", &[FIRST, "10.1.0.2:80", "10.1.0.3:80"])
    }
}

pub(super) fn failing(server: VirtualServer, fault: Fault) -> Table {
    let first = server.real_servers[0].address;
    let overridden = [
        (Fault::Drained, Override::Drain),
        (Fault::Reset, Override::Reset),
        (Fault::Disabled, Override::Disable),
    ];
    let overridden = overridden.into_iter().filter(|(cause, _)| *cause == fault);
    let overrides: Overrides =
        overridden.map(|(_, overridden)| (RealName::new(&server, first), overridden)).collect();
    let mut findings = Findings::new();
    if matches!(fault, Fault::Down | Fault::Dead) {
        findings.insert((server.key(), first), Verdict::Down.into());
    }
    let config = config(vec![server]);
    let mut health = Health::default();
    health.handle_config(&config, &findings, &overrides, seconds(0));
    health.handle_dead_hosts((fault == Fault::Dead).then_some(first.ip()).into_iter().collect());
    desired(&config, &groups(), &open(&[1]), &health, &overrides)
}

fn udp() -> VirtualServer {
    VirtualServer { protocol: Protocol::Udp, ..pool() }
}

fn mixed() -> VirtualServer {
    VirtualServer { extra_protocols: vec![Protocol::Udp], ..pool() }
}

fn flow(protocol: Protocol, state: FlowState) -> Flow {
    let client = at("192.0.2.7:40000");
    Flow { protocol, state, client, destination: at("10.0.0.1:80"), translated: at(FIRST) }
}

/// IPVS with a service whose first server has these flows.
struct Director {
    kernel: Kernel,
    removals: Removals,
    flows: Vec<Flow>,
    told: usize,
}

impl Director {
    fn new(expiry: Expiry, flows: &[Flow]) -> Self {
        let mut removals = Removals::default();
        removals.sysctls = expiry;
        Self { kernel: Kernel::default(), removals, flows: flows.to_vec(), told: 0 }
    }

    /// Programs the healthy service and then `fault`. Returns the first server's weight, if it stays.
    fn suffer(&mut self, server: &VirtualServer, fault: Fault) -> Option<u32> {
        self.pass(&failing(server.clone(), Fault::None));
        let table = failing(server.clone(), fault);
        let (key, service) = table.first_key_value().unwrap();
        let inactive = self.flows.len().try_into().unwrap();
        self.kernel.load(&key.to_string(), &service.servers[0].address.to_string(), 0, inactive);
        let listed = self.removals.update(&table, &self.kernel.services).into_keys().collect();
        self.pass(&table);
        let flows = [(at(FIRST).ip(), self.flows.clone())].into();
        self.told = self.removals.handle_flows(&table, &listed, &flows).len();
        self.pass(&table);
        let mut servers = self.kernel.services[key].servers.iter();
        servers.find(|server| server.address.ip() == at(FIRST).ip()).map(|server| server.weight)
    }

    fn pass(&mut self, table: &Table) -> Vec<Op> {
        self.removals.update(table, &self.kernel.services);
        let drains = &mut Drains::default();
        let ops = diff(table, &self.kernel.services, &self.removals, drains, seconds(1), DRAIN);
        self.kernel.carry_out(&ops);
        ops
    }
}

/// The first server's weight, and the number of clients that are told.
fn in_ipvs(server: &VirtualServer, fault: Fault, flows: &[Flow]) -> (Option<u32>, usize) {
    let mut director = Director::new(SYSCTLS_ON, flows);
    (director.suffer(server, fault), director.told)
}

#[test]
fn only_a_dead_server_loses_its_tcp_connections() {
    let flows = [FlowState::Established, FlowState::HalfClosed, FlowState::Closed]
        .map(|state| flow(Protocol::Tcp, state));
    for server in [pool(), VirtualServer { inhibit_on_failure: true, ..pool() }] {
        for fault in [Fault::Drained, Fault::Disabled, Fault::Down] {
            assert_eq!(in_ipvs(&server, fault, &flows), (Some(0), 0), "{fault:?}");
        }
        assert_eq!(in_ipvs(&server, Fault::Dead, &flows), (None, 2));
    }
}

#[test]
fn a_setting_ends_connections_at_any_failure_or_never() {
    let flows = [flow(Protocol::Tcp, FlowState::Established)];
    let eager = VirtualServer { end_connections: EndConnections::WhenDown, ..pool() };
    assert_eq!(in_ipvs(&eager, Fault::Down, &flows), (None, 1));
    assert_eq!(in_ipvs(&eager, Fault::Disabled, &flows), (None, 1));
    assert_eq!(in_ipvs(&eager, Fault::Drained, &flows), (Some(0), 0));
    for server in [pool(), udp()] {
        let never = VirtualServer { end_connections: EndConnections::Never, ..server };
        assert_eq!(in_ipvs(&never, Fault::Dead, &flows), (Some(0), 0));
    }
}

#[test]
fn a_server_that_returns_and_fails_again_keeps_its_new_connections() {
    let mut director = Director::new(SYSCTLS_ON, &[flow(Protocol::Tcp, FlowState::Established)]);
    assert_eq!(director.suffer(&pool(), Fault::Dead), None);
    assert_eq!(director.suffer(&pool(), Fault::Down), Some(0));
    assert_eq!((director.suffer(&pool(), Fault::Dead), director.told), (None, 1));
}

#[test]
fn healthy_servers_keep_their_connections_beside_the_sorry_server() {
    let sorry = SorryServer::new(at("10.1.0.9:80"));
    let end_connections = EndConnections::WhenDown;
    let server = VirtualServer { quorum: 3, sorry_server: Some(sorry), end_connections, ..pool() };
    let service = failing(server, Fault::Down).into_values().next().unwrap();
    assert!(service.servers.iter().map(|server| server.weight).eq([0, 0, 0, 1]));
    let endings = service.quiescent.values().map(|server| server.ending);
    assert!(endings.eq([Ending::Everything, Ending::Nothing, Ending::Nothing]));
}

#[test]
fn a_standby_and_an_unproven_server_end_nothing() {
    let mut service = failing(udp(), Fault::Dead).into_values().next().unwrap();
    service.stand_by();
    assert_eq!(service.quiescent[&at(FIRST)].ending, Ending::Nothing);
    let unproven = failing(VirtualServer { alpha: true, ..udp() }, Fault::None);
    let service = unproven.into_values().next().unwrap();
    assert_eq!(service.quiescent[&at(FIRST)].ending, Ending::Nothing);
}

#[test]
fn udp_flows_move_at_once_unless_tcp_connections_would_end_with_them() {
    let datagrams = flow(Protocol::Udp, FlowState::Established);
    assert_eq!(in_ipvs(&udp(), Fault::Down, &[]).0, None);
    assert_eq!(in_ipvs(&udp(), Fault::Disabled, &[]).0, None);
    assert_eq!(in_ipvs(&udp(), Fault::Drained, &[datagrams]).0, Some(0));

    let half_closed = flow(Protocol::Tcp, FlowState::HalfClosed);
    assert_eq!(in_ipvs(&mixed(), Fault::Down, &[datagrams, half_closed]), (Some(0), 0));
    assert_eq!(in_ipvs(&mixed(), Fault::Down, &[datagrams]), (None, 0));
    assert_eq!(in_ipvs(&mixed(), Fault::Drained, &[datagrams]), (Some(0), 0));
}

#[test]
fn a_server_is_removed_where_weight_0_would_attract_clients() {
    let dh = VirtualServer { lb_algo: Scheduler::Dh, ..pool() };
    assert_eq!(in_ipvs(&dh, Fault::Down, &[]).0, None);
    let amended = |server: &VirtualServer, sysctls| {
        let [now, before] = [Fault::Down, Fault::None].map(|fault| failing(server.clone(), fault));
        amend(&now, &before, &Director::new(sysctls, &[]).removals).map(|ops| ops.len())
    };
    assert_eq!(amended(&dh, SYSCTLS_ON), None);
    let persistence = Some(Persistence { timeout_s: 60, granularity: None, engine: None });
    let sticky = VirtualServer { persistence, ..pool() };
    assert_eq!(in_ipvs(&sticky, Fault::Down, &[]).0, Some(0));
    assert_eq!(amended(&sticky, SYSCTLS_ON), Some(1));
    assert_eq!(amended(&sticky, Expiry::default()), None);
    assert_eq!(Director::new(Expiry::default(), &[]).suffer(&sticky, Fault::Down), None);
    assert_eq!(Director::new(Expiry::default(), &[]).suffer(&pool(), Fault::Down), Some(0));
}

#[test]
fn a_removal_for_a_false_alarm_forbids_expiry() {
    let forbids = |server: VirtualServer, fault, quiescent_template| {
        let removals = Director::new(Expiry { quiescent_template, ..SYSCTLS_ON }, &[]).removals;
        failing(server, fault).iter().any(|(key, service)| removals.forbids_expiry(*key, service))
    };
    let dh = |server| VirtualServer { lb_algo: Scheduler::Dh, ..server };
    assert!(forbids(dh(pool()), Fault::Down, true) && forbids(dh(mixed()), Fault::Down, true));
    assert!(!forbids(dh(pool()), Fault::Dead, true) && !forbids(dh(udp()), Fault::Down, true));
    let persistence = Some(Persistence { timeout_s: 60, granularity: None, engine: None });
    let sticky = VirtualServer { persistence, ..pool() };
    assert!(forbids(sticky.clone(), Fault::Down, false) && !forbids(sticky, Fault::Down, true));
}

#[test]
fn without_the_sysctl_nobody_is_told() {
    let mut director =
        Director::new(Expiry::default(), &[flow(Protocol::Tcp, FlowState::Established)]);
    assert_eq!((director.suffer(&pool(), Fault::Dead), director.told), (None, 0));
    let inhibited = VirtualServer { inhibit_on_failure: true, ..pool() };
    assert_eq!((director.suffer(&inhibited, Fault::Dead), director.told), (Some(0), 0));
}

#[test]
fn sh_gives_up_its_order_only_for_a_client() {
    let sh = VirtualServer { lb_algo: Scheduler::Sh, ..pool() };
    let with = |state| in_ipvs(&sh, Fault::Dead, &[flow(Protocol::Tcp, state)]);
    assert_eq!(with(FlowState::Opening), (Some(0), 0));
    assert_eq!(with(FlowState::Established), (None, 1));
    let sh = VirtualServer { lb_algo: Scheduler::Sh, ..udp() };
    assert_eq!(in_ipvs(&sh, Fault::Down, &[]).0, Some(0));
    assert_eq!(in_ipvs(&sh, Fault::Down, &[flow(Protocol::Udp, FlowState::Established)]).0, None);
}

#[test]
fn a_new_holder_adds_a_failed_server_of_mh_with_its_weight_first() {
    let table = failing(VirtualServer { lb_algo: Scheduler::Mh, ..pool() }, Fault::Down);
    let ops = Director::new(SYSCTLS_ON, &[]).pass(&table);
    assert!(matches!(&ops[0], Op::Service(Put::New, _, settings) if settings.flags.flag_1));
    assert!(matches!(ops[1], Op::Server(Put::New, _, server) if server.weight == 1));
    assert!(matches!(ops[2], Op::Server(Put::Changed, _, server) if server.weight == 0));
}

#[test]
fn an_existing_mh_service_gets_a_failed_server_with_its_weight_first() {
    let table = failing(VirtualServer { lb_algo: Scheduler::Mh, ..pool() }, Fault::Down);
    let mut before = table.clone();
    before.values_mut().for_each(|service| {
        service.servers.retain(|server| server.weight > 0);
        service.quiescent.clear();
    });
    let ops = amend(&table, &before, &Default::default()).expect("only a real server is added");
    assert!(matches!(ops[0], Op::Server(Put::New, _, server) if server.weight == 1));
    assert!(matches!(ops[1], Op::Server(Put::Changed, _, server) if server.weight == 0));
}

#[test]
fn nftables_deletes_only_the_entries_that_must_find_another_server() {
    let flows = [
        flow(Protocol::Tcp, FlowState::Unanswered),
        flow(Protocol::Udp, FlowState::Established),
        flow(Protocol::Tcp, FlowState::Established),
    ];
    let stale = |fault| {
        let table = failing(mixed(), fault);
        flows.map(|flow| flow.is_stale(&table, &table))
    };
    assert_eq!(stale(Fault::None), [false, false, false]);
    assert_eq!(stale(Fault::Drained), [true, false, false]);
    assert_eq!(stale(Fault::Down), [true, true, false]);
    assert_eq!(stale(Fault::Dead), [true, true, true]);
}

#[test]
fn in_nftables_only_a_failed_servers_clients_are_hashed_anew() {
    let hashes = |fault| {
        let table = failing(VirtualServer { lb_algo: Scheduler::Sh, ..pool() }, fault);
        let text = Ruleset::of(&table).contents().script("t");
        let rules = text.lines().filter_map(|line| line.strip_prefix("jhash ip saddr "));
        let short = |rule: &str| rule.replace("meta l4proto tcp counter dnat ip to 10.1.0.", "");
        Vec::from_iter(rules.filter_map(|rule| Some(short(rule.split_once(":80 ")?.0))))
    };
    let all = ["0 1", "1 2", "2 3"].map(|pair| format!("mod 3 seed 0x1ea5e401 {pair}"));
    assert_eq!(hashes(Fault::None), all);
    let fallback = ["0 2", "1 3"].map(|pair| format!("mod 2 seed 0x1ea5e402 {pair}"));
    assert_eq!(hashes(Fault::Down), [&all[1..], &fallback].concat());
}

#[test]
fn a_reset_ends_all_connections_even_if_a_failure_would_not() {
    let server = VirtualServer { end_connections: EndConnections::Never, ..pool() };
    let table = failing(server, Fault::Reset);
    let service = table.values().next().unwrap();
    assert_eq!(service.quiescent[&at(FIRST)].ending, Ending::Everything);
    assert_eq!(service.quiescent.len(), 1);
}

#[test]
fn a_service_with_several_protocols_is_not_named_by_its_mark() {
    let table = failing(mixed(), Fault::None);
    assert_eq!(Vec::from_iter(table.iter().map(|(key, it)| it.name(*key))), ["10.0.0.1:80"]);
}
