//! Says what to allow when the kernel refuses a part of the sandbox.

use std::{fs, io};

use crate::LabError;
use crate::privileges::own_status;

/// Docker's seccomp filter forbids namespaces, its AppArmor profile forbids mounts, and its hidden
/// paths forbid a new `/proc`.
const CONTAINER: &str = "in a container, allow it with `--security-opt seccomp=unconfined \
                         --security-opt apparmor=unconfined --security-opt systempaths=unconfined`";

/// Returns a function that adds the refused `action` and the remedy to an error.
pub(super) fn refused<E: Into<io::Error>>(action: &str) -> impl FnOnce(E) -> LabError {
    move |error| {
        let error = error.into();
        LabError::Argument(format!("cannot {action}: {error}; {}", remedy(&error)))
    }
}

/// Since Linux 5.12, only a process with CAP_SETFCAP may map the user 0 into a user namespace.
pub(super) fn root_not_mapped() -> LabError {
    let message = "root cannot use a user namespace without CAP_SETFCAP; allow that capability, \
                   or run this as another user";
    LabError::Argument(message.to_owned())
}

fn remedy(error: &io::Error) -> String {
    let allow = |setting: &str| format!("allow it with `sudo sysctl {setting}`");
    if error.kind() == io::ErrorKind::StorageFull {
        // An outer user namespace's limits apply too, but cannot be read.
        let limits = ["user", "mnt", "pid", "net"].map(|of| format!("user.max_{of}_namespaces"));
        return match limits.iter().find(|limit| is_set(limit, "0")) {
            Some(limit) => allow(&format!("{limit}=1000")),
            None => "raise the host's sysctls `user.max_*_namespaces`".to_owned(),
        };
    }
    let has_seccomp_filter = own_status("Seccomp").is_some_and(|mode| mode == "2");
    if is_set("kernel.unprivileged_userns_clone", "0") {
        allow("kernel.unprivileged_userns_clone=1")
    } else if is_set("kernel.apparmor_restrict_unprivileged_userns", "1") {
        let on_host = allow("kernel.apparmor_restrict_unprivileged_userns=0");
        if has_seccomp_filter { format!("{on_host}; {CONTAINER} too") } else { on_host }
    } else {
        format!("{CONTAINER}; elsewhere, run this as root, and not in a chroot")
    }
}

fn is_set(sysctl: &str, value: &str) -> bool {
    let path = format!("/proc/sys/{}", sysctl.replace('.', "/"));
    fs::read_to_string(path).is_ok_and(|found| found.trim() == value)
}
