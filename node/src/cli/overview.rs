//! Renders the status JSON as text: problems first, then the tables.

use std::collections::BTreeMap;

use leasehold_node_core::events::time_of_day;
use serde_json::Value;

use super::sheet::{Cell, Sheet, Tone, heading, plain};
use crate::support::utc::utc;

pub(super) fn status(sheet: &mut Sheet, status: &Value) {
    unserved(sheet, status);
    let cluster = &status["cluster"];
    let (id, term, revision) =
        (str_or_dash(&cluster["id"]), &cluster["term"], &cluster["revision"]);
    let leader = leader(cluster);
    sheet.line(
        Tone::Plain,
        &format!("cluster {id}  leader {leader}  term {term}  revision {revision}"),
    );
    sheet.gap();
    notices(sheet, status);
    nodes(sheet, status);
    sheet.gap();
    instances(sheet, status);
    tracking(sheet, status);
    adverts(sheet, status);
    virtual_servers(sheet, each(&status["virtual_servers"]));
}

/// Lists the instances that no director serves, with one line per reason.
fn unserved(sheet: &mut Sheet, status: &Value) {
    let lost = &status["cluster"]["no_quorum"];
    if let Some(since) = lost["since_unix_ms"].as_u64() {
        sheet.line(
            Tone::Bad,
            &format!("NO QUORUM since {}: {}", utc(since), str_or_dash(&lost["text"])),
        );
        let rest = match lost["leases_renewed"] == true {
            true => {
                "Renewals still reach a majority. Holders keep their VIPs, but no VIP can move."
            }
            false => {
                "This node holds no VIP. VIPs are served only if the other voters have a quorum."
            }
        };
        sheet.line(Tone::Plain, rest);
        return sheet.gap();
    }
    let mut reasons: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
    for instance in each(&status["instances"]) {
        if let Some(why) = instance["unserved"].as_str() {
            reasons.entry(why).or_default().push(instance);
        }
    }
    for (why, instances) in &reasons {
        sheet.line(Tone::Bad, &format!("NOBODY HOLDS {}: {why}", first_and_count(instances)));
        sheet.gap();
    }
}

fn notices(sheet: &mut Sheet, status: &Value) {
    let (node, silence) = (&status["node"], &status["cluster"]["silence"]);
    let flag = |field: &str, text: &str| (node[field] == true).then(|| text.to_owned());
    let notices = [
        flag("removed", "This node was removed from the cluster. This status is out of date."),
        flag("unreached", "The leader can't reach this node. Run `leasehold doctor` for details."),
        node["notice"].as_str().map(str::to_owned),
        node["disk_full"].as_str().map(|why| {
            format!("This node's disk is full, and the configuration can't be changed: {why}.")
        }),
        silence["until_unix_ms"].as_u64().map(|until| {
            let (author, message) =
                (str_or_dash(&silence["author"]), str_or_dash(&silence["message"]));
            format!("Alerts are silenced until {} by {author}: {message}", utc(until))
        }),
    ];
    let warnings = each(&status["cluster"]["warnings"]).map(|line| str_or_dash(line).to_owned());
    for notice in notices.into_iter().flatten().chain(path_faults(status)).chain(warnings) {
        sheet.line(Tone::Warning, &notice);
        sheet.gap();
    }
}

/// A line for each path that is down although its voter replies on another path.
pub(super) fn path_faults(status: &Value) -> Vec<String> {
    let describe = |path: &Value| {
        let (voter, path) = (str_or_dash(&path["voter"]), str_or_dash(&path["path"]));
        let remedy = match path.starts_with("UDP") {
            true => "check the network, and allow UDP on the members' port",
            false => "check that the link carries EtherType 0x88b5 between the directors",
        };
        let all = each(&status["node"]["paths"]);
        let spare = all.filter(|other| other["voter"] == voter && other["up"] == true);
        let spare: Vec<_> = spare.map(|other| str_or_dash(&other["path"])).collect();
        format!(
            "renewals do not reach {voter} over {path}, only over {}; {remedy}",
            spare.join(", ")
        )
    };
    each(&status["node"]["paths"]).filter(|path| path["degraded"] == true).map(describe).collect()
}

/// The leader's name. If there is no leader, says so and names the last known leader.
fn leader(cluster: &Value) -> String {
    if let Some(leader) = cluster["leader"].as_str() {
        return leader.to_owned();
    }
    let none = "none: no quorum, or an election in progress";
    match (cluster["last_leader"].as_str(), cluster["leader_heard_ms_ago"].as_u64()) {
        (Some(last), Some(ago)) => {
            format!("{none} (last {last}, {}.{} s ago)", ago / 1000, ago % 1000 / 100)
        }
        (Some(_) | None, _) => none.to_owned(),
    }
}

