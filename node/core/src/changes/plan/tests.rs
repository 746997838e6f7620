//! Plans for pairs of TOML configurations.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{
    Cause, Code, Condition, Config, Connectivity, GroupId, MemberReport, NodeId, Revision, Role,
};
use leasehold_node_config::document;

use super::*;
use crate::placement::{Director, Lag, PlacementSlot};

pub(super) fn read(text: &str) -> Config {
    let (config, diagnostics) = document::parse_toml("a.toml", text);
    config.unwrap_or_else(|| panic!("{diagnostics:?}"))
}

pub(super) const WEB: &str = "
[instance.web]
virtual_router_id = 51
interface = \"eth0\"
priority = 100
virtual_ipaddress = [\"192.0.2.1/24\", \"192.0.2.2/24\"]

[[virtual_server]]
address = \"192.0.2.1:80\"
lb_algo = \"rr\"
real_server = [{ address = \"10.0.0.8:80\" }, { address = \"10.0.0.9:80\", weight = 2 }]
";

const MAIL: &str = "
[instance.mail]
virtual_router_id = 52
interface = \"eth0\"
priority = 100
virtual_ipaddress = [\"192.0.2.3/24\"]
";

fn text(before: &str, after: &str) -> String {
    let changes = changes(&read(before), &read(after));
    let text = Plan { changes, ..Plan::default() }.to_string();
    text.replace("nothing would move, based on the directors' current state\n", "")
}

#[test]
fn equal_documents_change_nothing() {
    assert_eq!(text(WEB, WEB), "nothing would change\n");
}

#[test]
fn added_and_removed_sections_show_their_vips_or_real_servers() {
    assert_eq!(
        text(MAIL, &(MAIL.to_owned() + WEB)),
        "\
+ instance web: 192.0.2.1/24, 192.0.2.2/24
+ virtual server 192.0.2.1:80: 2 real servers
"
    );
    assert_eq!(text(&(MAIL.to_owned() + WEB), WEB), "- instance mail: 192.0.2.3/24\n");
}

#[test]
fn a_changed_setting_is_shown_with_its_document_key() {
    let after = WEB
        .replace("priority = 100", "priority = 150\npreempt = false")
        .replace("\"192.0.2.2/24\"", "{ address = \"192.0.2.4/24\", dev = \"eth1\" }")
        .replace("lb_algo = \"rr\"", "lb_algo = \"wrr\"\nquorum = 2")
        .replace("10.0.0.8:80\" }", "10.0.0.7:80\" }")
        .replace("weight = 2", "weight = 5")
        + "[instance.web.director.ds1]\npriority = 200\n[global]\ndrain_timeout_ms = 30000\n";
    assert_eq!(
        text(WEB, &after),
        "\
~ global
    drain_timeout_ms: + 30000
~ instance web
    director.ds1.priority: + 200
    preempt: + false
    priority: 100 -> 150
    virtual_ipaddress: - 192.0.2.2/24
    virtual_ipaddress: + 192.0.2.4/24 dev eth1
~ virtual server 192.0.2.1:80
    lb_algo: rr -> wrr
    quorum: + 2
    + real server 10.0.0.7:80
    - real server 10.0.0.8:80
    ~ real server 10.0.0.9:80
        weight: 2 -> 5
"
    );
}

#[test]
fn another_order_of_addresses_is_a_change() {
    let after =
        WEB.replace("\"192.0.2.1/24\", \"192.0.2.2/24\"", "\"192.0.2.2/24\", \"192.0.2.1/24\"");
    let swapped = "virtual_ipaddress: [192.0.2.1/24, 192.0.2.2/24] -> [192.0.2.2/24, 192.0.2.1/24]";
    assert!(text(WEB, &after).contains(swapped), "{}", text(WEB, &after));
}

pub(super) fn slots<'a>(
    config: &'a Config,
    held: &BTreeMap<String, NodeId>,
    groups: &[(&str, u32)],
) -> Vec<PlacementSlot<'a>> {
    config
        .units()
        .iter()
        .map(|unit| {
            let group = groups.iter().find(|(name, _)| *name == unit.name).unwrap().1;
            let holder = unit.members.iter().find_map(|(name, _)| held.get(*name)).copied();
            PlacementSlot {
                group: GroupId(group),
                name: unit.name,
                members: unit.members.clone(),
                config,
                revision: Revision(1),
                owner: None,
                holder,
                over: holder.is_none(),
                handover: None,
                pin: None,
                epoch: Default::default(),
                client_check_failures: Vec::new(),
                client_record: None,
                paused: false,
                cause: Cause::Created,
                changed_ago: Duration::ZERO,
                foreign: None,
            }
        })
        .collect()
}

/// Two directors; a test may drain the second or give it a higher priority.
pub(super) struct TwoDirectors {
    pub(super) up: MemberReport,
    pub(super) drained: bool,
}

impl TwoDirectors {
    pub(super) fn new() -> Self {
        let interfaces_up = ["eth0".to_owned()].into();
        // No director has checked a revision that is only planned.
        let tracked = Some(Revision(0));
        Self {
            up: MemberReport { interfaces_up, tracked, ..MemberReport::default() },
            drained: false,
        }
    }

    pub(super) fn directors(&self) -> Vec<Director<'_>> {
        let director = |node, name, drained| Director {
            node: NodeId(node),
            name,
            role: Role::Director,
            incarnation: 0,
            drained,
            report: Some(&self.up),
            votes: true,
            may_claim: false,
            lag: Lag::None,
        };
        vec![director(1, "ds1", false), director(2, "ds2", self.drained)]
    }

    /// The predicted moves, starting from the holders in `held`.
    fn moves(
        &self,
        before: &Config,
        after: &Config,
        held: &[(&str, u64)],
        groups: &[(&str, u32)],
    ) -> Vec<String> {
        let plan = self.plan(before, after, held, groups);
        assert!(!plan.more_moves);
        plan.moves.iter().map(ToString::to_string).collect()
    }

    fn plan(
        &self,
        before: &Config,
        after: &Config,
        held: &[(&str, u64)],
        groups: &[(&str, u32)],
    ) -> Plan {
        let held: BTreeMap<String, NodeId> =
            held.iter().map(|(name, node)| ((*name).to_owned(), NodeId(*node))).collect();
        let slots = slots(after, &held, groups);
        let directors = self.directors();
        let cluster =
            ClusterView { directors: &directors, slots: &slots, leader: NodeId(1), held: &held };
        Transition { before, after, cluster_before: cluster, cluster_after: cluster }
            .plan(&AllFindings::new())
    }
}

#[test]
fn a_preemption_is_predicted_with_its_delay() {
    let (site, before) = (TwoDirectors::new(), read(WEB));
    let higher = "[instance.web.director.ds2]\npriority = 200\n";
    let moves = |text: &str| site.moves(&before, &read(text), &[("web", 1)], &[("web", 1)]);
    let now = moves(&(WEB.to_owned() + higher));
    assert_eq!(now, ["web: ds1 -> ds2 (ds2 has the higher priority)"]);
    let delayed = WEB.replace("priority = 100", "priority = 100\npreempt_delay_ms = 4500") + higher;
    assert_eq!(moves(&delayed), ["web: ds1 -> ds2 (ds2 has the higher priority; within 5 s)"]);
    let never = WEB.replace("priority = 100", "priority = 100\npreempt = false") + higher;
    assert!(moves(&never).is_empty());
    let mut drained = TwoDirectors::new();
    drained.drained = true;
    let after = read(&(WEB.to_owned() + higher));
    assert!(drained.moves(&before, &after, &[("web", 1)], &[("web", 1)]).is_empty());
}

#[test]
fn a_pending_handover_ends_at_a_newer_pin() {
    let (site, config, held) =
        (TwoDirectors::new(), read(WEB), [("web".to_owned(), NodeId(1))].into());
    let mut directors = site.directors();
    directors.push(Director { node: NodeId(3), name: "ds3", ..directors[0] });
    for (pin, to) in [(2, "ds2"), (3, "ds3")] {
        let mut slots = slots(&config, &held, &[("web", 1)]);
        (slots[0].handover, slots[0].cause) = (Some(NodeId(2)), Cause::Moved);
        slots[0].pin = Some(NodeId(pin));
        let cluster =
            ClusterView { directors: &directors, slots: &slots, leader: NodeId(1), held: &held };
        let (moves, _) = moves::predicted_moves(&config, &cluster.groups(), &config, &cluster);
        assert_eq!(
            moves[0].to_string(),
            format!("web: ds1 -> {to} (an operator moved it to {to})")
        );
    }
}

#[test]
fn a_director_that_still_checks_itself_is_expected_to_preempt() {
    let (mut site, before) = (TwoDirectors::new(), read(WEB));
    site.up.conditions.insert(Some("web"), Condition::bind_untested());
    site.up.ways = Some(Connectivity { looking: true, ..Connectivity::default() });
    let after = read(&format!("{WEB}[instance.web.director.ds2]\npriority = 200\n"));
    let moves = site.moves(&before, &after, &[("web", 1)], &[("web", 1)]);
    assert_eq!(moves, ["web: ds1 -> ds2 (ds2 has the higher priority)"]);
}

#[test]
fn added_and_removed_instances_are_listed_as_moves() {
    let (site, before) = (TwoDirectors::new(), read(WEB));
    let after = read(&(WEB.to_owned() + MAIL));
    let held = [("web", 1)];
    let groups = [("web", 1), ("mail", 2)];
    assert_eq!(site.moves(&before, &after, &held, &groups), ["mail: nobody -> ds2 (it is new)"]);
    let away = site.moves(&after, &before, &[("web", 1), ("mail", 2)], &groups);
    assert_eq!(away, ["mail: ds2 -> nobody (it is removed)"]);
}

#[test]
fn a_rename_that_keeps_the_lease_is_no_move() {
    let (before, after) = (read(WEB), read(&WEB.replace("instance.web", "instance.www")));
    let (site, holder) = (TwoDirectors::new(), |name: &str| [(name.to_owned(), NodeId(1))].into());
    let (slots, held) = (slots(&after, &holder("www"), &[("www", 1)]), holder("web"));
    let directors = site.directors();
    let cluster =
        ClusterView { directors: &directors, slots: &slots, leader: NodeId(1), held: &held };
    let groups = [("web".to_owned(), slots[0].group)].into();
    assert!(moves::predicted_moves(&before, &groups, &after, &cluster).0.is_empty());
}

#[test]
fn an_instance_without_an_eligible_director_is_listed_with_the_reasons() {
    let (site, before) = (TwoDirectors::new(), read(WEB));
    let after = read(&WEB.replace("eth0", "eth9"));
    let actual = site.moves(&before, &after, &[("web", 1)], &[("web", 1)]);
    let bars = "ds1: interface eth9 is down or missing; ds2: interface eth9 is down or missing";
    assert_eq!(actual, [format!("web: ds1 -> nobody (no director can hold it: {bars})")]);
    let after = read(&(WEB.to_owned() + &MAIL.replace("eth0", "eth9")));
    let actual = site.moves(&before, &after, &[("web", 1)], &[("web", 1), ("mail", 2)]);
    assert_eq!(actual, [format!("mail: nobody -> nobody (no director can hold it: {bars})")]);
}

#[test]
fn a_drained_holder_without_a_successor_keeps_serving() {
    let site = TwoDirectors { drained: true, ..TwoDirectors::new() };
    let config = read(&format!("{WEB}[instance.web.director.ds1]\ninterface = \"eth9\"\n"));
    assert_eq!(site.moves(&config, &config, &[("web", 2)], &[("web", 1)]), [""; 0]);
}

#[test]
fn a_vip_that_changes_its_instance_waits_for_its_old_holder() {
    let site = TwoDirectors::new();
    let before = read(&(WEB.to_owned() + MAIL));
    let after = WEB.replace(", \"192.0.2.2/24\"", "")
        + &MAIL.replace("[\"192.0.2.3/24\"]", "[\"192.0.2.3/24\", \"192.0.2.2/24\"]");
    let held = [("web", 1), ("mail", 2)];
    let actual = site.moves(&before, &read(&after), &held, &[("web", 1), ("mail", 2)]);
    let why = "moves from instance web to mail once ds1 has released it";
    assert_eq!(actual, [format!("VIP 192.0.2.2: ds1 -> ds2 ({why})")]);
}

#[test]
fn an_instance_that_joins_a_sync_group_goes_where_the_group_is() {
    let site = TwoDirectors::new();
    let before = read(&(WEB.to_owned() + MAIL));
    let group = "[sync_group.both]\nmembers = [\"mail\", \"web\"]\n";
    let after = read(&(WEB.to_owned() + MAIL + group));
    let held = [("web", 1), ("mail", 2)];
    let actual = site.moves(&before, &after, &held, &[("both", 2)]);
    assert_eq!(actual, ["web: ds1 -> ds2 (it follows the lease of both)"]);
}

#[test]
fn a_plan_survives_a_json_round_trip() {
    let changes = changes(&read(WEB), &read(MAIL));
    let plan = Plan { changes, ..Plan::default() };
    let json = serde_json::to_string(&plan).unwrap();
    assert_eq!(serde_json::from_str::<Plan>(&json).unwrap(), plan);
    assert!(
        json.contains(r#"{"kind":"instance","name":"mail","what":"added","settings":["#),
        "{json}"
    );
}

/// The plan for `count` instances of equal priority, all held by the first director.
fn crowd(count: u8) -> Plan {
    let names: Vec<String> = (1..=count).map(|nth| format!("web{nth:03}")).collect();
    let instance = |(name, nth): (&String, u8)| {
        format!(
            "[instance.{name}]\nvirtual_router_id = {nth}\ninterface = \"eth0\"\n\
             virtual_ipaddress = [\"192.0.2.{nth}/24\"]\n"
        )
    };
    let before: String = names.iter().zip(1..=count).map(instance).collect();
    let after = before.replacen("eth0\"", "eth0\"\npriority = 99", 1);
    let held: Vec<(&str, u64)> = names.iter().map(|name| (name.as_str(), 1)).collect();
    let groups: Vec<(&str, u32)> = names.iter().map(String::as_str).zip(1..).collect();
    TwoDirectors::new().plan(&read(&before), &read(&after), &held, &groups)
}

#[test]
fn a_truncated_prediction_is_marked() {
    let (few, many) = (crowd(20), crowd(200));
    assert_eq!((few.moves.len(), few.more_moves), (10, false));
    assert!(!few.to_string().contains("and more"));
    assert!(!serde_json::to_string(&few).unwrap().contains("more_moves"));
    assert!(many.moves.len() < 100 && many.more_moves, "{}", many.moves.len());
    let end = "\n  ... and more: the prediction stops after 64 placement rounds\n";
    assert!(many.to_string().ends_with(end), "{many}");
    assert!(serde_json::to_string(&many).unwrap().ends_with(r#"],"more_moves":true}"#));
}

fn web_with(line: &str) -> Config {
    read(&WEB.replace("priority = 100", &format!("priority = 100\n{line}")))
}

#[test]
fn a_mistyped_tracked_interface_takes_the_instance_away_and_its_removal_brings_it_back() {
    let (mut site, good, bad) =
        (TwoDirectors::new(), read(WEB), web_with("track_interface.eth9 = {}"));
    let fault = "tracked interface eth9 is down or missing";
    let away = site.moves(&good, &bad, &[("web", 1)], &[("web", 1)]).concat();
    assert!(away.starts_with("web: ds1 -> nobody") && away.contains(fault), "{away}");
    site.up.conditions.add("web", Code::TrackingFault, fault);
    let back = site.moves(&bad, &good, &[], &[("web", 1)]).concat();
    assert!(back.starts_with("web: nobody -> ds"), "{back}");
    site.up.conditions.add("web", Code::TrackingFault, format!("{fault}; script a failed"));
    assert!(site.moves(&bad, &good, &[], &[("web", 1)]).is_empty());
}

#[test]
fn an_interface_that_no_director_has_gets_one_warning() {
    let ds1_up = ["eth0".to_owned()].into();
    let ds2_up = ["eth0".to_owned(), "eth1".to_owned()].into();
    let actual = |line| missing_interfaces(&web_with(line), &[("ds1", &ds1_up), ("ds2", &ds2_up)]);
    assert!(actual("track_interface.eth1 = {}").is_empty());
    for (line, effect) in [
        ("track_interface.eth9 = {}", "could hold web"),
        ("track_interface.eth9 = { weight = -5 }", "web's track_interface"),
        ("director.ds2.interface = 'eth9'", "web's interface for ds2"),
        ("virtual_routes = ['10.8.0.0/16 dev eth9']", "web's route"),
    ] {
        let (actual, wanted) = (actual(line), format!("{effect}: the interface eth9"));
        assert!(actual.len() == 1 && actual[0].contains(&wanted), "{actual:?}");
    }
}

#[test]
fn public_changes_do_not_tell_a_right_guess_from_a_wrong_one() {
    let config = |secret: &str, weight: u8| {
        read(&format!(
            "[global.alerts]\nwebhook = ['https://example.org/{secret}']\n\
             [script.chk]\nscript = '/bin/check {secret}'\n\
             [instance.web]\nvirtual_router_id = 51\ninterface = 'eth0'\n\
             virtual_ipaddress = ['192.0.2.1/24']\n\
             authentication = {{ auth_type = 'PASS', auth_pass = '{secret}' }}\n\
             [[virtual_server]]\naddress = '192.0.2.1:80'\nreal_server = [\n\
             {{ address = '10.0.0.8:80', weight = {weight} }},\n\
             {{ address = '10.0.0.9:80', check = [{{ type = 'misc', script = '/bin/x {secret}' }}] }}]\n"
        ))
    };
    let running = config("sesame", 1);
    assert_eq!(changes(&running, &config("a-guess", 1)).len(), 4);
    assert_eq!(public_changes(&running, &config("a-guess", 1)), []);
    let [right, wrong] = ["sesame", "a-guess"].map(|it| public_changes(&running, &config(it, 2)));
    assert!(right == wrong && right.len() == 1, "{wrong:?}");
    let removal = format!("{:?}", public_changes(&running, &Config::default()));
    assert!(removal.contains("(hidden)") && !removal.contains("sesame"), "{removal}");
}
