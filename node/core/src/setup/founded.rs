//! Recognises a cluster that the hosts are already. `setup` may complete it, but never changes it.

use std::net::SocketAddr;

use leasehold_model::{Config, Role};
use leasehold_node_config::cluster_file::ListedMember;

use super::addresses::list;
use super::cluster_file::File;
use super::{Choices, Goal, Host, Refusal, WantedVip};

pub(super) const OTHER_HOST: &str = "choose another host, or see members.md in the manual";

const ALREADY: &str = "these hosts are a cluster already";

/// The file of the first director that is a member, if it lists these hosts in these roles.
pub(super) fn cluster_file(goal: &Goal, hosts: &[Host]) -> Result<Option<File>, Refusal> {
    let given = match goal {
        Goal::File(text) => Some(File::parse("the cluster file", text)?.entries(hosts)?),
        Goal::Vips(_) | Goal::Keepalived(_) => None,
    };
    let role = |nth: usize| given.as_ref().map_or(hosts[nth].role, |entries| entries[nth].role);
    let mut first = None;
    for (nth, host) in hosts.iter().enumerate() {
        if role(nth) != Role::Director || host.facts.director.membership.is_none() {
            continue;
        }
        let reason = format!("{} is a member of another cluster", host.destination);
        let text = host.facts.director.file.as_ref();
        let file = own_file(host, text.ok_or_else(|| Refusal::new(&reason, OTHER_HOST))?)?;
        let has_roles = |entries: Vec<ListedMember>| {
            entries.iter().enumerate().all(|(nth, entry)| entry.role == role(nth))
                && given.as_ref().is_none_or(|given| *given == entries)
        };
        if !file.entries(hosts).is_ok_and(has_roles) {
            let members = file.section.members().into_iter().map(|member| match member.role {
                Role::Director => member.name,
                Role::Witness => format!("the witness {}", member.name),
            });
            return Err(Refusal::new(
                format!("{reason}, which has {}", list(members)),
                "choose another host, or change that cluster's members as members.md in the manual says",
            ));
        }
        first.get_or_insert(file);
    }
    Ok(first)
}

/// The message gives no detail of a mistake, since that could quote a password.
pub(super) fn own_file(host: &Host, text: &str) -> Result<File, Refusal> {
    File::parse("", text).map_err(|_| {
        let reason = format!("{} has a cluster file that is not valid", host.destination);
        Refusal::new(reason, "run `leasehold check` there, and correct the file or move it away")
    })
}

/// Fails unless the cluster, with this `file` and `config`, is what was asked for.
pub(super) fn check_is_wanted(
    goal: &Goal,
    choices: &Choices,
    hosts: &[Host],
    file: &File,
    config: &Config,
) -> Result<(), Refusal> {
    if let Some(choice) = unmet_choice(choices, hosts, file)? {
        let remedy = "leave that out, or change it as the manual says";
        return Err(Refusal::new(format!("{ALREADY}, with another {choice}"), remedy));
    }
    match goal {
        Goal::Vips(wanted) => wanted.iter().try_for_each(|vip| check_vip(*vip, choices, config)),
        Goal::File(text) => {
            let given = File::parse("the cluster file", text)?;
            if given.config == *config || given.says_the_same_as(file) {
                return Ok(());
            }
            Err(Refusal::new(
                format!("{ALREADY}, with another configuration"),
                "change it with `leasehold edit`, or give setup the output of `leasehold export --cluster`",
            ))
        }
        // Only a daemon can tell whether the cluster would rehearse, or serve.
        Goal::Keepalived(_) if !hosts.iter().any(|host| host.facts.director.is_active) => {
            Err(Refusal::new(
                format!("{ALREADY}, which is stopped and may take the VIPs when it starts"),
                "to rehearse again, see \"Going back\" in migrating.md in the manual",
            ))
        }
        Goal::Keepalived(_) => Ok(()),
    }
}

fn unmet_choice(
    choices: &Choices,
    hosts: &[Host],
    file: &File,
) -> Result<Option<&'static str>, Refusal> {
    let entries = file.entries(hosts)?;
    let sockets = || entries.iter().filter_map(|entry| entry.address.parse::<SocketAddr>().ok());
    let is_renamed =
        |(host, entry): (&Host, &ListedMember)| host.name.iter().any(|name| *name != entry.name);
    let unmet = [
        ("name of a member", hosts.iter().zip(&entries).any(is_renamed)),
        ("--port", choices.port.is_some_and(|port| sockets().any(|socket| socket.port() != port))),
        (
            "--network",
            choices
                .network
                .is_some_and(|network| sockets().any(|socket| !network.contains(socket.ip()))),
        ),
        ("--timing", choices.timing.is_some() && choices.timing != file.section.timing),
    ];
    Ok(unmet.into_iter().find_map(|(choice, is_unmet)| is_unmet.then_some(choice)))
}

fn check_vip(wanted: WantedVip, choices: &Choices, config: &Config) -> Result<(), Refusal> {
    let WantedVip { address, prefix } = wanted;
    let found = config
        .instances
        .values()
        .find_map(|instance| Some((instance, instance.vips().find(|vip| vip.address == address)?)));
    let reason = match found {
        None => format!("without {address}"),
        Some((instance, vip))
            if prefix.is_some_and(|prefix| prefix != vip.prefix)
                || choices.vrid.is_some_and(|vrid| vrid != instance.virtual_router_id)
                || choices.interface.iter().any(|name| *name != instance.interface) =>
        {
            format!("with another prefix, interface or VRID for {address}")
        }
        Some(_) => return Ok(()),
    };
    Err(Refusal::new(
        format!("{ALREADY}, {reason}"),
        "change it with `leasehold edit` on a director",
    ))
}