pub(super) fn nodes(sheet: &mut Sheet, status: &Value) {
    let mut rows = vec![heading(["NODE", "ID", "ROLE", "VOTER", "STATE", "ADDRESS", ""])];
    for node in each(&status["nodes"]) {
        let absent = &node["absent"];
        let state = match str_or_dash(&node["state"]) {
            _ if absent["stopped"] == true => "stopped",
            "silent" => "unreachable",
            state => state,
        };
        let since = absent["since_unix_ms"].as_u64().map(|at| format!("since {}", time_of_day(at)));
        rows.push([
            plain(str_or_dash(&node["name"])),
            plain(node["id"].to_string()),
            plain(str_or_dash(&node["role"])),
            plain(if node["voter"] == true { "yes" } else { "no" }),
            state_cell(state),
            plain(str_or_dash(&node["address"])),
            plain(since.unwrap_or_default()),
        ]);
    }
    sheet.table(&rows);
}

fn instances(sheet: &mut Sheet, status: &Value) {
    let mut rows = vec![heading(["INSTANCE", "HOLDER", "EPOCH", "STATE", "LEASE", "VIPS"])];
    for instance in each(&status["instances"]) {
        let (state, lease) = state_and_lease(instance);
        let holders = each(&instance["holders"]).map(|holder| str_or_dash(holder).to_owned());
        let holders = holders.reduce(|all, holder| format!("{all},{holder}"));
        rows.push([
            plain(str_or_dash(&instance["name"])),
            plain(holders.unwrap_or_else(|| str_or_dash(&instance["holder"]).to_owned())),
            plain(instance["epoch"].to_string()),
            state_cell(state),
            plain(lease),
            plain(each(&instance["vips"]).map(str_or_dash).collect::<Vec<_>>().join(" ")),
        ]);
    }
    sheet.table(&rows);
}

/// An instance's STATE and LEASE columns. The JSON states `held` and `assigned` are both shown as
/// `served`. The holder reports `held`; other members report `assigned`, because they do not know
/// the time left.
fn state_and_lease(instance: &Value) -> (&str, String) {
    let is_stale = instance["unserved"].is_string() && instance["holder"].is_string();
    let state = match str_or_dash(&instance["state"]) {
        _ if is_stale => "unserved",
        "held" | "assigned" => "served",
        state => state,
    };
    let lease = match instance["lease_ms_left"].as_u64() {
        Some(left) => format!("{left} ms left"),
        None if state == "served" => "remote".to_owned(),
        None => "-".to_owned(),
    };
    (state, lease)
}

/// Lists tracking problems. Instances with the same problem on the same director share one line.
fn tracking(sheet: &mut Sheet, status: &Value) {
    let mut found: BTreeMap<(&String, &str), Vec<&Value>> = BTreeMap::new();
    for instance in each(&status["instances"]) {
        for (director, texts) in instance["tracking"].as_object().into_iter().flatten() {
            for text in each(texts) {
                found.entry((director, str_or_dash(text))).or_default().push(instance);
            }
        }
    }
    for ((director, text), instances) in found {
        sheet.gap();
        sheet
            .line(Tone::Warning, &format!("{} on {director}: {text}", first_and_count(&instances)));
    }
}

/// Lists problems with the VRRP adverts that this node receives and sends.
fn adverts(sheet: &mut Sheet, status: &Value) {
    for instance in each(&status["instances"]) {
        let (name, vrrp) = (str_or_dash(&instance["name"]), &instance["vrrp"]);
        let foreign = vrrp["foreign_master"]["address"].as_str().map(|address| {
            let priority = &vrrp["foreign_master"]["priority"];
            format!("{address} is not a director, but sends adverts with priority {priority}")
        });
        let unsent =
            vrrp["unsent"].as_str().map(|why| format!("adverts are not being sent: {why}"));
        let dropped = vrrp["dropped"].as_object().into_iter().flatten();
        let dropped = dropped.map(|(reason, count)| format!("adverts dropped ({reason}): {count}"));
        for text in foreign.into_iter().chain(unsent).chain(dropped) {
            sheet.gap();
            sheet.line(Tone::Warning, &format!("{name}: {text}"));
        }
    }
}

