//! Judges whether keepalived serves a free group, before the
//! [first takeover](crate::lease::first_takeover).

use leasehold_model::{Instance, MemberReport};
use leasehold_raft_core::state::State;

use super::{Director, Foreign};

/// What the directors have found out about keepalived and a free group.
pub(crate) fn keepalived(
    state: &State,
    directors: &[Director<'_>],
    members: &[(&str, &Instance)],
) -> Option<Foreign> {
    let of_instance = |&(name, instance): &(&str, &Instance)| {
        if state.is_left_to_keepalived(instance) && !has_let_go(directors, name, instance) {
            return Some(Foreign::Keepalived);
        }
        directors.iter().filter_map(|director| found_beside(director, name, instance)).max()
    };
    members.iter().filter_map(of_instance).max()
}

/// The finding of a director that leaves the instance to a keepalived on its own host.
fn found_beside(director: &Director<'_>, name: &str, instance: &Instance) -> Option<Foreign> {
    let report = director.report.filter(|own| own.yields_to_keepalived(instance))?;
    match report.foreigners.get(name) {
        Some(router) if router.in_use => Some(Foreign::Keepalived),
        Some(router) => (router.listens && is_on_links(director, instance))
            .then_some(Foreign::PossiblyKeepalived),
        None => (!instance.excludes(director.name)).then_some(Foreign::PossiblyKeepalived),
    }
}

/// Whether the directors on the instance's links have found the VIPs unused. An answer to any of them
/// counts. Directors beside keepalived see it exit, so they need not wait for the others, which allow
/// for the election of a backup.
fn has_let_go(directors: &[Director<'_>], name: &str, instance: &Instance) -> bool {
    let mut beside = Vec::new();
    let mut apart = Vec::new();
    for director in directors.iter().filter(|director| is_on_links(director, instance)) {
        let Some(report) = director.report else { continue };
        match report.foreigners.get(name) {
            Some(router) if router.in_use => return false,
            // A director that does not follow the log would listen for ever.
            Some(router) if router.listens && director.lag.has_stalled() => {}
            Some(router) if report.yields_to_keepalived(instance) => beside.push(router),
            Some(router) => apart.push(router),
            None => {}
        }
    }
    let deciding = if beside.is_empty() { apart } else { beside };
    !deciding.is_empty() && deciding.iter().all(|router| !router.listens)
}

fn is_on_links(director: &Director<'_>, instance: &Instance) -> bool {
    director.report.is_some_and(|report| has_links_up(report, director.name, instance))
}

/// Whether every interface with a VIP of `instance` is up on the director that has sent `report`.
#[must_use]
pub fn has_links_up(report: &MemberReport, director: &str, instance: &Instance) -> bool {
    instance.vips().all(|vip| report.interfaces_up.contains(instance.interface_of(vip, director)))
}

#[cfg(test)]
mod tests {
    use leasehold_model::{ForeignRouter, NodeId, Role};
    use leasehold_node_config::document::parse_toml;

    use super::super::Lag;
    use super::*;

    /// The first director has found the VIP unused, and the second still listens.
    fn has_let_go_with(is_beside: [bool; 2], second_lag: Lag) -> bool {
        let text = "[instance.a]\nvirtual_router_id = 1\ninterface = 'eth0'\n\
                    virtual_ipaddress = ['192.0.2.1/24']\n";
        let config = parse_toml("a.toml", text).0.unwrap();
        let report = |is_beside: bool, listens| {
            let mut report = MemberReport {
                interfaces_up: ["eth0".to_owned()].into(),
                taken_from_keepalived: is_beside.then(Default::default),
                ..MemberReport::default()
            };
            let router = ForeignRouter { listens, ..ForeignRouter::default() };
            report.foreigners.insert("a".to_owned(), router);
            report
        };
        let reports = [report(is_beside[0], false), report(is_beside[1], true)];
        let first = Director {
            node: NodeId(1),
            name: "ds1",
            role: Role::Director,
            incarnation: 0,
            drained: false,
            votes: true,
            may_claim: false,
            report: Some(&reports[0]),
            lag: Lag::None,
        };
        let second = Director { name: "ds2", report: Some(&reports[1]), lag: second_lag, ..first };
        has_let_go(&[first, second], "a", config.instances.values().next().unwrap())
    }

    #[test]
    fn every_director_beside_keepalived_is_waited_for_unless_it_has_stalled() {
        assert!(has_let_go_with([true, false], Lag::None));
        for is_beside in [[true, true], [false, true], [false, false]] {
            assert!(!has_let_go_with(is_beside, Lag::Starting), "{is_beside:?}");
            assert!(has_let_go_with(is_beside, Lag::Stuck), "{is_beside:?}");
        }
    }
}
