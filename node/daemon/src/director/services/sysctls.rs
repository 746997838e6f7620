//! Switches on the sysctls of IPVS that this director's services need.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_dataplane::service::Table;
use leasehold_dataplane::{Failures, IpvsSysctl, ServiceRecord};
use leasehold_model::{BootNanos, GroupId};
use leasehold_node_core::lease::member::Desired;

/// The outcome of a pass, as far as the sysctls depend on it.
pub(super) struct Needs<'a> {
    pub(super) desired: &'a Desired,
    pub(super) table: &'a Table,
    pub(super) source_nat_groups: BTreeSet<GroupId>,
    /// firewalld drops the replies of NAT real servers, unless conntrack knows their connections.
    pub(super) is_behind_firewalld: bool,
    /// The end of the time in which `mh` takes connections up, while that time lasts.
    pub(super) sloppy_tcp_until: Option<BootNanos>,
    /// Another program has services in IPVS.
    pub(super) has_others: bool,
}

#[derive(Default)]
pub(super) struct Sysctls {
    needed: Vec<IpvsSysctl>,
    /// As in the last pass, so that a takeover warns only once.
    sloppy_tcp_until: Option<BootNanos>,
}

impl Sysctls {
    /// A service fails if it can't work without a sysctl that can't be set.
    pub(super) fn switch_on(
        &mut self,
        needs: Needs<'_>,
        record: &mut ServiceRecord,
        failures: &mut Failures,
    ) {
        self.needed.clear();
        let shares = needs.desired.state.shares.values().flat_map(BTreeMap::values);
        for (sysctl, groups) in [
            (IpvsSysctl::SLOPPY_TCP, &shares.copied().collect()),
            (IpvsSysctl::CONNTRACK, &needs.source_nat_groups),
        ] {
            let mut services = needs
                .table
                .iter()
                .filter(|(_, service)| groups.contains(&service.group))
                .peekable();
            if services.peek().is_some()
                && let Err(error) = self.require(sysctl, record)
            {
                for (key, _) in services {
                    failures.entry(*key).or_insert_with(|| error.to_string());
                }
            }
        }
        // No service fails for this, because the operator's own rules may pass the replies.
        if needs.is_behind_firewalld
            && let Err(error) = self.require(IpvsSysctl::CONNTRACK, record)
        {
            tracing::debug!(%error, "firewalld may drop the replies of NAT real servers");
        }
        self.take_connections_up(&needs, record);
    }

    fn take_connections_up(&mut self, needs: &Needs<'_>, record: &mut ServiceRecord) {
        let before = std::mem::replace(&mut self.sloppy_tcp_until, needs.sloppy_tcp_until);
        if needs.sloppy_tcp_until.is_none() {
            return;
        }
        let outcome = if needs.has_others {
            Err(std::io::Error::other("it would affect another program's IPVS services"))
        } else {
            self.require(IpvsSysctl::SLOPPY_TCP, record)
        };
        if let Err(error) = outcome
            && before != needs.sloppy_tcp_until
            && !IpvsSysctl::SLOPPY_TCP.is_on()
        {
            tracing::warn!(
                "the open connections of mh services break, because net.ipv4.vs.sloppy_tcp was not \
                 switched on: {error}; set it to 1 if that suits all services on this host"
            );
        }
    }

    fn require(&mut self, sysctl: IpvsSysctl, record: &mut ServiceRecord) -> std::io::Result<()> {
        self.needed.push(sysctl);
        sysctl.switch_on(record)
    }

    pub(super) fn needs(&self, sysctl: IpvsSysctl) -> bool {
        self.needed.contains(&sysctl)
    }

    /// Switches off what we have switched on, and no longer need.
    pub(super) fn restore(&self, record: &mut ServiceRecord) {
        IpvsSysctl::restore(&self.needed, record);
    }
}
