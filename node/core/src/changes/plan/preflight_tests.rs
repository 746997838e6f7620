//! Judgements and effects of changes, with ds1 as the holder and ds2 as the standby.

use std::collections::BTreeMap;

use leasehold_model::{Code, Network, NodeId};

use super::tests::{TwoDirectors, WEB, read, slots};
use super::*;

const POOL: &str = "192.0.2.1:80";

fn change<T>(site: &TwoDirectors, after: &str, ask: impl FnOnce(&Transition<'_>) -> T) -> T {
    let (before, after, directors) = (&read(WEB), &read(after), &site.directors());
    let held = &BTreeMap::from([("web".to_owned(), NodeId(1))]);
    let both = [before, after].map(|config| slots(config, held, &[("web", 1), ("www", 2)]));
    let [cluster_before, cluster_after] =
        both.each_ref().map(|slots| ClusterView { directors, slots, leader: NodeId(2), held });
    ask(&Transition { before, after, cluster_before, cluster_after })
}

fn outages(site: &TwoDirectors, after: &str, found: &[(u64, &Findings)]) -> Vec<String> {
    let all = found.iter().map(|(node, found)| (NodeId(*node), (*found).clone())).collect();
    change(site, after, |change| change.judge(&all).outages)
}

fn passing() -> Findings {
    Findings { report: TwoDirectors::new().up, ..Findings::default() }
}

fn failing(instance: &str) -> Findings {
    let mut found = passing();
    found.report.conditions.add(instance, Code::ScriptFailed, "no");
    found
}

#[test]
fn a_vip_goes_down_only_if_no_director_passes_whatever_its_instance_is_called() {
    for name in ["web", "www"] {
        let (site, after, fails) = (TwoDirectors::new(), WEB.replace("web", name), &failing(name));
        assert_eq!(
            outages(&site, &after, &[(1, fails), (2, fails)]),
            ["192.0.2.1, 192.0.2.2 of web would go down (no director can hold it: \
              ds1: fault: no; ds2: fault: no)"]
        );
        assert!(outages(&site, &after, &[(1, fails), (2, &passing())]).is_empty());
        let drained = TwoDirectors { drained: true, ..site };
        assert_eq!(outages(&drained, &after, &[(1, fails), (2, &passing())]).len(), 1);
    }
}

#[test]
fn a_director_that_did_not_try_is_presumed_to_be_like_the_others() {
    let lost = outages(&TwoDirectors::new(), WEB, &[(2, &failing("web"))]);
    assert!(lost[0].contains("ds1: fault: not validated"), "{lost:?}");
    assert!(outages(&TwoDirectors::new(), WEB, &[(2, &passing())]).is_empty());
}

#[test]
fn a_check_that_breaks_everywhere_must_not_move_a_vip_to_a_dead_service() {
    let (dead, mut broken) = (failing("web").report, passing());
    broken.report.conditions.add("web", Code::ScriptCannotStart, "a typo");
    let after = WEB.to_owned() + "[instance.web.director.ds2]\npriority = 200\n";
    let lost = |found: &Findings| {
        change(&TwoDirectors::new(), &after, |change| {
            let mut directors = change.cluster_before.directors.to_vec();
            directors[1].report = Some(&dead);
            let cluster_before = ClusterView { directors: &directors, ..change.cluster_before };
            let all = [1, 2].map(|node| (NodeId(node), found.clone())).into();
            Transition { cluster_before, ..*change }.judge(&all).outages
        })
    };
    assert!(lost(&broken)[0].ends_with("(a typo, so it would move to ds2, where no)"));
    assert!(lost(&passing()).is_empty());
}

#[test]
fn a_client_check_that_fails_on_one_director_is_named_but_not_refused() {
    let checked = |failure: Option<&str>| Findings {
        client_checks: [("web".to_owned(), failure.map(str::to_owned))].into(),
        ..passing()
    };
    let all = [(NodeId(1), checked(None)), (NodeId(2), checked(Some("refused")))].into();
    let warnings = vec!["warning: ds2: the client check of web fails: refused".to_owned()];
    assert_eq!(
        change(&TwoDirectors::new(), WEB, |change| change.judge(&all)),
        Judgement { warnings, ..Judgement::default() }
    );
}

#[test]
fn what_is_down_already_blocks_nothing() {
    let fails = &failing("web");
    let site = TwoDirectors { up: fails.report.clone(), drained: false };
    assert!(outages(&site, WEB, &[(1, fails), (2, fails)]).is_empty());
}

#[test]
fn a_pool_is_judged_on_its_holder() {
    let (site, after) = (TwoDirectors::new(), WEB.replace("10.0.0.", "10.0.1."));
    let mut down =
        Findings { pools_down: [(POOL.to_owned(), "no".to_owned())].into(), ..passing() };
    assert_eq!(
        outages(&site, &after, &[(1, &down), (2, &passing())]),
        ["virtual server 192.0.2.1:80 would go down (ds1: no; ds2: passes, but would not hold it)"]
    );
    assert!(outages(&site, &after, &[(1, &passing()), (2, &down)]).is_empty());
    assert_eq!(outages(&site, &after, &[(2, &down)]).len(), 1);
    down.pools_down_before.insert(POOL.to_owned());
    assert!(outages(&site, &after, &[(1, &down), (2, &down)]).is_empty());
}

#[test]
fn a_new_pool_that_cannot_serve_is_an_outage_only_on_a_port_that_the_holder_serves() {
    let (site, pool) = (TwoDirectors::new(), "192.0.2.1:443".to_owned());
    let after = format!("{WEB}[[virtual_server]]\naddress = \"{pool}\"\n");
    let served_ports_taken = [(pool.clone(), "192.0.2.1".parse().unwrap())].into();
    let serves = Findings { served_ports_taken, ..passing() };
    let fails = Findings { pools_down: [(pool, "no".to_owned())].into(), ..passing() };
    let both = Findings { pools_down: fails.pools_down.clone(), ..serves.clone() };
    assert_eq!(
        outages(&site, &after, &[(1, &both), (2, &fails)]),
        ["the port of the new virtual server 192.0.2.1:443 would go down (ds1: no; ds2: no)"]
    );
    assert!(outages(&site, &after, &[(1, &fails), (2, &both)]).is_empty());
    assert!(outages(&site, &after, &[(1, &serves), (2, &both)]).is_empty());
}

#[test]
fn effects_name_removed_and_moved_vips_and_a_new_weight_costs_no_prediction() {
    let after = WEB.replace(", \"192.0.2.2/24\"", "").replace("1:80", "1:88")
        + "[instance.web.director.ds2]\npriority = 200\n";
    assert_eq!(
        change(&TwoDirectors::new(), &after, |change| change.effects()),
        [
            "removed: 192.0.2.2 of web",
            "moving from ds1 to ds2: 192.0.2.1 of web",
            "removed: virtual server 192.0.2.1:80"
        ]
    );
    assert!(may_have_effects(&read(WEB), &read(&after)));
    assert!(!may_have_effects(&read(WEB), &read(&WEB.replace("weight = 2", "weight = 3"))));
}

#[test]
fn only_changes_that_leave_no_way_to_the_clients_cut_a_vip_off() {
    let address = |text: &str| text.parse().unwrap();
    let own = vec![Network::of(address("192.0.2.11"), 24)];
    let mut host = HostNetwork {
        links: [("eth0".to_owned(), own), ("eth1".to_owned(), Vec::new())].into(),
        silent: [address("192.0.2.245")].into(),
        ..HostNetwork::default()
    };
    let cuts = |host: &HostNetwork, right, wrong: &str| {
        !host.cut_off(&read(WEB), &read(&WEB.replace(right, wrong))).is_empty()
    };
    for (route, is_bad) in [
        ("default via 192.0.2.245", true),
        ("default via 192.0.2.254", false),
        ("default via 192.0.2.245 table 7", false),
        ("192.0.2.0/25 dev eth1", true),
        ("192.0.2.0/25 dev eth0", false),
        ("blackhole 192.0.0.0/16", false),
    ] {
        let setting = format!("virtual_routes = [\"{route}\"]");
        assert_eq!(cuts(&host, "priority = 100", &setting), is_bad, "{route}");
    }
    let via =
        |gateway| {
            read(&WEB.replace(
                "priority = 100",
                &format!("virtual_routes = [\"default via {gateway}\"]"),
            ))
        };
    assert!(!host.cut_off(&via("192.0.2.254"), &via("192.2.0.254")).is_empty());
    assert!(host.cut_off(&via("192.0.2.254"), &via("192.0.2.253")).is_empty());
    assert!(cuts(&host, "eth0", "eth1") && !cuts(&host, "eth0", "dummy0"));
    assert!(!cuts(&host, "/24", "/32"));
    host.links.insert("eth0".to_owned(), Vec::new());
    assert!(cuts(&host, "/24", "/32"));
}

#[test]
fn only_a_weight_that_costs_no_quorum_has_nothing_to_try() {
    use super::tests::{WEB, read};
    let with_quorum = WEB.replace("lb_algo", "quorum = 3\nlb_algo");
    for (before, from, to, is_needed) in [
        (WEB, "weight = 2", "weight = 2", false),
        (WEB, "weight = 2", "weight = 1", false),
        (WEB, "weight = 2", "weight = 0", true),
        (WEB, "10.0.0.9", "10.0.0.7", true),
        (WEB, "192.0.2.1:80", "192.0.2.1:81", true),
        (WEB, "eth0", "eth1", true),
        (&with_quorum, "weight = 2", "weight = 3", false),
        (&with_quorum, "weight = 2", "weight = 1", true),
    ] {
        let after = read(&before.replace(from, to));
        assert_eq!(super::needs_preflight(&read(before), &after), is_needed, "{to}");
    }
}

#[test]
fn a_server_that_does_not_answer_the_vip_is_an_outage_unless_it_is_a_director() {
    let server: std::net::SocketAddr = "10.0.0.9:80".parse().unwrap();
    let path = crate::host::source_vips::SourcePath { vip: [192, 0, 2, 1].into(), server };
    let holder = Findings { unreachable_from_vip: [path].into(), ..passing() };
    let mut standby = passing();
    let lost = outages(&TwoDirectors::new(), WEB, &[(1, &holder), (2, &standby)]);
    assert!(lost[0].starts_with("real server 10.0.0.9:80 answers"), "{lost:?}");
    assert!(lost[0].contains(Code::VipCannotReachServer.remedy()), "{lost:?}");
    standby.report.own_addresses.insert(server.ip());
    assert!(outages(&TwoDirectors::new(), WEB, &[(1, &holder), (2, &standby)]).is_empty());
}
