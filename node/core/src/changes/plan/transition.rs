//! Follows each served VIP and virtual server through a change. A VIP is known by its address, so
//! renaming its instance does not hide what happens to it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use leasehold_model::{Code, Config, Instance, NodeId, Tracking, VipIndex, VirtualServer};

use super::moves::{ClusterView, Holders, holders};
use crate::host::tracking::predict_report;
use crate::placement::Director;

/// How many removed virtual servers are named.
const SERVERS_NAMED: usize = 16;
/// How many VIPs are named in front of the reason why they go down.
const DOWN_NAMED: usize = 4;

/// A change of the configuration, with the cluster on both sides of it.
#[derive(Clone, Copy, Debug)]
pub struct Transition<'a> {
    pub before: &'a Config,
    pub after: &'a Config,
    pub cluster_before: ClusterView<'a>,
    pub cluster_after: ClusterView<'a>,
}

/// The directors that hold each instance. An instance without a holder has no entry.
pub(super) type Served<'a> = BTreeMap<&'a str, BTreeSet<NodeId>>;

/// What a change does to a served VIP.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    Removed,
    /// With the reason.
    Down(String),
    Moved {
        from: String,
        to: String,
    },
}

impl<'a> Transition<'a> {
    /// Names the served VIPs and virtual servers that a committed change removes, moves or takes
    /// down. The reports must be from after the change.
    #[must_use]
    pub fn effects(&self) -> Vec<String> {
        let holders = self.cluster_after.with_reports(
            |director, report| {
                let mut report = predict_report(self.after, self.after, director.name, report);
                // The directors are about to try a changed instance again, one after the other.
                report.conditions.retain(|instance, found| {
                    !matches!(found.code, Code::BindUntested | Code::BindFailed)
                        || instance.is_none_or(|name| {
                            self.before.instances.get(name) == self.after.instances.get(name)
                        })
                });
                report
            },
            holders,
        );
        let served = self.held();
        let line = |(vips, fate)| match fate {
            Fate::Removed => format!("removed: {vips}"),
            Fate::Down(why) => format!("down: {vips} ({why})"),
            Fate::Moved { from, to } => format!("moving from {from} to {to}: {vips}"),
        };
        let servers = self.removed_servers(&served).map(|servers| (servers, Fate::Removed));
        self.fates(&served, &holders, |_, _| None).into_iter().chain(servers).map(line).collect()
    }

