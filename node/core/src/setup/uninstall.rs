//! Plans `leasehold uninstall`: which cluster the hosts are, and what belongs to it on each.
//!
//! A fence or a mask may go only if no director can serve any more. So every member must be on one of
//! the hosts, or be declared off.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_node_config::cluster_file::ListedMember;

use super::addresses::list;
use super::cluster_file::{File, vips_of};
use super::{Backup, Host, Origin, Refusal, Unit, UnitFacts};

const STOP_IT: &str = "stop it first";

#[derive(Clone, Debug)]
pub struct Plan {
    /// `None` if at most the program is left.
    pub cluster: Option<Cluster>,
    /// In the order of the hosts.
    pub removals: Vec<Removal>,
}

#[derive(Clone, Debug)]
pub struct Cluster {
    /// `None` if the hosts have their files, but have founded nothing.
    pub id: Option<String>,
    pub members: Vec<ListedMember>,
    /// The members that the operator has declared off.
    pub off: Vec<ListedMember>,
    pub vips: Vec<IpAddr>,
    /// Whether keepalived has the VIPs, and keeps them.
    pub is_rehearsing: bool,
    pub backup: Option<Backup>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Removal {
    /// The host's units of this cluster.
    pub units: Vec<Unit>,
    /// It stops last, so that nothing fails over.
    pub holds_vips: bool,
    /// The member's address, if no other cluster uses that port on this host.
    pub address: Option<String>,
    pub removes_program: bool,
    /// Why the host keeps its program.
    pub kept_for: Option<String>,
}

impl Cluster {
    /// What the operator must type, at least one of them.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let vip = self.vips.first().map(ToString::to_string);
        let names = Vec::from_iter(vip.into_iter().chain(self.id.clone()));
        if names.is_empty() { vec![self.members[0].name.clone()] } else { names }
    }
}

impl Plan {
    #[must_use]
    pub fn changes_nothing(&self) -> bool {
        self.cluster.is_none() && !self.removals.iter().any(|removal| removal.removes_program)
    }
}

/// `off` has the names of the members that are switched off. `confirmed` is what the operator has
/// called the cluster.
///
/// # Errors
/// Unless the hosts are one cluster, and all of it but the members in `off`.
pub fn plan(hosts: &[Host], off: &[String], confirmed: Option<&str>) -> Result<Plan, Refusal> {
    let mut cluster = choose(hosts, confirmed)?;
    if let Some(cluster) = &mut cluster {
        cluster.off = members_without_host(cluster, hosts, off)?;
    }
    let removals = hosts.iter().map(|host| removal(host, hosts, cluster.as_ref()));
    Ok(Plan { removals: removals.collect::<Result<_, _>>()?, cluster })
}

/// The cluster that has a member on each of the hosts.
fn choose(hosts: &[Host], confirmed: Option<&str>) -> Result<Option<Cluster>, Refusal> {
    let mut by_id: BTreeMap<Option<&str>, Vec<(Unit, &UnitFacts)>> = BTreeMap::new();
    for (unit, facts) in hosts.iter().flat_map(Host::units) {
        if facts.membership.is_some() || has_file_of(facts, hosts) {
            by_id.entry(facts.cluster()).or_default().push((unit, facts));
        }
    }
    let all = by_id.iter().map(|(id, units)| describe(*id, units));
    let (mut whole, others): (Vec<_>, Vec<_>) = all
        .collect::<Result<Vec<_>, _>>()?
        .into_iter()
        .partition(|cluster| hosts.iter().all(|host| member_on(host, cluster).is_some()));
    // Files without data belong to a founded cluster with these hosts, if there is one.
    if whole.len() > 1 {
        whole.retain(|cluster| cluster.id.is_some());
    }
    let names = list(whole.iter().map(|cluster| cluster.names().remove(0)));
    let has_director = |cluster: &&Cluster| {
        cluster.id.is_some()
            && hosts.iter().any(|it| it.facts.director.cluster() == cluster.id.as_deref())
    };
    if whole.is_empty() {
        let Some(cluster) = others.iter().find(has_director) else { return Ok(None) };
        let strangers = hosts.iter().filter(|host| member_on(host, cluster).is_none());
        return Err(Refusal::new(
            format!(
                "the cluster of {} has no member on {}",
                list(cluster.members.iter().map(|member| &member.name)),
                list(strangers.map(|host| &host.destination))
            ),
            "name only the hosts of one cluster",
        ));
    }
    whole
        .retain(|cluster| confirmed.is_none_or(|name| cluster.names().iter().any(|it| it == name)));
    match whole.len() {
        0 => Err(Refusal::new(format!("these hosts are the cluster {names}"), "correct --confirm")),
        1 => Ok(whole.pop()),
        _ => Err(Refusal::new(
            format!("these hosts are the clusters {names}"),
            "choose with --confirm",
        )),
    }
}

fn has_file_of(facts: &UnitFacts, hosts: &[Host]) -> bool {
    facts.parsed_file().is_some_and(|file| {
        let members = file.section.members();
        hosts.iter().all(|host| members.iter().any(|member| host.facts.is_listed_as(member)))
    })
}

