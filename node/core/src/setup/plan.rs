//! Compares the hosts with the wanted cluster, and lists the steps that each host lacks.

use std::collections::BTreeMap;
use std::net::IpAddr;

use leasehold_model::{Config, Role};
use leasehold_node_config::cluster_file::ListedMember;

use super::cluster_file::File;
use super::founded::{self, OTHER_HOST, own_file};
use super::{Choices, Firewall, Goal, Host, Installation, Refusal, UnitFacts};

const DIRECTORY: &str = "/etc/leasehold";

/// In the order in which the hosts take them. No host starts before all have their files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    Install,
    /// Only the check of the ports adds this step.
    OpenFirewall(Firewall),
    WriteSecret,
    WriteFile,
    Start,
}

#[derive(Clone, Debug)]
pub struct Plan {
    /// In the order of the hosts.
    pub members: Vec<PlannedMember>,
    /// The director whose secret the others get. It creates the secret if it has none.
    pub secret_source: usize,
    /// The configuration that the cluster has, or else the configuration of its file.
    pub config: Config,
    /// Whether the cluster has a configuration already.
    pub is_configured: bool,
    pub has_arbiter: bool,
}

#[derive(Clone, Debug)]
pub struct PlannedMember {
    pub listed: ListedMember,
    /// For a witness, the instance of its unit.
    pub instance: Option<String>,
    /// The text of the cluster file, for [`Step::WriteFile`].
    pub file: String,
    pub steps: Vec<Step>,
    /// What its unit has now.
    pub unit: UnitFacts,
}

impl PlannedMember {
    #[must_use]
    pub fn unit_name(&self) -> String {
        let witness = self.instance.as_ref().map(|name| format!("leasehold-witness@{name}"));
        witness.unwrap_or_else(|| "leasehold".to_owned())
    }

    #[must_use]
    pub fn file_path(&self) -> String {
        let folder = self.instance.as_ref().map(|name| format!("/{name}")).unwrap_or_default();
        format!("{DIRECTORY}{folder}/cluster.toml")
    }

    #[must_use]
    pub fn port(&self) -> &str {
        port_of(&self.listed.address)
    }
}

/// # Errors
/// If a choice is not clear, or if a step would have to replace something.
pub fn plan(goal: &Goal, choices: &Choices, hosts: &[Host]) -> Result<Plan, Refusal> {
    let founded = founded::cluster_file(goal, hosts)?;
    let running = hosts.iter().find_map(|host| {
        founded.as_ref().and(host.facts.director.membership.as_ref())?.config.as_ref()
    });
    let file = match &founded {
        Some(file) => file.clone(),
        None => File::new(goal, choices, hosts)?,
    };
    let config = running.unwrap_or(&file.config).clone();
    if founded.is_some() {
        founded::check_is_wanted(goal, choices, hosts, &file, &config)?;
    }
    let entries = hosts.iter().zip(file.entries(hosts)?);
    let members = entries.map(|(host, listed)| member(host, listed, &file, founded.is_some()));
    let mut members: Vec<_> = members.collect::<Result<_, _>>()?;
    check_one_cluster(hosts, &members)?;
    let secret_source = secret_source(hosts, &members)?;
    if members.iter().all(|member| member.unit.membership.is_some()) {
        // Only a host that is to join needs the secret.
        members.iter_mut().for_each(|member| member.steps.retain(|s| *s != Step::WriteSecret));
    }
    let is_configured = running.is_some();
    let has_arbiter = file.section.arbiter.is_some();
    Ok(Plan { members, secret_source, config, is_configured, has_arbiter })
}

fn member(
    host: &Host,
    listed: ListedMember,
    file: &File,
    is_founded: bool,
) -> Result<PlannedMember, Refusal> {
    let facts = &host.facts;
    let destination = &host.destination;
    let (instance, text) = match listed.role {
        Role::Director => (None, file.text.clone()),
        Role::Witness => (Some(witness_instance(host, file)), file.for_witness()),
    };
    let unit = match &instance {
        None => facts.director.clone(),
        Some(name) => facts.witnesses.get(name).cloned().unwrap_or_default(),
    };
    let lacks = [
        (Step::Install, facts.installation != Installation::Complete),
        (Step::WriteSecret, unit.secret.is_none()),
        (Step::WriteFile, unit.file.is_none()),
        (Step::Start, !(unit.is_enabled && unit.is_active)),
    ];
    let steps = lacks.into_iter().filter_map(|(step, lacks)| lacks.then_some(step)).collect();
    let member = PlannedMember { listed, instance, file: text, steps, unit };
    let is_director = member.instance.is_none();
    if let Some(text) = &member.unit.file {
        // Only a new cluster takes its configuration from a director's file.
        let is_same = match is_director && !is_founded {
            true => File::says_the_same_as,
            false => File::has_members_of,
        };
        if !is_same(&own_file(host, text)?, file) {
            return Err(Refusal::new(
                format!(
                    "{destination} has another {}, which setup never replaces",
                    member.file_path()
                ),
                "move it away, or give a copy of it to `leasehold setup`",
            ));
        }
    }
    let is_new = member.unit.membership.is_none();
    let obstacle = if is_director { &facts.director_obstacle } else { &facts.witness_obstacle };
    if let Some(obstacle) = obstacle.as_ref().filter(|_| is_new) {
        let role = member.listed.role;
        return Err(Refusal(format!("{destination} cannot be a {role}: {obstacle}")));
    }
    if is_new && member.unit.is_active && member.unit.file.is_none() {
        let reason = format!("Leasehold runs on {destination}, with data in another directory");
        return Err(Refusal::new(reason, OTHER_HOST));
    }
    let witnesses = facts.witnesses.iter().map(|(name, unit)| (Some(name), unit));
    let mut others = witnesses.chain([(None, &facts.director)]).filter_map(|(name, unit)| {
        unit.membership.as_ref().filter(|_| name != member.instance.as_ref())
    });
    if others.any(|other| port_of(&other.listen) == member.port()) {
        return Err(Refusal::new(
            format!("{destination} is a member of another cluster, on port {}", member.port()),
            "choose another host, or another port with --port",
        ));
    }
    Ok(member)
}

