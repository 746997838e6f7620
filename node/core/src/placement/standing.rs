//! A director's eligibility for a group: whether it may hold the lease, and with what priority.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use leasehold_model::{Eligibility, ForeignMaster, Instance, OWNER, Role};
use serde::{Deserialize, Serialize};

use super::{Director, Slot};

/// A reason why a director is not eligible for an instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bar {
    Witness,
    Unheard,
    Drained,
    Stopping,
    InterfaceDown(String),
    /// The instance is shared, and other machines are on this interface's link.
    Neighbours(String),
    /// A tracked script, file, process or interface puts the instance into the fault state.
    Fault(String),
    /// A router outside the cluster serves the addresses.
    Yields(String),
    /// The director can't bind or fence the instance's addresses.
    Unable(String),
    /// The director is cut off from clients that another director reaches.
    NoWay(String),
    /// The director would not learn of a grant in time.
    Lags(String),
}

/// How well a member keeps up with the log, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lag {
    None,
    /// The member caught up after missing a grant. It gets a lease only if no healthier director
    /// can.
    Probation,
    /// The member has not applied the log entry of its own start yet, so it can't take a lease.
    Starting,
    /// The member is more than a ttl behind. It keeps its leases, and gets more only if no other
    /// director is eligible.
    Behind,
    /// The member is behind, with no progress for several ttls. Its leases move if another director
    /// is ready.
    Stuck,
    /// The member renews, but does not respond to the leader's messages. Treated like `Stuck`.
    Unreached,
}

/// How well an eligible director would serve, from worst to best. This outranks priority.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Soundness {
    /// The director would learn of a grant only after the grant has expired.
    Behind,
    /// The director recently missed a grant.
    Probation,
    /// The director can't serve all of the instance, or has not run its bind probe yet.
    Impaired,
    /// The director has a connectivity fault that another director lacks. Clients may not be
    /// affected.
    Suspect,
    #[default]
    Whole,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// The reasons why the director is not eligible. Empty if it may hold the instance.
    pub bars: Vec<Bar>,
    /// The configured priority; 0 for a spare.
    pub configured: u8,
    /// What tracking adds to the priority, or subtracts.
    pub delta: i16,
    /// The priority that placement uses.
    pub effective: u8,
    /// A router outside the cluster, if this director receives its adverts for the instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign: Option<String>,
    /// Why `soundness` is less than `Whole`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub impaired: Option<String>,
    #[serde(skip)]
    pub soundness: Soundness,
    /// A warning about tracking or a link. It does not affect placement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remark: Option<String>,
}

impl Standing {
    #[must_use]
    pub fn eligible(&self) -> bool {
        self.bars.is_empty()
    }

    /// The key by which eligible directors are ranked: soundness first, then effective priority.
    #[must_use]
    pub fn fitness(&self) -> (Soundness, u8) {
        (self.soundness, self.effective)
    }

    /// Lowers the soundness. Keeps the worst reason; among equally bad reasons, keeps the first.
    pub(super) fn impair(&mut self, soundness: Soundness, why: String) {
        if soundness < self.soundness {
            (self.soundness, self.impaired) = (soundness, Some(why));
        }
    }

    /// Applies the effect of `lag`. `serves` is true if the director holds an unexpired lease.
    fn with_lag(mut self, lag: Lag, serves: bool) -> Self {
        match lag {
            Lag::None => {}
            Lag::Probation | Lag::Starting | Lag::Behind if serves => {}
            Lag::Probation => self.impair(Soundness::Probation, lag.to_string()),
            Lag::Behind => self.impair(Soundness::Behind, lag.to_string()),
            Lag::Starting | Lag::Stuck | Lag::Unreached => {
                self.bars.push(Bar::Lags(lag.to_string()))
            }
        }
        self
    }
}

