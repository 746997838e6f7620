//! When the sysctls that cover the whole host are switched on, restored or left alone.

use crate::service::{SysctlChange, sysctl_change};

#[test]
fn a_sysctl_is_changed_for_services_of_ours_alone() {
    let cases = [
        // None of our services needs it.
        (false, false, false, false, SysctlChange::Leave),
        (false, true, false, false, SysctlChange::Leave),
        (false, false, true, false, SysctlChange::Leave),
        // One of our services needs it.
        (true, false, false, false, SysctlChange::SwitchOn),
        (true, false, true, true, SysctlChange::Leave),
        (true, false, true, false, SysctlChange::Leave),
        // We switched it on, and another program switched it off.
        (true, false, false, true, SysctlChange::Leave),
        // It affects another program's services too.
        (true, true, false, false, SysctlChange::Shared),
        (true, true, true, false, SysctlChange::Leave),
        (true, true, true, true, SysctlChange::Restore),
        // The services that needed it are gone.
        (false, false, true, true, SysctlChange::Restore),
        (false, true, true, true, SysctlChange::Restore),
    ];
    for (is_needed, affects_others, is_on, is_ours, wanted) in cases {
        let case = (is_needed, affects_others, is_on, is_ours);
        assert_eq!(sysctl_change(is_needed, affects_others, is_on, is_ours), wanted, "{case:?}");
    }
}
