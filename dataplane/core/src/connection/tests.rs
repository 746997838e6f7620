//! Tests of the encoding, the scope and the hold.

use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{
    BootNanos, Forward, GroupId, Overrides, Persistence, SourceNat, VirtualServer,
};

use super::*;
use crate::fixture::{at, config, groups, open, server};
use crate::service::{Ending, Health, Quiescent, desired};

const GROUP: GroupId = GroupId(1);
const IPVS: Backend = Backend::Ipvs {
    tracks_nat: false,
    timeouts: IpvsTimeouts {
        tcp: Duration::from_secs(900),
        tcp_fin: Duration::from_secs(120),
        udp: Duration::from_secs(300),
    },
};

fn nat() -> VirtualServer {
    let real = ["10.1.0.1:8080", "10.0.0.11:80"];
    VirtualServer {
        lb_kind: Forward::Nat,
        source_nat: SourceNat::OwnVip,
        ..server("10.0.0.1:80", &real)
    }
}

fn scope(server: VirtualServer, backend: Backend) -> Scope {
    let table = desired(
        &config(vec![server]),
        &groups(),
        &open(&[1]),
        &Health::default(),
        &Overrides::new(),
    );
    Scope {
        table: Arc::new(table),
        vips: Arc::new([([10, 0, 0, 1].into(), GROUP), ([10, 0, 0, 2].into(), GroupId(2))].into()),
        own_addresses: [[10, 0, 0, 11].into()].into(),
        backend,
        is_obstructed: false,
    }
}

fn tcp(real: &str, source: &str) -> Record {
    let record = Record::new(Kind::Tcp, at("198.51.100.77:40000"), at("10.0.0.1:80"), at(real));
    Record { source: at(source), ..record }
}

fn plain() -> Record {
    tcp("10.1.0.1:8080", "198.51.100.77:40000")
}

fn encoded(records: &[Record]) -> Vec<u8> {
    let mut bytes = Vec::new();
    records.iter().for_each(|record| record.encode(&mut bytes));
    bytes
}

#[test]
fn fuzzed_streams_are_refused_or_give_exactly_their_bytes_back() {
    let six =
        Record::new(Kind::UdpTemplate, at("[fd00::1]:0"), at("[fd00::2]:53"), at("[fd00::3]:53"));
    let lost = Record { is_portable: false, ..plain().with_state(State::Lost) };
    let valid = [encoded(&[plain()]), encoded(&[six]), encoded(&[lost, six, plain()])];
    assert_eq!([valid[0].len(), valid[1].len()], [25, 73]);
    assert_eq!(decode(&valid[2]), Ok(vec![lost, six, plain()]));
    let scopes = [scope(nat(), IPVS), scope(nat(), Backend::default())];
    let check = |bytes: &[u8]| {
        let Ok(records) = decode(bytes) else { return false };
        assert_eq!(encoded(&records), bytes);
        let mut store = Store::default();
        for record in &records {
            store.put(GROUP, record, Origin::Copy, BootNanos(1));
            scopes.iter().for_each(|scope| _ = scope.fate(record));
        }
        store.remove_if(GROUP, |_| true);
        assert_eq!((store.others(), store.handshakes(), store.loads(GROUP).count()), (0, 0, 0));
        true
    };
    leasehold_random::fuzz::run(&valid, |_| {}, check);
}

#[test]
fn only_a_connection_without_an_address_of_the_holder_is_portable() {
    let scope = scope(nat(), Backend::default());
    for (real, source, is_portable) in [
        ("10.1.0.1:8080", "198.51.100.77:40000", true),
        ("10.1.0.1:8080", "10.0.0.1:1234", true),
        ("10.1.0.1:8080", "10.0.0.11:1234", false),
        // That VIP may go to another director.
        ("10.1.0.1:8080", "10.0.0.2:1234", false),
        ("10.0.0.11:80", "198.51.100.77:40000", false),
    ] {
        let (record, _) = scope.admit(tcp(real, source), Source::Conntrack).unwrap();
        let fate = if is_portable { Fate::Write } else { Fate::Tell };
        assert_eq!(
            (record.is_portable, scope.fate(&record)),
            (is_portable, fate),
            "{real} {source}"
        );
    }
}

