//! Judges a holder by what the other members see as its clients.
//!
//! A failure counts if every member that tries the VIP reports it for the current lease. A single
//! member may itself be at fault, so the failure is *confirmed* only by a second member, by a cause
//! that the holder sees, or by a ping that gets through where the check does not.

use std::net::IpAddr;

use leasehold_model::{
    Cause, ClientCheckResult, ClientFailure, ClientView, Code, Condition, Network, Role, Severity,
};

use super::{Candidacy, Director, Slot, cloud, networks};

/// A failure of the holder that the members agree on.
#[derive(Clone, Debug)]
pub(crate) struct AgreedFailure<'a> {
    pub(crate) instance: &'a str,
    pub(crate) condition: Condition,
    pub(super) may_move: bool,
}

/// The members' views of one held group.
pub(crate) struct Clients<'a, 'b> {
    members: &'b [Director<'a>],
    slot: &'b Slot<'a>,
    pub(crate) holder: &'b Director<'a>,
}

impl<'a, 'b> Clients<'a, 'b> {
    pub(crate) fn of(members: &'b [Director<'a>], slot: &'b Slot<'a>) -> Option<Self> {
        let holder = Director::find(members, slot.holder.filter(|_| !slot.over)?)?;
        Some(Self { members, slot, holder })
    }

    /// At most one failure for each instance.
    pub(crate) fn failures(&self) -> impl Iterator<Item = AgreedFailure<'a>> {
        let is_reachable = cloud::is_settled(self.holder, self.slot);
        self.slot.members.iter().filter(move |_| is_reachable).filter_map(|(name, instance)| {
            let vips = || networks(instance, self.holder.name);
            let mut checked = vips().take_while(|_| instance.client_check.is_some());
            checked.find_map(|(.., vip)| self.failed_check(name, vip.address)).or_else(|| {
                self.views().find(|(_, view)| !view.unanswered.is_empty())?;
                vips().find_map(|(_, network, vip)| self.failed_pings(name, network, vip.address))
            })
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

    fn views(&self) -> impl Iterator<Item = (&'b Director<'a>, &'a ClientView)> {
        let others = self.members.iter().filter(|member| member.node != self.holder.node);
        others.filter_map(|member| Some((member, &member.report?.client_view)))
    }

    fn results(
        &self,
        vip: IpAddr,
    ) -> impl Iterator<Item = (&'b Director<'a>, &'a ClientCheckResult)> {
        self.views().filter_map(move |(member, view)| Some((member, view.checks.get(&vip)?)))
    }

    fn failed_check(&self, instance: &'a str, vip: IpAddr) -> Option<AgreedFailure<'a>> {
        let failures = self.results(vip).map(|(member, result)| {
            Some((member, result.failure.as_ref().filter(|_| result.epoch == self.slot.epoch)?))
        });
        let (members, failures): (Vec<&Director>, Vec<&ClientFailure>) =
            failures.collect::<Option<_>>()?;
        let first = failures.first()?;
        let is_confirmed = members.iter().any(|member| member.role == Role::Director)
            && (members.len() > 1 || first.is_reachable || full_conntrack(self.holder).is_some());
        let has_followed = self.slot.cause == Cause::ClientCheckFailed
            && self.slot.handover.is_none()
            && !self.slot.client_check_failures.is_empty()
            && !self.results(vip).any(|(_, result)| result.was_steady);
        let remark = match (has_followed, is_confirmed) {
            (true, _) => ". It failed on the previous holder too, so the instance stays",
            (false, false) => ". No other member confirms that, so the instance stays",
            (false, true) => "",
        };
        // A semicolon would begin the remedy.
        let (names, why) = (names(&members), first.why.replace(';', ","));
        let why = format!("the client check fails from {names}: {why}{remark}");
        let severity = if is_confirmed { Severity::Down } else { Severity::Warning };
        let condition =
            self.with_cause(Condition::new(Code::ClientCheckFailed, why).with_severity(severity));
        Some(AgreedFailure { instance, condition, may_move: is_confirmed && !has_followed })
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
            let condition = self.with_cause(Condition::new(Code::PingUnanswered, why));
            AgreedFailure { instance, condition, may_move: false }
        })
    }

    /// Adds the cause, if the holder sees it.
    fn with_cause(&self, found: Condition) -> Condition {
        let Some(cause) = full_conntrack(self.holder) else { return found };
        let why = format!("{}, and {}; {}", cause.reason, found.reason, cause.code.remedy());
        Condition::new(found.code, why).with_severity(Severity::Down)
    }
}

/// Whether nothing says that clients would fail on `rival` too. An earlier failure only ranks it last.
pub(super) fn may_help(rival: &Director<'_>, candidacy: &Candidacy) -> bool {
    full_conntrack(rival).is_none()
        && candidacy.conditions.iter().all(|found| {
            let lacks_servers =
                found.code == Code::TooFewRealServers && found.severity > Severity::Notice;
            found.severity < Severity::Impaired && !lacks_servers
        })
}

fn full_conntrack<'a>(member: &Director<'a>) -> Option<&'a Condition> {
    member.report?.conditions.find(None, Code::ConntrackFull)
}

fn names(members: &[&Director<'_>]) -> String {
    members.iter().map(|member| member.name).collect::<Vec<_>>().join(" and ")
}