#[must_use]
pub fn standing(director: &Director<'_>, slot: &Slot<'_>) -> Standing {
    let mut bars = Vec::new();
    if director.role == Role::Witness {
        bars.push(Bar::Witness);
    }
    if director.drained {
        bars.push(Bar::Drained);
    }
    let (mut impaired, mut foreign, mut remark) = (None, None, None);
    match director.report {
        None => bars.push(Bar::Unheard),
        Some(report) => {
            if report.stopping {
                bars.push(Bar::Stopping);
            }
            let needed: BTreeSet<&str> = slot
                .members
                .iter()
                .flat_map(|(_, instance)| interfaces(instance, director.name))
                .collect();
            let down = needed.into_iter().filter(|name| !report.interfaces_up.contains(*name));
            bars.extend(down.map(|name| Bar::InterfaceDown(name.to_owned())));
            let shared = slot.members.iter().find(|(_, instance)| instance.shared);
            let wire = shared.and_then(|(_, instance)| wire_of(instance, director.name, report));
            bars.extend(wire.map(|name| Bar::Neighbours(name.to_owned())));
            let of = |map: &BTreeMap<String, String>| -> Vec<String> {
                slot.members.iter().filter_map(|(name, _)| map.get(*name).cloned()).collect()
            };
            let (faults, unable) = (of(&report.faults), of(&report.unable));
            bars.extend(faults.into_iter().map(Bar::Fault));
            // If `foreigners` has no entry, the director does not know the instance yet. Treat the
            // director as still listening for a foreign master.
            let listens = |(name, instance): &&(&str, &Instance)| {
                instance.adverts.foreign_master == ForeignMaster::Yield
                    && report.foreigners.get(*name).is_none_or(|router| router.listens)
            };
            let listening = slot.members.iter().find(listens);
            bars.extend(
                listening.map(|_| Bar::Yields("still listening for their adverts".to_owned())),
            );
            bars.extend(unable.into_iter().map(Bar::Unable));
            let in_use = report.other_clusters.iter().flat_map(|others| of(&others.blocked));
            bars.extend(in_use.map(Bar::Unable));
            let untried = slot.holder != Some(director.node)
                && slot.members.iter().any(|(name, _)| report.untried.contains(*name));
            impaired = of(&report.impaired)
                .into_iter()
                .next()
                .or_else(|| report.fence_displaced.clone())
                .or_else(|| untried.then(|| "it has not test-bound the VIPs yet".to_owned()));
            let in_use = report.other_clusters.iter().flat_map(|others| of(&others.partly_blocked));
            remark = in_use.chain(of(&report.remarks)).next();
            foreign = slot.members.iter().find_map(|(name, _)| {
                let (address, priority) = report.foreigners.get(*name)?.master?;
                Some(format!("{address} advertises priority {priority}"))
            });
        }
    }
    let (effective, configured, delta) = priority(director, slot);
    if let Some((priority, address)) = slot.foreign
        && (priority >= effective || !slot.preempt())
    {
        bars.push(Bar::Yields(format!("{address} is master with priority {priority}")));
    }
    let soundness = if impaired.is_some() { Soundness::Impaired } else { Soundness::Whole };
    Standing { bars, configured, delta, effective, foreign, impaired, soundness, remark }
        .with_lag(director.lag, slot.holder == Some(director.node) && !slot.over)
}

/// Among the interfaces of the instance's VIPs on the director, finds the first that is up and has
/// neighbours.
#[must_use]
pub fn wire_of<'a>(
    instance: &'a Instance,
    director: &'a str,
    report: &Eligibility,
) -> Option<&'a str> {
    let all = instance.vips().map(|vip| instance.interface_of(vip, director));
    let mut up = all.filter(|name| report.interfaces_up.contains(*name));
    up.find(|name| !report.without_neighbours.contains(*name))
}

/// The effective priority, configured priority and tracking delta of the instance with the lowest
/// effective priority. A sync group has the priority of its lowest member.
fn priority(director: &Director<'_>, slot: &Slot<'_>) -> (u8, u8, i16) {
    let of = |(name, instance): &(&str, &Instance)| {
        let configured = instance.priority_of(director.name);
        let delta = director.report.and_then(|report| report.priority_delta.get(*name));
        let delta = delta.copied().unwrap_or(0);
        (effective(configured, delta), configured, delta)
    };
    slot.members.iter().map(of).min().unwrap_or_default()
}

/// The priority after tracking, clamped to 1..=254 as in keepalived. 0 and 255 never change.
#[must_use]
pub fn effective(configured: u8, delta: i16) -> u8 {
    match configured {
        0 | OWNER => configured,
        _ => {
            let sum = i16::from(configured).saturating_add(delta).clamp(1, 254);
            u8::try_from(sum).unwrap_or(configured)
        }
    }
}

/// The interfaces that must be up at the director: those of the VIPs and of the adverts.
#[must_use]
pub fn interfaces<'a>(instance: &'a Instance, director: &'a str) -> BTreeSet<&'a str> {
    let elsewhere = instance.vips().filter(|vip| vip.dev.is_some());
    let elsewhere = elsewhere.map(|vip| instance.interface_of(vip, director));
    let primary = (!instance.dont_track_primary).then(|| instance.interface_at(director));
    elsewhere.chain(primary).collect()
}

impl fmt::Display for Bar {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Witness => f.write_str("a witness never holds a VIP"),
            Self::Unheard => f.write_str("the leader has not heard from it for a whole ttl"),
            Self::Drained => f.write_str("drained"),
            Self::Stopping => f.write_str("stopping"),
            Self::InterfaceDown(name) => write!(f, "interface {name} is down or missing"),
            Self::Neighbours(name) => write!(
                f,
                "{name} has neighbours on its link, where only one director may answer for a VIP; \
                 put a shared VIP on lo or a dummy interface"
            ),
            Self::Fault(why) => write!(f, "fault: {why}"),
            Self::Yields(why) => write!(f, "it yields to routers outside the cluster: {why}"),
            Self::Unable(why) => write!(f, "it can't serve the instance: {why}"),
            Self::Lags(why) => f.write_str(why),
            Self::NoWay(why) => write!(f, "clients do not reach it: {why}"),
        }
    }
}

impl fmt::Display for Lag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "it keeps up with the log",
            Self::Probation => "it was recently too slow to take a lease; check its load and disk",
            Self::Starting => "it has not caught up with the log since it started",
            Self::Behind => "it is more than a ttl behind the log",
            Self::Stuck => {
                "it has stopped applying the log; check its disk and the MTU on the path to it"
            }
            Self::Unreached => {
                "the leader can't reach it; check that its firewall admits the other members"
            }
        })
    }
}
