//! Compares the members in a cluster file with the cluster's members.

use leasehold_model::{Problem, Role};
use leasehold_node_config::cluster_file::ListedMember;
use leasehold_raft::state::{Member, State};

/// The names of the listed members that have never started.
pub(super) fn not_joined<'a>(listed: &'a [ListedMember], state: &State) -> Vec<&'a str> {
    let has_started =
        |name: &str| state.node_named(name).is_some_and(|(_, member)| member.incarnation > 0);
    listed.iter().map(|member| member.name.as_str()).filter(|name| !has_started(name)).collect()
}

/// Whether `name` was a member before a recovery, and has not been admitted since.
fn is_left_behind(name: &str, state: &State) -> bool {
    state.node_named(name).is_none()
        && state.predecessors().any(|earlier| earlier.addresses.contains_key(name))
}

/// The first difference.
pub(super) fn member_mismatch(listed: &[ListedMember], state: &State) -> Option<Problem> {
    if let Some(why) = state.members.values().find_map(|member| relisted(member, listed, state)) {
        return Some(why);
    }
    let missing = not_joined(listed, state);
    if !missing.is_empty() {
        let why = format!("listed in the cluster file, but not joined: {}", missing.join(", "));
        let lost = Vec::from_iter(missing.into_iter().filter(|name| is_left_behind(name, state)));
        if lost.is_empty() {
            return Some(why.into());
        }
        let remedy = format!(
            "wipe the data directory of {} before Leasehold starts there, because data from before \
             `recover` makes a fork, which can take the VIPs away; where it still runs, run \
             `leasehold rejoin`; remove a host that is gone from the file",
            lost.join(", ")
        );
        return Some(Problem::new(why, remedy));
    }
    // If every listed host were wiped, they would found a second cluster beside this member.
    let is_listed = |name: &str| listed.iter().any(|host| host.name == name);
    let member = state.members.values().find(|member| !is_listed(&member.name))?;
    let why = format!("the cluster file does not list {}", member.name);
    Some(Problem::new(why, "add it, or remove that member"))
}

/// What to do if `member` is listed with another role, or its address with a new name. A member keeps
/// both for life, so the host must leave and join again.
fn relisted(member: &Member, listed: &[ListedMember], state: &State) -> Option<Problem> {
    let Member { name, address, role, .. } = member;
    let leave = format!(
        "copy the file to every host, and run `leasehold ok-to-stop` and `leasehold leave` on {name}"
    );
    let (difference, purpose, steps) = match listed.iter().find(|host| host.name == *name) {
        Some(host) if host.role == *role => return None,
        Some(ListedMember { role: new, .. }) => (
            format!("a {new}, but it is a {role}"),
            "change its role",
            format!("{leave}, then set it up as a {new}"),
        ),
        None => {
            let mut new_hosts = listed.iter().filter(|host| state.node_named(&host.name).is_none());
            let new = new_hosts.find(|host| host.address == *address)?;
            // Without its own settings, the host could get a VIP that it must not hold.
            let first = match role {
                Role::Director => "reload with its settings under both names, ",
                Role::Witness => "",
            };
            (
                new.name.clone(),
                "rename it",
                format!("{first}{leave}, which joins at its next start"),
            )
        }
    };
    let has_other_director =
        state.members.values().any(|other| other.role == Role::Director && other.name != *name);
    let steps = if has_other_director { &steps } else { "add another director first" };
    Some(Problem::new(
        format!("the cluster file lists {name} as {difference}"),
        format!("to {purpose}, {steps}; otherwise correct the file"),
    ))
}

#[cfg(test)]
mod tests {
    use leasehold_model::NodeId;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_member_that_the_cluster_can_spare_is_told_to_leave() {
        let hosts = |hosts: [(&str, &str); 2]| {
            let all = hosts.into_iter().zip([Role::Director, Role::Witness]);
            all.map(|((name, address), role)| ListedMember {
                name: name.to_owned(),
                address: address.to_owned(),
                role,
            })
            .collect::<Vec<_>>()
        };
        let (real, mut state) = ([("ds1", "a:1"), ("web1", "b:1")], State::default());
        for (host, id) in hosts(real).into_iter().zip(1..) {
            let member = serde_json::from_value(json!(host)).unwrap();
            state.members.insert(NodeId(id), Member { incarnation: 1, ..member });
        }
        assert_eq!(member_mismatch(&hosts(real), &state), None);
        for (listed, expected) in [
            ([real[0], ("web2", "b:1")], "`leasehold leave` on web1"),
            ([real[0], ("web2", "c:1")], "not joined: web2"),
            ([("lb1", "a:1"), real[1]], "to rename it, add another director first"),
            ([real[1], real[0]], "to change its role, add another director first"),
        ] {
            let why = member_mismatch(&hosts(listed), &state).unwrap().to_string();
            assert!(why.contains(expected), "{why}");
        }
    }
}