/// A member that any log has counts, since a log may be behind.
fn describe(id: Option<&str>, units: &[(Unit, &UnitFacts)]) -> Result<Cluster, Refusal> {
    let known =
        units.iter().filter_map(|(_, facts)| facts.exported().or_else(|| facts.parsed_file()));
    let members = known.flat_map(|file| file.section.members());
    let members = BTreeMap::from_iter(members.map(|member| (member.name.clone(), member)));
    if members.is_empty() {
        let reason = format!("no host can tell the members of cluster {}", id.unwrap_or_default());
        return Err(Refusal::new(reason, "remove it by hand, as installing.md in the manual says"));
    }
    let backup = Backup::of(id.unwrap_or("unfounded"), units);
    let file = backup.as_ref().and_then(|backup| File::parse("", &backup.text).ok());
    Ok(Cluster {
        id: id.map(str::to_owned),
        members: members.into_values().collect(),
        off: Vec::new(),
        vips: file.map(|file| vips_of(&file.config)).unwrap_or_default(),
        is_rehearsing: units
            .iter()
            .any(|(_, it)| it.running().is_some_and(|own| own.is_rehearsing)),
        backup,
    })
}

/// The member that has its data on `host`, or else its address.
fn member_on<'a>(host: &Host, cluster: &'a Cluster) -> Option<&'a ListedMember> {
    cluster
        .members
        .iter()
        .find(|member| has_data_of(host, cluster, member))
        .or_else(|| cluster.members.iter().find(|member| host.facts.is_listed_as(member)))
}

fn has_data_of(host: &Host, cluster: &Cluster, member: &ListedMember) -> bool {
    let mut memberships = host.units().filter_map(|(_, facts)| facts.membership.as_ref());
    memberships.any(|own| Some(&own.cluster) == cluster.id.as_ref() && own.name == member.name)
}

fn members_without_host(
    cluster: &Cluster,
    hosts: &[Host],
    off: &[String],
) -> Result<Vec<ListedMember>, Refusal> {
    let is_named = |member: &&ListedMember| {
        hosts
            .iter()
            .any(|host| has_data_of(host, cluster, member) || host.facts.is_listed_as(member))
    };
    let missing = Vec::from_iter(cluster.members.iter().filter(|it| !is_named(it)).cloned());
    if let Some(name) = off.iter().find(|name| missing.iter().all(|member| member.name != **name)) {
        let reason = format!("{name} is no member of this cluster, or its host is up");
        return Err(Refusal::new(reason, "correct --off"));
    }
    match missing.iter().find(|member| !off.contains(&member.name)) {
        Some(ListedMember { name, address, role }) => Err(Refusal::new(
            format!("the cluster also has the {role} {name} at {address}"),
            format!("name its host too, or switch that off and add --off {name}"),
        )),
        None => Ok(missing),
    }
}

fn removal(host: &Host, hosts: &[Host], cluster: Option<&Cluster>) -> Result<Removal, Refusal> {
    let id = cluster.and_then(|cluster| cluster.id.as_deref());
    let has_files = |facts: &UnitFacts| match facts.cluster() {
        Some(own) => Some(own) == id,
        None => cluster.is_some() && has_file_of(facts, hosts),
    };
    let all_units = hosts.iter().flat_map(Host::units).filter(|(_, facts)| has_files(facts));
    let secrets = BTreeSet::from_iter(all_units.filter_map(|(_, it)| Some(it.secret?.fingerprint)));
    let is_used =
        |facts: &UnitFacts| facts.membership.is_some() || facts.file.is_some() || facts.is_active;
    // An interrupted `setup` may have left only the secret.
    let has_only_secret = |facts: &UnitFacts| {
        !is_used(facts) && facts.secret.is_some_and(|own| secrets.contains(&own.fingerprint))
    };
    let (own, others): (Vec<_>, Vec<_>) =
        host.units().partition(|(_, facts)| has_files(facts) || has_only_secret(facts));
    own.iter().try_for_each(|(_, facts)| host.check_is_managed(facts, STOP_IT))?;
    if let Some((unit, _)) = others.iter().find(|(_, it)| it.is_active && it.membership.is_none())
        && cluster.is_some()
    {
        let reason =
            format!("{} runs on {}, for an unknown cluster", unit.name(), host.destination);
        return Err(Refusal::new(reason, STOP_IT));
    }
    let facts = &host.facts;
    let uses = [
        others.iter().find(|(_, facts)| is_used(facts)).map(|(unit, _)| unit.name()),
        facts
            .blocking_clusters
            .iter()
            .find(|other| Some(other.as_str()) != id)
            .map(|other| format!("the fence or mask of cluster {other}")),
        facts.is_real_server.then(|| "`leasehold realserver`".to_owned()),
    ];
    let kept_for = uses.into_iter().flatten().next();
    let is_removable = !matches!(facts.program.origin, Origin::Missing | Origin::Other);
    let port = |address: &str| address.rsplit(':').next().map(str::to_owned);
    let is_shared = |address: &String| {
        let mut memberships = others.iter().filter_map(|(_, facts)| facts.membership.as_ref());
        memberships.any(|other| port(&other.listen) == port(address))
    };
    let member = cluster.and_then(|cluster| member_on(host, cluster));
    Ok(Removal {
        holds_vips: own.iter().any(|(_, it)| it.running().is_some_and(|own| own.holds_vips)),
        units: own.into_iter().map(|(unit, _)| unit).collect(),
        address: member.map(|member| member.address.clone()).filter(|own| !is_shared(own)),
        removes_program: is_removable && kept_for.is_none(),
        kept_for: kept_for.filter(|_| is_removable),
    })
}
