//! Tests of clusters whose members run different versions.

use super::*;
use crate::state::Note;

fn start(node: NodeId, incarnation: u64, format: u8) -> Command {
    Command::Started { node, incarnation, format }
}

fn both(b: NodeId) -> Command {
    let grant = |group, holder, replaces| Command::Grant {
        group,
        holder,
        replaces: Epoch(replaces),
        cause: Cause::Created,
    };
    Command::Leases { changes: vec![grant(WEB, A, 0), grant(MAIL, b, 0), grant(MAIL, A, 0)] }
}

#[test]
fn an_entry_that_a_member_cannot_read_is_not_proposed() {
    let (mut log, b) = log();
    let refused = |log: &Log| log.state.unsupported_reason(&both(b));
    log.apply(start(A, 1, FORMAT));
    assert_eq!(refused(&log), None, "the other never ran");
    log.apply(start(b, 1, FIRST));
    assert!(
        refused(&log).unwrap().starts_with("ds2 runs an earlier version"),
        "{:?}",
        refused(&log)
    );
    assert_eq!(log.state.common_format(), FIRST);
    assert_eq!(log.state.unsupported_reason(&start(A, 2, FORMAT)), None);
    log.apply(start(b, 2, FORMAT));
    assert_eq!((refused(&log), log.state.common_format()), (None, FORMAT));
    // The member is downgraded to the earlier version.
    log.apply(start(b, 3, FIRST));
    assert!(refused(&log).is_some());
}

