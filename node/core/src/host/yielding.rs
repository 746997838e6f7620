//! Finds out whether another host has the VIPs of a free instance that yields: with
//! `foreign_master = yield`, or before the [first takeover](crate::lease::first_takeover).
//!
//! Missing adverts prove nothing: they may go to other peers, have another password, or end at a
//! macvlan. So while a director gets none, it probes the VIPs on the link.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use leasehold_dataplane_core::vrrp::LeaseState;
use leasehold_model::BootNanos;

use crate::placement::timers::{FOREIGN_ELECTION_INTERVALS, YIELD_PROBE_INTERVAL};

/// Where another program on this host has bound a VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ForeignBinding {
    /// On another interface, such as `lo`, or on a link that is down. It bars only this director.
    OffLink,
    OnLink,
}

pub type ClaimedVips = BTreeMap<IpAddr, ForeignBinding>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Finding {
    /// A director has the lease, or may have it.
    #[default]
    Irrelevant,
    Unprobed,
    /// A router advertises, or has bound a VIP on this host.
    Known,
    /// That router has gone, but no probe has confirmed it yet.
    Gone,
    Answered,
    /// A router that was not heard has stopped answering. Its backup would not hear us either, so
    /// it gets the time to take over.
    SilentSince(BootNanos),
    /// Nobody answers, but keepalived runs on this host and gets the time to become master.
    Electing {
        since: BootNanos,
        had_master: bool,
    },
    Free,
}

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probed {
    Answered,
    Silent,
    /// Silent, but the instance is left to a keepalived that runs on this host.
    SilentBesideKeepalived,
    /// Silent, but the log says that keepalived serves on other hosts, which may be electing a master.
    SilentApartFromKeepalived,
}

/// What one director knows about the use of one instance's VIPs.
#[derive(Clone, Debug, Default)]
pub struct ForeignUse {
    finding: Finding,
    next_probe: BootNanos,
    hears_master: bool,
}

impl ForeignUse {
    /// `is_known` means that a foreign master advertises, or has bound a VIP on this host.
    pub fn handle_state(&mut self, lease: LeaseState, is_known: bool, now: BootNanos) {
        let is_free = match lease {
            LeaseState::Nobody => true,
            LeaseState::Unknown => self.is_in_use(),
            LeaseState::Another | LeaseState::Granted | LeaseState::Open => false,
        };
        if !is_free {
            self.finding = Finding::Irrelevant;
        } else if is_known {
            self.finding = Finding::Known;
        } else if self.finding == Finding::Known {
            (self.finding, self.next_probe) = (Finding::Gone, now);
        } else if self.finding == Finding::Irrelevant {
            (self.finding, self.next_probe) = (Finding::Unprobed, now);
        }
    }

    /// Before the first takeover, a master with our VRID may have other addresses, so only probes
    /// tell. But the end of its adverts shows that no unheard backup needs to be waited for.
    pub fn handle_master(&mut self, is_heard: bool, now: BootNanos) {
        let has_gone = std::mem::replace(&mut self.hears_master, is_heard) && !is_heard;
        if has_gone && matches!(self.finding, Finding::Answered | Finding::SilentSince(_)) {
            (self.finding, self.next_probe) = (Finding::Gone, now);
        }
    }

