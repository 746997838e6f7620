//! IPVS sysctls that some services need. They affect the whole network namespace, so the
//! [`ServiceRecord`] notes which must be switched off again.

use std::io;

use crate::balancer::service_record::{Owned, ServiceRecord};
use crate::host::sysctl::IpvsSwitch;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IpvsSysctl(Owned);

impl IpvsSysctl {
    /// IPVS schedules a TCP connection whose beginning it has not seen. A shared VIP needs this,
    /// since a router may send an open connection to another director. So does `mh` after a takeover.
    pub const SLOPPY_TCP: Self = Self(Owned::SloppyTcp);
    /// IPVS keeps the conntrack entries of its connections. Source NAT needs this, and so does NAT
    /// behind firewalld.
    pub const CONNTRACK: Self = Self(Owned::Conntrack);

    #[must_use]
    pub fn is_on(self) -> bool {
        IpvsSwitch(self.0.name()).is_on().unwrap_or(false)
    }

    /// Whether IPVS keeps the conntrack entries of NAT on this host. Behind firewalld it does, although
    /// the sysctl is on only while this director holds a VIP.
    #[must_use]
    pub fn tracks_nat(has_firewalld: impl FnOnce() -> bool) -> bool {
        Self::CONNTRACK.is_on() || has_firewalld()
    }

    /// Switches the sysctl on, unless it is already on.
    ///
    /// # Errors
    /// If the kernel has no IPVS, or the sysctl cannot be written.
    pub fn switch_on(self, record: &mut ServiceRecord) -> io::Result<()> {
        let switch = IpvsSwitch(self.0.name());
        let named = |error: io::Error| {
            io::Error::new(error.kind(), format!("net.ipv4.vs.{}: {error}", self.0.name()))
        };
        if !switch.is_on().map_err(named)? {
            record.note_or_warn(self.0, true);
            switch.set(true).map_err(named)?;
        }
        Ok(())
    }

    /// Switches off the sysctls that we switched on, except those that are still `needed`. The next
    /// call retries a failure.
    pub fn restore(needed: &[Self], record: &mut ServiceRecord) {
        for Self(owned) in [Self::SLOPPY_TCP, Self::CONNTRACK]
            .into_iter()
            .filter(|sysctl| !needed.contains(sysctl))
        {
            if record.has(owned)
                && let Err(error) =
                    IpvsSwitch(owned.name()).set(false).and_then(|()| record.note(owned, false))
            {
                tracing::debug!(%error, "cannot switch {} off", owned.name());
            }
        }
    }
}
