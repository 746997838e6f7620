//! What the import makes of differences between the directors' files.

#![expect(clippy::unwrap_used, reason = "helpers of a test panic as the test would")]

use leasehold_model::Config;
use leasehold_node_config::keepalived::{self, NoIncludes, Source};

fn instance(vrid: u8, more: &str) -> String {
    format!("vrrp_instance V{vrid} {{\ninterface eth0\nvirtual_router_id {vrid}\n{more}\n}}\n")
}

fn import(texts: &[String; 2]) -> (Option<Config>, String) {
    let sources = ["ds1", "ds2"].into_iter().zip(texts);
    let sources: Vec<_> =
        sources.map(|(file, text)| Source { node: Some(file), file, text }).collect();
    let (config, diagnostics) = keepalived::to_config(&sources, &NoIncludes);
    (config, diagnostics.iter().map(ToString::to_string).collect())
}

fn rebalances(priorities: [u8; 2], more: &str, second: &str) -> bool {
    let texts = priorities.map(|own| instance(1, &format!("priority {own}\n{more}")) + second);
    import(&texts).0.unwrap().instances["V1"].rebalance
}

#[test]
fn rebalance_is_switched_off_only_where_it_could_move_an_instance() {
    let (second, group) = (instance(2, ""), "vrrp_sync_group G {\ngroup { V1 V2 }\n}\n");
    assert!(!rebalances([100, 100], "", &second));
    assert!(!rebalances([110, 100], "track_interface {\neth1 weight -10\n}", &second));
    assert!(rebalances([110, 100], "track_interface {\neth1 weight -20\n}", &second));
    assert!(rebalances([110, 100], "", &second));
    assert!(rebalances([100, 100], "nopreempt", &second));
    assert!(rebalances([100, 100], "", ""));
    assert!(rebalances([100, 100], "", &(second + group)));
}

#[test]
fn a_vip_is_bound_where_its_file_says_or_the_import_is_refused() {
    let names = ["eth0", "eth1", "eth2"];
    let layouts = || names.into_iter().flat_map(|first| names.map(|second| [first, second]));
    let text = |[first, second]: [&str; 2]| {
        instance(
            1,
            &format!("virtual_ipaddress {{\n10.0.0.1 dev {first}\n10.0.1.1 dev {second}\n}}"),
        )
    };
    // Which of the instance's interface and the two VIPs share a link.
    let shares = |[first, second]: [&str; 2]| [first == "eth0", second == "eth0", first == second];
    let refines = |fine, coarse| shares(fine).into_iter().zip(shares(coarse)).all(|(a, b)| !a || b);
    for (ds1, ds2) in layouts().flat_map(|ds1| layouts().map(move |ds2| (ds1, ds2))) {
        let (config, said) = import(&[text(ds1), text(ds2)]);
        assert_eq!(
            config.is_some(),
            refines(ds1, ds2) || refines(ds2, ds1),
            "{ds1:?} {ds2:?} {said}"
        );
        let Some(config) = config else { continue };
        let merged = &config.instances["V1"];
        for (node, layout) in [("ds1", ds1), ("ds2", ds2)] {
            assert!(
                merged.vips().map(|vip| merged.interface_of(vip, node)).eq(layout),
                "{config:?}"
            );
        }
    }
}

#[test]
fn a_director_that_lacks_one_member_of_a_group_holds_none_and_the_import_says_so() {
    let group = |members| format!("vrrp_sync_group G {{\ngroup {{ {members} }}\n}}\n");
    for own in [String::new(), group("V2"), group("V1 V2")] {
        let both = instance(1, "") + &instance(2, "") + &group("V1 V2");
        let (config, said) = import(&[both, instance(2, "") + &own]);
        assert_eq!(config.unwrap().never_held_by("ds2"), ["V1", "V2"].into());
        assert!(said.contains("ds2 never holds V2, because that moves together with V1"), "{said}");
    }
}

#[test]
fn a_group_that_no_file_has_in_full_is_refused() {
    let (config, said) = import(&[2, 3].map(|own| {
        let group = format!("vrrp_sync_group G {{\ngroup {{ V1 V{own} }}\n}}\n");
        instance(1, "") + &instance(own, "") + &group
    }));
    assert!(config.is_none() && said.contains("no file has all instances of G"), "{said}");
}
