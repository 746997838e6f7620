//! Decides when to change `expire_quiescent_template`, which moves persistent clients off real
//! servers of weight 0.
//!
//! With persistence, the kernel sends a client to its previous real server, even if that server has
//! weight 0. A server has weight 0 when it is drained, or failed and inhibited. The sysctl turns
//! this behaviour off for every service of the network namespace. So Leasehold changes the sysctl
//! only if no other program's service is affected.

use super::Table;

/// What to do about the sysctl `expire_quiescent_template`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Returning {
    /// Leave the sysctl alone: its value is right, or no service depends on it.
    Leave,
    /// Switch the sysctl on, so that clients of a real server of weight 0 are rescheduled.
    SwitchOn,
    /// Restore the sysctl, which Leasehold changed for its own services.
    Restore,
    /// The sysctl should be on, but switching it on would affect another program's persistent
    /// services.
    Shared,
}

/// Decides what to do about the sysctl. `others` is true if another program has persistent
/// services. `is_on` is the current value, and `ours` is true if Leasehold switched it on.
#[must_use]
pub fn returning(table: &Table, others: bool, is_on: bool, ours: bool) -> Returning {
    let needed = table.values().any(|service| service.settings.persistence.is_some());
    if ours {
        // If someone has switched the sysctl off since, assume that was deliberate.
        return if needed && !others { Returning::Leave } else { Returning::Restore };
    }
    match (needed && !is_on, others) {
        (false, _) => Returning::Leave,
        (true, true) => Returning::Shared,
        (true, false) => Returning::SwitchOn,
    }
}
