//! Judges a holder by what the other members see as its clients.
//!
//! A failure counts if every member that tries the VIP reports it for the current lease. A single
//! member may itself be at fault, so the failure is *confirmed* only by a second member, by a cause
//! that the holder sees, or by a ping that gets through where the check does not. A failure of a
//! holder that is short of entries or ports moves nothing, since the load would follow the VIP.

use std::net::IpAddr;

use leasehold_model::{
    ClientCheckResult, ClientFailure, ClientView, Code, Condition, Instance, Network, Role,
    Severity,
};

use super::client_rounds::why_it_stays;
use super::rank::{Health, Rank};
use super::{Director, Lag, PlacementSlot, cloud, networks};

/// A failure of the holder that the members agree on.
#[derive(Clone, Debug)]
pub(crate) struct AgreedFailure<'a> {
    pub(crate) instance: &'a str,
    pub(crate) condition: Condition,
    /// It is a confirmed failure of the client check, and no shortage explains it.
    may_move: bool,
}

/// The members' views of one held group.
pub(crate) struct Clients<'a, 'b> {
    members: &'b [Director<'a>],
    slot: &'b PlacementSlot<'a>,
    pub(crate) holder: &'b Director<'a>,
}

impl<'a, 'b> Clients<'a, 'b> {
    pub(crate) fn of(members: &'b [Director<'a>], slot: &'b PlacementSlot<'a>) -> Option<Self> {
        let holder = Director::find(members, slot.live_holder()?)?;
        Some(Self { members, slot, holder })
    }

    /// At most one failure for each instance.
    pub(crate) fn failures(&self) -> impl Iterator<Item = AgreedFailure<'a>> {
        let is_reachable = cloud::is_settled(self.holder, self.slot);
        let members = if is_reachable { &self.slot.members[..] } else { &[] };
        members.iter().filter_map(|(name, instance)| {
            let vips = || networks(instance, self.holder.name);
            let mut checked = vips().take_while(|_| instance.client_check.is_some());
            checked.find_map(|(.., vip)| self.failed_check((name, instance), vip.address)).or_else(
                || {
                    self.views().find(|(_, view)| !view.unanswered.is_empty())?;
                    vips()
                        .find_map(|(_, network, vip)| self.failed_pings(name, network, vip.address))
                },
            )
        })
    }

    /// Whether another director runs a client check of this group, and sees no failure.
    pub(super) fn is_check_passing(&self) -> bool {
        let vips = self.slot.members.iter().flat_map(|(_, instance)| instance.vips());
        vips.flat_map(|vip| self.results(vip.address)).any(|(member, result)| {
            member.role == Role::Director
                && result.epoch == self.slot.epoch
                && result.failure.is_none()
        })
    }

    pub(super) fn calls_for_move(&self) -> bool {
        !self.slot.paused && self.has_failed()
    }

    /// Whether a failure of the client check is confirmed.
    pub(super) fn has_failed(&self) -> bool {
        self.failures().any(|failure| failure.may_move)
    }

    /// Whether any member runs a client check of this group.
    pub(super) fn is_checked(&self) -> bool {
        self.checked_vips().next().is_some()
    }

    pub(super) fn has_passed(&self) -> bool {
        self.has_every_check(|result| result.has_passed)
    }

    pub(super) fn was_steady(&self) -> bool {
        self.has_every_check(|result| result.was_steady)
    }

    /// Whether some member has such a result under this lease, for each check that is run.
    fn has_every_check(&self, is_good: impl Fn(&ClientCheckResult) -> bool) -> bool {
        self.is_checked()
            && self.checked_vips().all(|vip| {
                self.results(vip)
                    .any(|(_, result)| result.epoch == self.slot.epoch && is_good(result))
            })
    }

    fn checked_vips(&self) -> impl Iterator<Item = IpAddr> {
        let vips = self.slot.members.iter().flat_map(|(_, instance)| instance.vips());
        vips.map(|vip| vip.address).filter(|vip| self.results(*vip).next().is_some())
    }

    fn views(&self) -> impl Iterator<Item = (&'b Director<'a>, &'a ClientView)> {
        let others = self.members.iter().filter(|member| member.node != self.holder.node);
        others.filter_map(|member| Some((member, &member.report?.client_view)))
    }

    fn results(
        &self,
        vip: IpAddr,
    ) -> impl Iterator<Item = (&'b Director<'a>, &'a ClientCheckResult)> {
        // A group without a history may have a new check, while a report still has the former.
        let PlacementSlot { client_record, client_check_failures, revision, .. } = self.slot;
        let has_history = client_record.is_some() || !client_check_failures.is_empty();
        self.views()
            .filter(move |(_, view)| has_history || view.revision.is_none_or(|at| at >= *revision))
            .filter_map(move |(member, view)| Some((member, view.checks.get(&vip)?)))
            // A member that lags may never learn of this lease, so nobody waits for its result.
            .filter(|(member, result)| {
                result.epoch == self.slot.epoch || matches!(member.lag, Lag::None | Lag::Probation)
            })
    }

    fn failed_check(
        &self,
        (instance, settings): (&'a str, &Instance),
        vip: IpAddr,
    ) -> Option<AgreedFailure<'a>> {
        let failures = self.results(vip).map(|(member, result)| {
            let failure = result.failure.as_ref()?;
            (result.epoch == self.slot.epoch).then_some((member, failure))
        });
        let (members, failures): (Vec<&Director>, Vec<&ClientFailure>) =
            failures.collect::<Option<_>>()?;
        let first = failures.first()?;
        // A turn must end, even on a director that answers nothing to the only other member.
        let holder = self.holder.node;
        let has_turn = self
            .slot
            .client_record
            .is_some_and(|record| record.last_passed != Some(holder) && !record.failed.is_empty());
        let shortage = exhaustion(self.holder);
        let is_confirmed = members.iter().any(|member| member.role == Role::Director)
            && (has_turn || members.len() > 1 || first.is_reachable || shortage.is_some());
        let remark = match is_confirmed {
            true if shortage.is_some() => {
                ". The load would follow, so the instance stays".to_owned()
            }
            true => why_it_stays(self.slot).unwrap_or_default(),
            false => ". No other member confirms that, so the instance stays".to_owned(),
        };

        let names = names(&members);
        let why = &first.why;
        let port =
            settings.client_probe().map(|(service, _)| format!(" of port {}", service.port()));
        let why = format!(
            "the client check{} fails from {names}: {why}{remark}",
            port.unwrap_or_default()
        );
        let severity = if is_confirmed { Severity::Down } else { Severity::Warning };
        let condition = with_cause(
            Condition::new(Code::ClientCheckFailed, why).with_severity(severity),
            shortage,
        );
        Some(AgreedFailure { instance, condition, may_move: is_confirmed && shortage.is_none() })
    }

    fn failed_pings(
        &self,
        instance: &'a str,
        network: Network,
        vip: IpAddr,
    ) -> Option<AgreedFailure<'a>> {
        let pinging = self
            .views()
            .filter(|(_, view)| view.pinged.contains(&network) && !view.checks.contains_key(&vip));
        let unanswered = pinging.map(|(member, view)| {
            let pings = view.unanswered.get(&vip).filter(|pings| pings.epoch == self.slot.epoch)?;
            Some((member, pings.has_answered))
        });
        let (members, has_answered): (Vec<_>, Vec<_>) = unanswered.collect::<Option<_>>()?;
        has_answered.contains(&true).then(|| {
            let why = format!("{vip} has stopped answering pings from {}", names(&members));
            let cause = exhaustion(self.holder).filter(|cause| cause.code == Code::ConntrackFull);
            let condition = with_cause(Condition::new(Code::PingUnanswered, why), cause);
            AgreedFailure { instance, condition, may_move: false }
        })
    }
}

/// Adds the cause, if the holder sees it.
fn with_cause(found: Condition, cause: Option<&Condition>) -> Condition {
    let Some(cause) = cause else { return found };
    let why = format!("{}, and {}", cause.reason, found.reason);
    Condition::new(found.code, why).with_remedy(cause.code.remedy()).with_severity(Severity::Down)
}

/// Whether nothing says that clients would fail on `rival` too.
pub(super) fn may_help(rival: &Director<'_>, rank: &Rank) -> bool {
    exhaustion(rival).is_none() && rank.health < Health::Impaired && !rank.lacks_real_servers
}

fn exhaustion<'a>(member: &Director<'a>) -> Option<&'a Condition> {
    member.report?.conditions.exhaustion()
}

fn names(members: &[&Director<'_>]) -> String {
    members.iter().map(|member| member.name).collect::<Vec<_>>().join(" and ")
}
