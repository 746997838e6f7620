//! A fork closes only what both sides have.

use super::*;

const NOTICE: (Code, Severity) = (Code::Fork, Severity::Notice);
const NOTHING_OF_ITS_OWN: (Code, Severity) = (Code::ForkLost, Severity::Warning);

/// Production, and a copy that has another VIP and would win any ranking.
pub(super) fn two_clusters() -> (ForkResolver, ForkResolver) {
    let (mut production, mut copy) =
        (director(cluster(3), DS1, &[]), director(cluster(3), DS2, &[DS3]));
    copy.commit(serve(&[101]));
    assert_eq!(meet(&mut production, &mut copy), [true, false]);
    (production, copy)
}

#[test]
fn sides_that_share_nothing_both_serve_and_say_so() {
    let (mut production, copy) = two_clusters();
    assert!(copy.serves(101));
    assert_eq!([production.shows(), copy.shows()], [[NOTICE]; 2]);
    production.set_quorum(false);
    assert_eq!(production.shows(), [NOTICE], "production must not be told to rejoin its copy");
}

#[test]
fn a_vip_that_is_added_later_never_opens_and_closes_nothing_else() {
    let (mut production, mut copy) = two_clusters();
    copy.commit(serve(&[VIP, 101]));
    assert!(!copy.serves(VIP));
    assert_eq!(meet(&mut copy, &mut production), [false, true]);
    let (mut production, mut copy) = (production.restarted(), copy.restarted());
    assert_eq!([VIP, 101].map(|vip| copy.serves(vip)), [false, true]);
    assert!(copy.conditions()[0].1.reason.starts_with("192.0.2.100 is left to the other cluster"));
    assert!(matches!(copy.commit(serve(&[VIP, 101, 102])), Outcome::Applied { .. }));
    production.commit(serve(&[103]));
    assert_eq!(meet(&mut copy, &mut production), [true, false]);
    // The VIP now belongs to the copy, so production is the cluster that adds it.
    production.commit(serve(&[VIP]));
    assert_eq!(meet(&mut copy, &mut production), [true, false]);
    assert_eq!(production.shows(), [NOTHING_OF_ITS_OWN, (Code::Fork, Severity::Down)]);
    production.commit(serve(&[VIP, 103]));
    assert_eq!(production.shows(), [NOTICE, (Code::Fork, Severity::Warning)]);
}

#[test]
fn a_side_without_a_vip_of_its_own_is_told_to_rejoin_until_it_gets_one() {
    let (mut production, mut restored) =
        (director(cluster(3), DS1, &[]), director(cluster(3), DS2, &[DS3]));
    restored.commit(configure(""));
    let advises_rejoin = |side: &ForkResolver| {
        let mut remedies = side.conditions().into_iter().filter_map(|(_, found)| found.remedy);
        remedies.any(|remedy| remedy.contains("`leasehold rejoin`"))
    };
    assert_eq!(meet(&mut production, &mut restored), [true, false]);
    assert_eq!(restored.shows(), [NOTHING_OF_ITS_OWN]);
    assert_eq!(production.shows(), [(Code::Fork, Severity::Warning)]);
    assert!(advises_rejoin(&production) && advises_rejoin(&restored));

    // The operator applies the usual configuration. This side would win a ranking.
    restored.commit(serve(&[VIP]));
    assert_eq!(meet(&mut production, &mut restored), [true, false]);
    assert_eq!(restored.shows(), [NOTHING_OF_ITS_OWN, (Code::Fork, Severity::Down)]);
    production.set_quorum(false);
    assert_eq!(production.shows(), [(Code::Fork, Severity::Warning)]);
    production.set_quorum(true);

    restored.commit(serve(&[101]));
    assert_eq!(meet(&mut production, &mut restored), [true, false]);
    assert_eq!([production.shows(), restored.shows()], [[NOTICE]; 2]);
}

#[test]
fn the_side_with_more_members_is_not_told_to_rejoin_when_it_removes_its_vips() {
    let mut production = director(cluster(3), DS1, &[DS3]);
    let mut smaller = director(cluster(2), DS2, &[]);
    production.commit(configure(""));
    meet(&mut production, &mut smaller);
    assert_eq!([production.shows(), smaller.shows()], [[NOTICE]; 2]);
}

