//! Decides when to change the two sysctls that move clients off a real server of IPVS.
//!
//! - With `expire_quiescent_template`, a persistent client leaves a server of weight 0.
//! - With `expire_nodest_conn`, a repeated SYN leaves a server of weight 0, and a packet for a removed
//!   server ends its connection.
//!
//! Each covers every service of the network namespace. So Leasehold changes it only if no other
//! program's service is affected.

/// What to do about a sysctl.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SysctlChange {
    /// Leave the sysctl alone: its value is right, or no service depends on it.
    Leave,
    SwitchOn,
    /// Switch off the sysctl, which Leasehold switched on for its own services.
    Restore,
    /// The sysctl should be on, but switching it on would affect another program's services.
    Shared,
}

/// `affects_others` is true if the sysctl concerns another program's services. `is_on` is the current
/// value, and `is_ours` is true if Leasehold switched it on.
#[must_use]
pub fn sysctl_change(
    is_needed: bool,
    affects_others: bool,
    is_on: bool,
    is_ours: bool,
) -> SysctlChange {
    if is_ours {
        // If someone has switched the sysctl off since, assume that was deliberate.
        let stays = is_needed && !affects_others;
        return if stays { SysctlChange::Leave } else { SysctlChange::Restore };
    }
    match (is_needed && !is_on, affects_others) {
        (false, _) => SysctlChange::Leave,
        (true, true) => SysctlChange::Shared,
        (true, false) => SysctlChange::SwitchOn,
    }
}