    /// When the next probe is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootNanos> {
        (!matches!(self.finding, Finding::Irrelevant | Finding::Known)).then_some(self.next_probe)
    }

    /// Handles the result of a probe that was `begun` at that time.
    pub fn handle_probe(&mut self, probed: Probed, advert_interval: Duration, begun: BootNanos) {
        if self.poll_timeout().is_none_or(|due| begun < due) {
            return;
        }
        self.next_probe = begun.after(YIELD_PROBE_INTERVAL);
        let election = advert_interval * FOREIGN_ELECTION_INTERVALS;
        self.finding = match (probed, self.finding) {
            (Probed::Answered, _) => Finding::Answered,
            (_, Finding::Answered) | (Probed::SilentApartFromKeepalived, Finding::Unprobed) => {
                Finding::SilentSince(begun)
            }
            (Probed::SilentBesideKeepalived, Finding::Unprobed | Finding::Gone) => {
                Finding::Electing { since: begun, had_master: self.is_in_use() }
            }
            (_, Finding::SilentSince(since))
            | (Probed::SilentBesideKeepalived, Finding::Electing { since, .. })
                if begun.since(since) < election =>
            {
                self.finding
            }
            (
                Probed::Silent | Probed::SilentBesideKeepalived | Probed::SilentApartFromKeepalived,
                _,
            ) => Finding::Free,
        };
    }

    #[must_use]
    pub fn is_in_use(&self) -> bool {
        !matches!(
            self.finding,
            Finding::Irrelevant
                | Finding::Unprobed
                | Finding::Electing { had_master: false, .. }
                | Finding::Free
        )
    }

    /// Whether the router has stopped answering, and only its backup is waited for.
    #[must_use]
    pub fn awaits_backup(&self) -> bool {
        matches!(self.finding, Finding::SilentSince(_))
    }

    #[must_use]
    pub fn is_free(&self) -> bool {
        self.finding == Finding::Free
    }

    /// Whether this director must wait for a probe without an answer.
    #[must_use]
    pub fn awaits_silence(&self) -> bool {
        self.poll_timeout().is_some() && !self.is_free()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use leasehold_model::{Cause, Epoch, ForeignRouter, GroupId, MemberReport};
    use leasehold_node_config::document::parse_toml;
    use leasehold_raft_core::state::{Lease, State};

    use super::*;
    use crate::host::notify::{Facts, LeftTo};
    use crate::lease::member::synced_groups;

    const INTERVAL: Duration = Duration::from_secs(1);

    fn at(seconds: u64) -> BootNanos {
        BootNanos::default().after(Duration::from_secs(seconds))
    }

    #[test]
    fn the_backup_of_an_unheard_router_gets_the_time_to_take_over() {
        let mut vips = ForeignUse::default();
        vips.handle_state(LeaseState::Nobody, false, at(0));
        assert!(vips.awaits_silence());
        for second in 0..=5 {
            let probed = if second == 0 { Probed::Answered } else { Probed::Silent };
            vips.handle_probe(probed, INTERVAL, at(second));
            assert_eq!((vips.is_in_use(), vips.awaits_silence()), (second < 5, second < 5));
        }
        vips.handle_state(LeaseState::Another, false, at(6));
        vips.handle_probe(Probed::Answered, INTERVAL, at(6));
        assert_eq!((vips.is_in_use(), vips.poll_timeout()), (false, None));
    }

    #[test]
    fn a_director_that_starts_during_keepaliveds_election_waits_for_its_end() {
        let mut vips = ForeignUse::default();
        vips.handle_state(LeaseState::Nobody, false, at(0));
        for second in 0..=4 {
            vips.handle_probe(Probed::SilentApartFromKeepalived, INTERVAL, at(second));
            assert_eq!((vips.awaits_backup(), vips.is_free()), (second < 4, second == 4));
        }
    }

    #[test]
    fn a_known_router_is_probed_only_after_it_has_gone() {
        let mut vips = ForeignUse::default();
        vips.handle_state(LeaseState::Nobody, true, at(0));
        assert_eq!(vips.poll_timeout(), None);
        vips.handle_state(LeaseState::Nobody, false, at(2));
        vips.handle_probe(Probed::Silent, INTERVAL, at(1));
        assert!(vips.is_in_use(), "that probe is too old");
        vips.handle_probe(Probed::Silent, INTERVAL, at(2));
        assert!(!vips.is_in_use());
    }

    #[test]
    fn a_local_keepalived_gets_the_time_to_take_over_for_as_long_as_it_runs() {
        for (had_master, exits_at, free_at) in [(true, 9, 4), (false, 9, 4), (true, 1, 1)] {
            let mut vips = ForeignUse::default();
            vips.handle_state(LeaseState::Nobody, had_master, at(0));
            vips.handle_state(LeaseState::Nobody, false, at(0));
            for second in 0..=5 {
                let probed =
                    if second < exits_at { Probed::SilentBesideKeepalived } else { Probed::Silent };
                vips.handle_probe(probed, INTERVAL, at(second));
                assert_eq!(vips.is_free(), second >= free_at);
                assert_eq!(vips.is_in_use(), had_master && second < free_at);
            }
        }
    }

    #[test]
    fn before_the_first_takeover_a_master_counts_only_while_the_vip_answers() {
        for probed in [Probed::Answered, Probed::Silent] {
            let mut vips = ForeignUse::default();
            vips.handle_state(LeaseState::Nobody, false, at(0));
            vips.handle_master(true, at(0));
            vips.handle_probe(probed, INTERVAL, at(0));
            assert_eq!(vips.is_free(), probed == Probed::Silent);
            vips.handle_master(false, at(1));
            vips.handle_probe(Probed::Silent, INTERVAL, at(1));
            assert!(vips.is_free());
        }
    }

    /// Two free instances that yield. Only the second has had a holder.
    fn half_taken_over() -> State {
        let (mut state, mut text) = (State::default(), String::new());
        for (id, name, cause) in [(1, "a", Cause::Created), (2, "b", Cause::Yielded)] {
            text += &format!(
                "[instance.{name}]\nvirtual_router_id = {id}\ninterface = 'eth0'\npriority = 100\n\
                 foreign_master = 'yield'\nvirtual_ipaddress = ['192.0.2.{id}/24']\n"
            );
            Arc::make_mut(&mut state.groups).insert(name.to_owned(), GroupId(id));
            let lease =
                Lease { holder: None, epoch: Epoch(1), since_unix_ms: 0, cause, handover: None };
            state.leases.insert(GroupId(id), lease);
        }
        state.config = Arc::new(parse_toml("a.toml", &text).0.unwrap());
        state
    }

    #[test]
    fn only_an_instance_that_awaits_its_takeover_is_left_out_of_connection_sync() {
        assert_eq!(synced_groups(&half_taken_over()), [GroupId(2)].into());
    }

    #[test]
    fn after_a_first_grant_notifications_resume_once_no_router_is_found() {
        let (state, mut report) = (half_taken_over(), MemberReport::default());
        for listens in [true, false] {
            for name in ["a", "b"] {
                let router = ForeignRouter { listens, ..ForeignRouter::default() };
                report.foreigners.insert(name.to_owned(), router);
            }
            let mut facts = Facts::gather(&state.config, "ds1", &report, |_| None, |_| None);
            facts.mark_left(&state, "ds1", &report, &ClaimedVips::new());
            let left: Vec<_> = facts.units.iter().map(|unit| unit.left).collect();
            assert_eq!(left, [Some(LeftTo::Unknown), listens.then_some(LeftTo::Unknown)]);
        }
    }
}