#[test]
fn nothing_is_learnt_of_other_traffic_or_with_the_switch_off() {
    let on = scope(nat(), Backend::default());
    let off = scope(VirtualServer { keep_connections: false, ..nat() }, Backend::default());
    let obstructed = Scope { is_obstructed: true, ..on.clone() };
    assert!(on.admit(plain(), Source::Conntrack).is_some());
    for (scope, record) in [
        (&on, Record { vip: at("10.0.0.1:81"), ..plain() }),
        (&on, Record { real: plain().vip, ..plain() }),
        (&off, plain()),
        (&obstructed, plain()),
    ] {
        assert!(scope.admit(record, Source::Conntrack).is_none(), "{record:?}");
    }
    assert_eq!([&off, &obstructed].map(|it| it.fate(&plain())), [Fate::Forget, Fate::Tell]);
}

#[test]
fn ipvs_leaves_nat_to_conntrack_if_that_tracks_it() {
    let Backend::Ipvs { timeouts, .. } = IPVS else { unreachable!() };
    let tracked = Backend::Ipvs { tracks_nat: true, timeouts };
    let direct = server("10.0.0.1:80", &["10.1.0.1:8080"]);
    for (server, backend, is_synced) in
        [(nat(), IPVS, true), (nat(), tracked.clone(), false), (direct, tracked, true)]
    {
        let scope = scope(server, backend);
        assert_eq!(scope.admit(plain(), Source::IpvsSync).is_some(), is_synced);
        let place = scope.place(&plain()).unwrap();
        let has_expired =
            |seconds| scope.has_expired(&plain(), place, Duration::from_secs(seconds));
        assert_eq!([has_expired(905), has_expired(910)], [false, is_synced]);
    }
}

#[test]
fn a_dead_or_removed_server_loses_what_it_would_have_lost_on_the_former_holder() {
    let removed = tcp("10.1.0.9:8080", "198.51.100.77:40000");
    let [mut nftables, ipvs] = [Backend::default(), IPVS].map(|backend| scope(nat(), backend));
    assert_eq!([&nftables, &ipvs].map(|it| it.fate(&removed)), [Fate::Write, Fate::Tell]);
    for (ending, fate) in [
        (Ending::Nothing, Fate::Write),
        (Ending::UdpFlows, Fate::Write),
        (Ending::Everything, Fate::Tell),
    ] {
        let service = Arc::make_mut(&mut nftables.table).values_mut().next().unwrap();
        service
            .quiescent
            .insert(plain().real, Quiescent { usual_weight: 1, is_removable: true, ending });
        assert_eq!(nftables.fate(&plain()), fate, "{ending:?}");
    }
    // Its client may not exist.
    assert_eq!(nftables.fate(&plain().with_state(State::Opening)), Fate::Forget);
}

#[test]
fn a_template_has_the_clients_network_and_finds_its_service() {
    let persistence = Some(Persistence { timeout_s: 50, granularity: Some(24), engine: None });
    let with_ports = VirtualServer { extra_ports: vec![443.into()], ..nat() };
    for (server, kind) in [(nat(), Kind::TcpTemplate), (with_ports, Kind::MarkTemplate)] {
        let scope =
            scope(VirtualServer { persistence: persistence.clone(), ..server }, Backend::default());
        let place = scope.place(&plain()).unwrap();
        let template = scope.template(&plain(), place).unwrap();
        assert_eq!((template.kind, template.client), (kind, at("198.51.100.0:0")));
        assert_eq!(scope.place(&template).map(|it| it.key), Some(place.key));
        assert_eq!(scope.timeout(&template, place), Some(Duration::from_secs(50)));
    }
}

#[test]
fn the_hold_lets_new_clients_in_once_they_can_disturb_nothing() {
    let target = |kind| Target {
        real: at("10.1.0.1:8080"),
        vip: at("10.0.0.1:80"),
        kind,
        source: Some([10, 0, 0, 1].into()),
    };
    let script = |kind, admits_clients| {
        hold_table(&[Held { target: target(kind), admits_clients }], false).script("t")
    };
    let [closed, open] = [false, true].map(|admits| script(Kind::Tcp, admits));
    assert!(closed.find("10.0.0.1 . 80 } drop") < closed.find("== syn accept"), "{closed}");
    assert!(open.find("10.0.0.1 . 80 } drop") > open.find("== syn accept"), "{open}");
    assert!(open.contains("snat ip to 10.0.0.1:1024-5119"), "{open}");
    assert_eq!(
        [false, true].map(|admits| script(Kind::Udp, admits).contains("drop")),
        [true, false]
    );
}