/// The instance whose file lists these members. Otherwise an unused name, after the first director.
fn witness_instance(host: &Host, file: &File) -> String {
    let witnesses = &host.facts.witnesses;
    let is_own = |text: &String| File::parse("", text).is_ok_and(|own| own.has_members_of(file));
    if let Some((name, _)) =
        witnesses.iter().find(|(_, unit)| unit.file.as_ref().is_some_and(is_own))
    {
        return name.clone();
    }
    let first = file.section.directors.keys().next().cloned().unwrap_or_default();
    let numbered = (2..=witnesses.len() + 1).map(|nth| format!("{first}-{nth}"));
    // A unit with only a secret is from an interrupted run.
    let is_unused = |name: &String| {
        witnesses.get(name).is_none_or(|unit| unit.file.is_none() && unit.membership.is_none())
    };
    std::iter::once(first.clone()).chain(numbered).find(is_unused).unwrap_or(first)
}

fn check_one_cluster(hosts: &[Host], members: &[PlannedMember]) -> Result<(), Refusal> {
    let joined = Vec::from_iter(hosts.iter().zip(members).filter_map(|(host, member)| {
        Some((&host.destination, member.listed.role, &member.unit.membership.as_ref()?.cluster))
    }));
    let director = joined.iter().find(|(_, role, _)| *role == Role::Director);
    let own = director.map(|(_, _, cluster)| *cluster);
    joined.iter().find(|(_, _, cluster)| Some(*cluster) != own).map_or(Ok(()), |(host, ..)| {
        let reason = format!("{host} has the data of another cluster with these members");
        let remedy = "save its configuration with `leasehold export --local`, and see \"Wiping a member\" in recovery.md in the manual";
        Err(Refusal::new(reason, remedy))
    })
}

fn secret_source(hosts: &[Host], members: &[PlannedMember]) -> Result<usize, Refusal> {
    let is_director = |nth: &usize| members[*nth].listed.role == Role::Director;
    let secrets: BTreeMap<usize, _> =
        (0..members.len()).filter_map(|nth| Some((nth, members[nth].unit.secret?))).collect();
    let source = secrets.keys().copied().find(|nth| is_director(nth) && secrets[nth].is_directors);
    for (nth, secret) in &secrets {
        let host = &hosts[*nth].destination;
        let reason = match source {
            _ if is_director(nth) && !secret.is_directors => {
                format!("{host} has the secret of a witness")
            }
            None => format!("{host} has a secret that no director has"),
            Some(source) if secrets[&source].fingerprint != secret.fingerprint => {
                format!("{} and {host} have different secrets", hosts[source].destination)
            }
            Some(_) => continue,
        };
        let remedy = format!("setup replaces none, so move the wrong secret out of {DIRECTORY}");
        return Err(Refusal::new(reason, remedy));
    }
    Ok(source.or_else(|| (0..members.len()).find(is_director)).unwrap_or_default())
}

impl Plan {
    /// Refuses a VIP that somebody else has. `answered` has each VIP for which the directors have
    /// probed, with the MAC addresses that replied. A running director of this cluster may have a VIP.
    ///
    /// # Errors
    /// If a VIP is in use.
    pub fn check_vips_are_free(
        &self,
        hosts: &[Host],
        answered: &[(IpAddr, Vec<String>)],
    ) -> Result<(), Refusal> {
        let (running, idle): (Vec<_>, Vec<_>) =
            hosts.iter().zip(&self.members).partition(|(_, member)| {
                member.instance.is_none() && member.unit.is_active && member.unit.file.is_some()
            });
        let is_foreign = |mac: &&String| running.iter().all(|(h, _)| !h.facts.macs.contains(*mac));
        for (vip, macs) in answered {
            // A witness may be a real server for direct routing, with the VIP on its loopback.
            let owner = idle.iter().find(|(host, member)| match member.listed.role {
                Role::Director => host.facts.has_address(*vip),
                Role::Witness => macs.iter().any(|mac| host.facts.macs.contains(mac)),
            });
            let reason = match (owner, macs.iter().find(is_foreign)) {
                (Some((host, _)), _) => format!("{vip} is in use: {} has it", host.destination),
                (None, Some(mac)) => format!("{vip} is in use: {mac} answers for it"),
                (None, None) => continue,
            };
            let remedy = "choose a free address, or use --from-keepalived if keepalived serves it";
            return Err(Refusal::new(reason, remedy));
        }
        Ok(())
    }
}

fn port_of(address: &str) -> &str {
    address.rsplit(':').next().unwrap_or_default()
}