    pub(super) fn held(&self) -> Served<'a> {
        let mut held = Served::new();
        for slot in self.cluster_before.slots {
            let Some(holder) = slot.holder else { continue };
            for (name, _) in &slot.members {
                held.entry(name).or_default().insert(holder);
            }
        }
        held
    }

    /// The served VIPs that do not stay where they are, grouped by instance and fate. `cut_off`
    /// returns why clients would not reach a VIP on the given holders.
    pub(super) fn fates(
        &self,
        served: &Served<'_>,
        holders: &Holders,
        cut_off: impl Fn(IpAddr, &BTreeSet<NodeId>) -> Option<String>,
    ) -> Vec<(String, Fate)> {
        let index = self.after.vip_index();
        let mut all = Vec::new();
        for (name, from) in served {
            let fate = |instance: Option<&str>, vip: Option<IpAddr>| {
                let to = match instance.and_then(|instance| holders.get(instance)) {
                    None => return Some(Fate::Removed),
                    Some(Err(why)) => return Some(Fate::Down(why.clone())),
                    Some(Ok(to)) => to,
                };
                let moved = || Fate::Moved { from: self.names(from), to: self.names(to) };
                let down = vip.and_then(|vip| cut_off(vip, to)).map(Fate::Down);
                down.or_else(|| (from != to).then(moved))
            };
            let old = addresses(self.before, name);
            let kept = addresses(self.after, name);
            if old.is_empty() {
                all.extend(fate(Some(name), None).map(|fate| (format!("instance {name}"), fate)));
            }
            let mut grouped: BTreeMap<Fate, Vec<String>> = BTreeMap::new();
            for vip in old {
                // Several instances may have the same link-local address.
                let instance = if kept.contains(&vip) { Some(*name) } else { index.of(vip) };
                if let Some(fate) = fate(instance, Some(vip)) {
                    grouped.entry(fate).or_default().push(vip.to_string());
                }
            }
            for (fate, mut vips) in grouped {
                if matches!(fate, Fate::Down(_)) && vips.len() > DOWN_NAMED {
                    let more = vips.drain(DOWN_NAMED..).count();
                    vips.push(format!("and {more} more"));
                }
                all.push((format!("{} of {name}", vips.join(", ")), fate));
            }
        }
        all
    }

    /// Lists the removed virtual servers of served instances.
    pub(super) fn removed_servers(&self, served: &Served<'_>) -> Option<String> {
        let index = self.before.vip_index();
        let is_served = |server: &&VirtualServer| {
            instances_of(&index, server).iter().any(|name| served.contains_key(name))
        };
        let mut removed = removed_servers(self.before, self.after).filter(is_served);
        let named: Vec<_> = removed.by_ref().take(SERVERS_NAMED).map(VirtualServer::name).collect();
        match (named.as_slice(), removed.count()) {
            ([], _) => None,
            ([name], _) => Some(format!("virtual server {name}")),
            (_, 0) => Some(format!("virtual servers {}", named.join(", "))),
            (_, more) => Some(format!("virtual servers {} and {more} more", named.join(", "))),
        }
    }

    fn names(&self, nodes: &BTreeSet<NodeId>) -> String {
        let name = |node: &NodeId| Director::name_of(self.cluster_after.directors, *node);
        nodes.iter().map(name).collect::<Vec<_>>().join(", ")
    }
}

fn addresses(config: &Config, instance: &str) -> BTreeSet<IpAddr> {
    let vips = config.instances.get(instance).into_iter().flat_map(Instance::vips);
    vips.map(|vip| vip.address).collect()
}

pub(super) fn instances_of<'a>(index: &VipIndex<'a>, server: &VirtualServer) -> BTreeSet<&'a str> {
    index.of_server(server).into_iter().filter_map(|(_, name)| name).collect()
}

fn removed_servers<'a>(
    before: &'a Config,
    after: &'a Config,
) -> impl Iterator<Item = &'a VirtualServer> {
    let all = after.virtual_servers.since(&before.virtual_servers);
    all.filter(|server| server.after.is_none()).filter_map(|server| server.before)
}

/// A cheap test of whether a change can have [effects](Transition::effects).
#[must_use]
pub fn may_have_effects(before: &Config, after: &Config) -> bool {
    before.instances.iter().any(|(name, old)| after.instances.get(name) != Some(old))
        || before.sync_groups != after.sync_groups
        || changes_tracking(before, after)
        || removed_servers(before, after).next().is_some()
}

/// Whether the directors' tracking may come to other results after a change.
#[must_use]
pub fn changes_tracking(before: &Config, after: &Config) -> bool {
    fn lists(config: &Config) -> impl Iterator<Item = &Tracking> {
        config.all_tracking().filter(|list| !list.is_empty())
    }
    fn roles(config: &Config) -> impl Iterator<Item = (&String, bool)> {
        let tracks = |instance: &Instance| instance.all_tracking().any(|list| !list.is_empty());
        let all = config.instances.iter().filter(move |(_, own)| own.follow_role || tracks(own));
        all.map(|(name, instance)| (name, instance.follow_role))
    }
    (&before.scripts, &before.endpoints) != (&after.scripts, &after.endpoints)
        || (&before.processes, &before.files) != (&after.processes, &after.files)
        || (!after.scripts.is_empty() && before.global.alerts != after.global.alerts)
        || lists(before).ne(lists(after))
        || roles(before).ne(roles(after))
}