#[test]
fn format_1_entries_are_written_as_in_the_first_release() {
    let json = |command| serde_json::to_string(&command).unwrap();
    assert_eq!(json(start(A, 3, FIRST)), r#"{"started":{"node":1,"incarnation":3}}"#);
    let read: Command = serde_json::from_str(r#"{"started":{"node":1,"incarnation":3}}"#).unwrap();
    assert_eq!(read, start(A, 3, FIRST));
    let (log, _) = log();
    assert!(!serde_json::to_string(&log.state).unwrap().contains("format"));
}

#[test]
fn each_lease_change_in_a_batch_has_its_own_outcome() {
    let (mut log, b) = log();
    let each = vec![Outcome::Done, Outcome::Done, Outcome::Stale];
    assert_eq!(log.apply(both(b)), Outcome::Each(each));
    let epoch = Epoch(log.index);
    assert_eq!((log.holder(WEB), log.holder(MAIL)), ((Some(A), epoch), (Some(b), epoch)));
}

/// Versions up to 0.5.0 announce their format again, because 0.1.0 did not record it.
#[test]
fn announcing_a_format_again_ends_no_lease() {
    let (mut log, _) = log();
    log.apply(start(A, 1, FIRST));
    let epoch = log.grant(WEB, A);
    assert_eq!(log.apply(start(A, 1, FORMAT)), Outcome::Done);
    assert_eq!((log.state.common_format(), log.holder(WEB)), (FORMAT, (Some(A), epoch)));
    assert_eq!(log.apply(start(A, 1, FORMAT)), Outcome::Stale);
}

#[test]
fn a_document_that_earlier_versions_refuse_needs_format_3() {
    let format =
        |config| Command::apply_whole(config, None, crate::state::Note::default()).format();
    let mut plain = config(&[("web", &["10.0.0.1"])]);
    assert_eq!((format(plain.clone()), format(config(&[("web", &[])]))), (FIRST, 3));
    let script = r#"{"script": {"command": "/bin/a"}, "script_at": {"ds1": "/bin/b"}}"#;
    plain.scripts.insert("check".to_owned(), serde_json::from_str(script).unwrap());
    assert_eq!(format(plain), 3);
}

#[test]
fn a_vip_on_lo_and_a_script_that_asks_for_bfd_need_format_3() {
    let format =
        |config| Command::apply_whole(config, None, crate::state::Note::default()).format();
    let mut on_lo = config(&[("web", &["10.0.0.1"])]);
    on_lo
        .instances
        .values_mut()
        .for_each(|instance| instance.virtual_ipaddress[0].dev = Some("lo".into()));
    assert_eq!(format(on_lo), 3);
    for (command, expected) in [("/bin/a", FIRST), ("leasehold bfd 10.0.0.9", 3)] {
        let mut tracking = config(&[("web", &["10.0.0.1"])]);
        let script = serde_json::json!({ "script": { "command": command } });
        tracking.scripts.insert("check".to_owned(), serde_json::from_value(script).unwrap());
        assert_eq!(format(tracking), expected);
    }
}

#[test]
fn new_settings_and_names_need_format_9_whole_as_changes_and_in_a_snapshot() {
    use serde_json::json;
    let instance = |name: &str, key: &str, value| {
        json!({"instance": {name: {
            "virtual_router_id": 1, "interface": "eth0", "virtual_ipaddress": [], key: value,
        }}})
    };
    for document in [
        instance("a", "rebalance", json!(false)),
        instance("a", "client_check", json!(80)),
        instance("a", "cloud", json!({"aws": {}})),
        instance("a", "client_ping", json!(false)),
        instance("a", "director", json!({"ds1": {"never_holds": true}})),
        instance("a", "director", json!({"ds1": {"interface_names": {"eth1": "ens4"}}})),
        instance("a/b", "priority", json!(1)),
        json!({"sync_group": {"a+b": {}}}),
        json!({"global": {"alerts": {"notify_timeout_ms": 1}}}),
        json!({"global": {"alerts": {"script_environment": ["A"]}}}),
        json!({"global": {"lvs_sync_daemon": {"interface": "a", "interface_at": {"ds1": "b"}}}}),
    ] {
        assert_format(&document, 9);
    }
}

#[test]
fn the_settings_of_alerts_need_format_10() {
    use serde_json::json;
    for alerts in [json!({"slack": "file:/a"}), json!({"webhook": ["https://a"]})] {
        assert_format(&json!({"global": {"alerts": alerts}}), 10);
    }
}

#[test]
fn the_settings_of_tickles_and_lifetimes_need_format_11() {
    use serde_json::json;
    for global in [json!({"tickle": false}), json!({"long_vip_lifetime": true})] {
        assert_format(&json!({"global": global}), 11);
    }
}

#[test]
fn a_virtual_servers_check_and_the_ending_of_connections_need_format_12() {
    use leasehold_model::{
        CheckKind, Config, EndConnections, PoolCheck, Protocol, Service, VirtualServer,
    };
    let plain = VirtualServer::new(Service::Address(([10, 0, 0, 1], 80).into()), Protocol::Tcp);
    let check = Some(Box::new(PoolCheck::new(CheckKind::Tcp)));
    let with = |server| Config { virtual_servers: vec![server].into(), ..Config::default() };
    for server in [
        VirtualServer { check, ..plain.clone() },
        VirtualServer { end_connections: EndConnections::WhenDown, ..plain.clone() },
        VirtualServer { end_connections: EndConnections::Never, ..plain.clone() },
    ] {
        assert_format(&serde_json::to_value(with(server)).unwrap(), 12);
    }
    assert_format(&serde_json::json!({"global": {"expire_nodest_conn": false}}), 12);
    assert_eq!(Command::apply_whole(with(plain), None, Note::default()).format(), FIRST);
}

fn assert_format(document: &serde_json::Value, format: u8) {
    let config: leasehold_model::Config = serde_json::from_value(document.clone()).unwrap();
    let (empty, note) = (crate::state::State::default(), crate::state::Note::default);
    let parts = empty.parts(&config, note(), 1 << 20).into_iter();
    assert_eq!(parts.map(|part| Command::Revise(part).format()).max(), Some(format), "{document}");
    assert_eq!(Command::apply_whole(config.clone(), None, note()).format(), format, "{document}");
    let change = Box::new(Command::apply_whole(config.clone(), None, note()));
    let wrapped = Command::Transaction(vec![Command::Unconfirmed { change, within_ms: 1 }]);
    assert_eq!(wrapped.format(), format.max(9), "{document}");
    let state = crate::state::State { config: config.into(), ..empty };
    assert_eq!(state.format(), format, "{document}");
}

#[test]
fn new_settings_need_format_8_whole_and_as_changes() {
    let instance = |more: &str| {
        format!(
            r#"{{"instance":{{"a":{{"virtual_router_id":1,"interface":"eth0","virtual_ipaddress":[],{more}}}}}}}"#
        )
    };
    let texts = [
        instance(r#""follow_role":true"#),
        instance(r#""retry_notify_master":true"#),
        instance(r#""director":{"ds1":{"tracking":{"track_interface":{"eth1":{}}}}}"#),
        r#"{"sync_group":{"g":{"director":{"ds1":{}}}}}"#.to_owned(),
    ];
    let endpoints =
        [("a".to_owned(), leasehold_model::TrackEndpoint::new("tcp://localhost:1"))].into();
    let configs = texts.iter().map(|text| serde_json::from_str(text).unwrap());
    for config in configs.chain([Config { endpoints, ..Config::default() }]) {
        let part = State::default().parts(&config, Note::default(), u64::MAX).remove(0);
        assert_eq!(Command::Revise(part).format(), 8);
        assert_eq!(Command::apply_whole(config, None, Note::default()).format(), 8);
    }
}
