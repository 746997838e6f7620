//! A habit from keepalived.conf gets a hint that says what to write instead.

use leasehold_node_config::document::parse_toml;

#[test]
fn each_habit_gets_its_own_hint() {
    for (section, line, expected) in [
        ("instance.a", "state = 'MASTER'", "the highest director.NAME.priority"),
        ("instance.a", "auth_pass = 'hunter2'", "inside authentication"),
        ("instance.a", "unicast_src_ip = '10.0.0.1'", "director.NAME.src_ip"),
        ("instance.a", "advert_int = 0.5", "advert_int_ms = 500"),
        ("instance.a", "garp_master_delay = 5", "inside garp; master_delay_s is in seconds"),
        ("instance.a", "accept = true", "remove it: the holder always accepts"),
        ("instance.a", "track_script = ['a', 'b']", "track_script = { a = {}, b = {} }"),
        ("instance.a", "track_interface = 'eth0.7'", "track_interface = { \"eth0.7\" = {} }"),
        ("instance.a", "unicast_peer = '10.0.0.1'", "unicast_peer = [...]"),
        ("script.a", "interval = 2", "in milliseconds: for 2 s, write interval_ms = 2000"),
        ("script.a", "timeout = '2s'", "timeout_ms? It is in milliseconds"),
        ("script.a", "intervl_ms = 2", "did you mean interval_ms?"),
        ("global", "smtp_server = 'relay'", "inside alerts"),
        ("[virtual_server]", "delay_loop = 6", "inside check; interval_ms"),
        ("vrrp_instance.a", "", "[instance.NAME]"),
    ] {
        let (_, diagnostics) = parse_toml("a.toml", &format!("[{section}]\n{line}"));
        let hints = String::from_iter(diagnostics.into_iter().filter_map(|error| error.hint));
        assert!(hints.contains(expected) && !hints.contains("hunter2"), "{line}: {hints}");
    }
}
