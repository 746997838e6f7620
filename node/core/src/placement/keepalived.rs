//! Judges whether keepalived serves a free group, before the
//! [first takeover](crate::lease::first_takeover).

use leasehold_model::Instance;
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
/// counts. A director beside keepalived sees it exit, and need not wait for the others, which allow for
/// the election of a backup.
fn has_let_go(directors: &[Director<'_>], name: &str, instance: &Instance) -> bool {
    let findings = Vec::from_iter(directors.iter().filter_map(|director| {
        let report = director.report?;

        Some((
            report.yields_to_keepalived(instance),
            report.foreigners.get(name).filter(|_| is_on_links(director, instance))?,
        ))
    }));
    let have_all_waited = findings.iter().all(|(_, router)| !router.listens);
    findings.iter().all(|(_, router)| !router.in_use)
        && findings
            .iter()
            .any(|(is_beside, router)| have_all_waited || (*is_beside && !router.listens))
}

fn is_on_links(director: &Director<'_>, instance: &Instance) -> bool {
    let mut links = instance.vips().map(|vip| instance.interface_of(vip, director.name));
    director.report.is_some_and(|report| links.all(|link| report.interfaces_up.contains(link)))
}
