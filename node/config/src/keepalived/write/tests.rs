//! The layout of the exported text, and the report of omitted settings.

use super::*;
use crate::document;
use crate::keepalived::{NoIncludes, Source, to_config};

fn written(toml: &str, director: &str) -> Written {
    let (config, reported) = document::parse_toml("a.toml", toml);
    let config = config.unwrap_or_else(|| panic!("{reported:?}"));
    to_keepalived(&config, director).unwrap()
}

const TWO: &str = r#"
[global.router_id]
ds1 = "left"

[instance.VI_1]
virtual_router_id = 51
interface = "eth0"
authentication = { auth_type = "PASS", auth_pass = "11 11" }
preempt = false
virtual_ipaddress = [{ address = "10.0.0.1", prefix = 24, label = "eth0:1" }]
notify_master = { command = "/bin/up it", user = "nobody" }

[instance.VI_1.director.ds1]
priority = 150
src_ip = "10.0.0.11"

[instance.VI_1.director.ds2]
priority = 100
interface = "ens3"

[[virtual_server]]
address = "10.0.0.1:80"
lb_kind = "DR"

[[virtual_server.real_server]]
address = "10.0.0.9:80"
check = [{ type = "http", url = [{ path = "/" }], delay_loop_ms = 5000, rise = 2 }]
"#;

#[test]
fn each_director_gets_its_own_file_in_keepaliveds_layout() {
    let instance = "
    state BACKUP
    interface eth0
    virtual_router_id 51
    priority 150
    advert_int 1
    nopreempt
    mcast_src_ip 10.0.0.11
    authentication {
        auth_type PASS
        auth_pass \"11 11\"
    }
    virtual_ipaddress {
        10.0.0.1/24 label eth0:1
    }
    notify_master \"/bin/up it\" nobody
}
";
    let server = "
virtual_server 10.0.0.1 80 {
    delay_loop 5
    lb_algo wlc
    lb_kind DR
    protocol TCP
    real_server 10.0.0.9 80 {
        HTTP_GET {
            url {
                path /
            }
        }
    }
}
";
    let head = "! keepalived.conf of ds1, written by leasehold export

global_defs {
    router_id left
    enable_script_security
}

vrrp_instance VI_1 {";
    assert_eq!(written(TWO, "ds1").text, format!("{head}{instance}{server}"));
    let second = written(TWO, "ds2").text;
    for line in ["interface ens3", "priority 100", "10.0.0.1/24 label ens3:1"] {
        assert!(second.contains(line), "{line}: {second}");
    }
    assert!(!second.contains("router_id left") && !second.contains("mcast_src_ip"), "{second}");
}

#[test]
fn omitted_settings_are_reported_with_their_path() {
    let reported: Vec<String> =
        written(TWO, "ds3").left_out.iter().map(ToString::to_string).collect();
    let expected = [
        "instance.VI_1.director.ds3.priority: keepalived needs a priority for each director, so \
         the export uses priority 1",
        "virtual_server 10.0.0.1:80, real_server 10.0.0.9:80, check.0.rise: keepalived always \
         marks a real server up after one successful check",
    ];
    assert_eq!(reported, expected);
}

#[test]
fn an_instance_on_lo_is_reported() {
    let text = "[instance.A]\nvirtual_router_id = 1\ninterface = \"lo\"\npriority = 100\n\
                virtual_ipaddress = [\"192.0.2.1/32\"]\n";
    let reported = written(text, "ds1").left_out[0].to_string();
    assert!(
        reported.starts_with("instance.A.interface: keepalived can't run an instance on lo"),
        "{reported}"
    );
}

#[test]
fn a_name_that_keepalived_can_not_read_fails_the_export() {
    let (config, _) = document::parse_toml(
        "a.toml",
        &TWO.replace("\"eth0\"", "\"e\\\"0\"").replace("eth0:1", "e\\\"0:1"),
    );
    let error = to_keepalived(&config.unwrap(), "ds1").unwrap_err();
    assert!(error.to_string().contains("names: \"e\\\"0\", \"e\\\"0:1\"; rename them"), "{error}");
}

#[test]
fn auth_hmac_survives_an_export_and_an_import() {
    let text = r#"
        [instance.A]
        virtual_router_id = 1
        interface = "eth0"
        virtual_ipaddress = ["192.0.2.1/24"]
        auth_hmac.keys = [{ id = 1, value = "file:/etc/key" }, { id = 2, value = "a phrase of at least thirty-two bytes" }]
        auth_hmac.active_key = 2
        auth_hmac.mode = "receive-only"
        auth_hmac.anti_replay = "monotonic"
        auth_hmac.time_window_s = 9
    "#;
    let source = Source { node: None, file: "a.conf", text: &written(text, "ds1").text };
    let [before, after] = [document::parse_toml("a.toml", text), to_config(&[source], &NoIncludes)]
        .map(|(config, _)| config.unwrap().instances["A"].adverts.auth_hmac.clone().unwrap());
    assert_eq!(before, after);
}

#[test]
fn a_virtual_servers_check_becomes_a_check_of_each_real_server() {
    let (start, _) = TWO.split_once("[[virtual_server.real_server]]").unwrap();
    let server = "check = { type = 'tcp', port = 81, rise = 2, fall = 3 }\n\
                  end_connections = 'when_down'\nreal_server = ['10.0.0.8:80', '10.0.0.9:80']";
    let Written { text, left_out } = written(&format!("{start}{server}"), "ds1");
    let words = Vec::from_iter(text.split_whitespace()).join(" ");
    let check = "TCP_CHECK { connect_port 81 connect_timeout 1.2 retry 2 }";
    assert!(words.contains("delay_loop 1 ") && words.matches(check).count() == 2, "{text}");
    let paths = Vec::from_iter(left_out.iter().map(|setting| setting.path.join(".")));
    assert_eq!(paths, ["virtual_server.0.end_connections", "virtual_server.0.check.rise"]);
}
