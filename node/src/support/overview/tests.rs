//! What the overview shows.

use serde_json::{Value, json};

use super::*;

fn typed<T: serde::de::DeserializeOwned>(json: Value) -> T {
    serde_json::from_value(json).unwrap()
}

#[test]
fn an_unreachable_leader_is_shown_as_the_last_leader() {
    let shown = |leader: Value, last: Value, ago: Value| {
        let cluster = json!({"leader": leader, "last_leader": last, "leader_heard_ms_ago": ago});
        super::leader(&typed(cluster))
    };
    assert_eq!(shown(json!("ds1"), json!("ds1"), json!(80)), "ds1");
    let none = "none: no quorum, or an election in progress";
    let last = format!("{none} (last ds1, 12.3 s ago)");
    assert_eq!(shown(Value::Null, json!("ds1"), json!(12_345)), last);
    assert_eq!(shown(Value::Null, Value::Null, Value::Null), none);
}

#[test]
fn a_real_server_is_shown_with_its_override_and_disagreeing_directors() {
    let real = |address: &str, setting: Value, down: Value, up: Value| {
        json!({"address": address, "forward": "DR", "weight": 1, "state": "up",
                   "checks": 1, "active": 0, "inactive": null, "override": setting,
                   "down_for": down, "up_for": up})
    };
    let refused = json!([{"director": "ds1", "why": "refused"}]);
    let real_servers = [
        json!({"address": "10.0.0.7:53", "forward": "DR", "state": "down", "why": "refused"}),
        real("10.0.0.8:53", json!("weight 5"), refused.clone(), json!(["ds2", "ds3"])),
        real("10.0.0.9:53", json!("drain"), refused.clone(), json!([])),
    ];
    let server = json!({
        "name": "192.168.1.100:53/udp", "scheduler": "wlc", "quorum": true,
        "real_servers": real_servers,
    });
    let mut sheet = Sheet::default();
    virtual_servers(&mut sheet, &[&typed(server)], &[]);
    assert_eq!(
        sheet.text,
        "\
VIRTUAL SERVER            FWD  WEIGHT  STATE  ACT/INACT  CHECKS (UTC)
192.168.1.100:53/udp wlc               up
  -> 10.0.0.7:53          DR   0       down   -/-        refused
  -> 10.0.0.8:53          DR   1       up     0/-
     override: weight 5; down for ds1, up for ds2 ds3
  -> 10.0.0.9:53          DR   1       up     0/-        override: drain
"
    );
}

#[test]
fn a_healthy_instance_is_served_on_every_member() {
    let cases = [
        (json!({"state": "held", "lease_ms_left": 812}), "served"),
        (json!({"holder": "ds1", "state": "assigned"}), "served"),
        (json!({"holder": "ds1", "state": "assigned", "unserved": "why"}), "unserved"),
        (json!({"state": "unassigned", "unserved": "why"}), "unassigned"),
    ];
    for (instance, shown) in cases {
        assert_eq!(state(&typed(instance), &Status::default()), shown);
    }
}

#[test]
fn an_instance_whose_holder_refuses_clients_is_down() {
    let condition = json!({
        "code": "client_check_failed", "severity": "down", "instances": ["web"],
        "members": ["ds1"], "reason": "", "remedy": "",
    });
    let health = json!({"conditions": [condition], "headline": "", "verdict": "down"});
    let status = typed(json!({"health": health}));
    for (name, shown) in [("web", "down"), ("mail", "served")] {
        assert_eq!(state(&typed(json!({"name": name, "state": "held"})), &status), shown);
    }
}

#[test]
fn two_hundred_instances_fit_a_screen_with_the_unserved_first() {
    let instance = |nth: usize| {
        let (name, unserved) = (format!("VI_{nth}"), (nth == 150).then_some("why"));
        json!({"name": name, "holder": "ds1", "state": "assigned", "unserved": unserved})
    };
    let nodes = [json!({}), json!({}), json!({})];
    let document =
        typed(json!({"nodes": nodes, "instances": Vec::from_iter((0..200).map(instance))}));
    let text = |shows_all| {
        let mut sheet = Sheet::default();
        status(&mut sheet, &document, shows_all);
        sheet.text
    };
    let (short, whole) = (text(false), text(true));
    assert!(short.lines().count() <= 24 && short.contains("and 189 more"), "{short}");
    assert!(short.find("VI_150").unwrap() < short.find("VI_0").unwrap(), "{short}");
    assert_eq!(whole.matches("VI_").count(), 200);
}

#[test]
fn a_member_that_does_not_respond_is_unreachable() {
    let mut sheet = Sheet::default();
    nodes(&mut sheet, &[typed(json!({"name": "ds2", "state": "silent"}))], false);
    assert!(sheet.text.contains("unreachable"), "{}", sheet.text);
}

#[test]
fn members_are_sorted_by_name() {
    let members =
        [("ds3", 8), ("ds2", 10)].map(|(name, id)| typed(json!({"name": name, "id": id})));
    let mut sheet = Sheet::default();
    nodes(&mut sheet, &members, false);
    let text = sheet.text;
    assert!(text.find("ds2") < text.find("ds3") && !text.contains("ID"), "{text}");
}

#[test]
fn a_virtual_server_with_too_few_real_servers_is_down() {
    let server = json!({"name": "192.168.1.100:80", "scheduler": "rr", "quorum": false});
    let mut sheet = Sheet::default();
    virtual_servers(&mut sheet, &[&typed(server)], &[]);
    let text = sheet.text;
    assert!(text.contains("down") && text.contains("too few real servers"), "{text}");
    assert!(!text.contains("quorum"), "{text}");
}