#[test]
fn of_two_sides_without_vips_neither_is_told_to_rejoin() {
    let [mut first, mut second] = [DS1, DS2].map(|node| director(cluster(2), node, &[]));
    for side in [&mut first, &mut second] {
        side.commit(configure(""));
    }
    meet(&mut first, &mut second);
    assert_eq!([first.shows(), second.shows()], [[NOTICE]; 2]);
}

#[test]
fn the_vip_of_a_silent_cluster_can_be_added_but_is_given_back() {
    let (production, copy) = two_clusters();
    let (mut production, mut copy) = (production.restarted(), copy.restarted());
    copy.commit(serve(&[VIP, 101]));
    assert!(copy.serves(VIP));
    assert_eq!(meet(&mut production, &mut copy), [true, false]);
}

#[test]
fn a_loser_keeps_its_own_vip_and_ends_its_loss_by_removing_the_contested_vip() {
    let (mut winner, mut loser) =
        (director(cluster(3), DS1, &[DS2]), director(cluster(3), DS3, &[]));
    loser.commit(serve(&[VIP, 101]));
    assert_eq!(meet(&mut winner, &mut loser), [true, false]);
    assert!(loser.serves(101));
    assert_eq!(loser.shows(), [Code::ForkLost, Code::Fork].map(|code| (code, Severity::Warning)));
    assert!(matches!(loser.commit(serve(&[VIP, 102])), Outcome::Refused(_)));
    assert!(matches!(loser.commit(serve(&[102])), Outcome::Applied { .. }));
    assert_eq!(loser.shows(), [NOTICE]);
}

#[test]
fn a_virtual_mac_or_a_cloud_address_closes_the_whole_instance() {
    let with_mac = |last| format!("virtual_ipaddress = [\"192.0.2.{last}/24\"]\nuse_vmac = true");
    let in_cloud = |id| {
        format!(
            "virtual_ipaddress = []\ncloud = {{ provider = \"aws\", elastic_ip = \"eipalloc-0123456789abcdef{id}\" }}"
        )
    };
    for (first, second, is_contested) in [
        (with_mac(VIP), with_mac(101), true),
        (in_cloud(1), in_cloud(1), true),
        (in_cloud(1), in_cloud(2), false),
    ] {
        let (mut winner, mut loser) =
            (director(cluster(3), DS1, &[DS2]), director(cluster(3), DS3, &[]));
        for (side, settings) in [(&mut winner, &first), (&mut loser, &second)] {
            let head = "[instance.web]\nvirtual_router_id = 1\ninterface = \"eth0\"";
            side.commit(configure(&format!("{head}\n{settings}")));
        }
        meet(&mut winner, &mut loser);
        let closed =
            [winner, loser].map(|side| side.view.state.groups_closed_by(side.closed()).len());
        assert_eq!(closed, [0, usize::from(is_contested)], "{first} and {second}");
    }
}

#[test]
fn long_lists_are_compared_in_one_exchange() {
    let (mut winner, mut loser) =
        (director(cluster(3), DS1, &[DS2]), director(cluster(3), DS3, &[]));
    winner.commit(serve(&Vec::from_iter(1..=250)));
    loser.commit(serve(&Vec::from_iter(VIP..=254)));
    assert!(exchange(&mut winner, &mut loser) > 3);
    assert_eq!(Vec::from_iter((1..=254).filter(|last| loser.serves(*last))), [251, 252, 253, 254]);
    assert!((1..=250).all(|last| winner.serves(last)));
}

#[test]
fn a_yield_of_format_9_ends_once_the_sides_are_seen_to_share_nothing() {
    let [mut production, mut copy] = [(DS1, &[][..]), (DS2, &[DS3])]
        .map(|(node, peers)| director(cluster_of_format_9(3), node, peers));
    copy.commit(serve(&[101]));
    for is_served in [false, false, true] {
        assert_eq!(meet(&mut production, &mut copy), [is_served, false]);
        let next = if production.view.state.forks.is_none() { &mut production } else { &mut copy };
        next.commit(Command::Forks(next.view.state.known_forks()));
    }
}