/// Adds the table of virtual servers, each followed by one row per real server.
pub(super) fn virtual_servers<'a>(sheet: &mut Sheet, servers: impl IntoIterator<Item = &'a Value>) {
    let mut rows = vec![heading(["VIRTUAL SERVER", "FWD", "WEIGHT", "STATE", "ACT/INACT", "NOTE"])];
    let count = |value: &Value| value.as_u64().map_or_else(|| "-".to_owned(), |n| n.to_string());
    let bare = |name: String, state: &str, note: &str| {
        [plain(name), plain(""), plain(""), state_cell(state), plain(""), plain(note)]
    };
    for server in servers {
        let name =
            format!("{} {}", str_or_dash(&server["name"]), str_or_dash(&server["scheduler"]));
        rows.push(if server["quorum"] == true {
            bare(name, "up", "")
        } else {
            bare(name, "degraded", "too few real servers")
        });
        for real in each(&server["real_servers"]) {
            rows.push([
                plain(format!("  -> {}", str_or_dash(&real["address"]))),
                plain(str_or_dash(&real["forward"])),
                plain(count(&real["weight"])),
                state_cell(str_or_dash(&real["state"])),
                plain(format!("{}/{}", count(&real["active"]), count(&real["inactive"]))),
                plain(note(real)),
            ]);
        }
        if let Some(sorry) = server["sorry_server"]["address"].as_str() {
            let is_serving = server["sorry_server"]["serves"] == true;
            let state = if is_serving { "serving" } else { "standby" };
            rows.push(bare(format!("  -> {sorry}"), state, "(sorry server)"));
        }
    }
    if rows.len() > 1 {
        sheet.gap();
        sheet.table(&rows);
    }
}

/// The NOTE column: why a real server is down, any override, and which directors disagree on its
/// health.
fn note(real: &Value) -> String {
    let mut notes = Vec::from_iter(real["why"].as_str().map(str::to_owned));
    if let Some(setting) = real["override"].as_str() {
        notes.push(format!("override: {setting}"));
    }
    let down: Vec<_> =
        each(&real["down_for"]).map(|report| str_or_dash(&report["director"])).collect();
    let up: Vec<_> = each(&real["up_for"]).map(str_or_dash).collect();
    if !down.is_empty() && !up.is_empty() {
        notes.push(format!("down for {}, up for {}", down.join(" "), up.join(" ")));
    }
    notes.join("; ")
}

fn state_cell(state: &str) -> Cell {
    let tone = match state {
        "up" | "served" => Tone::Good,
        "unreachable" | "down" | "unassigned" | "unserved" | "degraded" => Tone::Bad,
        "unknown" | "standby" => Tone::Plain,
        _ => Tone::Warning,
    };
    (tone, state.to_owned())
}

/// The first instance's name and the number of further instances, as in "VI_1 and 2 more".
fn first_and_count(instances: &[&Value]) -> String {
    let first = str_or_dash(&instances[0]["name"]);
    match instances.len() - 1 {
        0 => first.to_owned(),
        more => format!("{first} and {more} more"),
    }
}

pub(super) fn each(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn str_or_dash(value: &Value) -> &str {
    value.as_str().unwrap_or("-")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unreachable_leader_is_shown_as_the_last_leader() {
        let shown = |leader: Value, last: Value, ago: Value| {
            let cluster =
                json!({"leader": leader, "last_leader": last, "leader_heard_ms_ago": ago});
            super::leader(&cluster)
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
                   "active": 0, "inactive": null, "override": setting,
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
        virtual_servers(&mut sheet, [&server]);
        assert_eq!(
            sheet.text,
            "\
VIRTUAL SERVER            FWD  WEIGHT  STATE  ACT/INACT  NOTE
192.168.1.100:53/udp wlc               up
  -> 10.0.0.7:53          DR   -       down   -/-        refused
  -> 10.0.0.8:53          DR   1       up     0/-
     override: weight 5; down for ds1, up for ds2 ds3
  -> 10.0.0.9:53          DR   1       up     0/-        override: drain
"
        );
    }

    #[test]
    fn a_healthy_instance_is_served_on_every_member() {
        let cases = [
            (json!({"state": "held", "lease_ms_left": 812}), "served", "812 ms left"),
            (json!({"holder": "ds1", "state": "assigned"}), "served", "remote"),
            (json!({"holder": "ds1", "state": "assigned", "unserved": "why"}), "unserved", "-"),
            (json!({"state": "unassigned", "unserved": "why"}), "unassigned", "-"),
        ];
        for (instance, state, lease) in cases {
            assert_eq!(state_and_lease(&instance), (state, lease.to_owned()));
        }
    }

    #[test]
    fn a_member_that_does_not_respond_is_unreachable() {
        let mut sheet = Sheet::default();
        nodes(&mut sheet, &json!({"nodes": [{"name": "ds2", "state": "silent"}]}));
        assert!(sheet.text.contains("unreachable"), "{}", sheet.text);
    }

    #[test]
    fn a_virtual_server_with_too_few_real_servers_is_degraded() {
        let server = json!({"name": "192.168.1.100:80", "scheduler": "rr", "quorum": false});
        let mut sheet = Sheet::default();
        virtual_servers(&mut sheet, [&server]);
        let text = sheet.text;
        assert!(text.contains("degraded") && text.contains("too few real servers"), "{text}");
        assert!(!text.contains("quorum"), "{text}");
    }
}
