//! The fence's errors.

use std::io;
use std::path::PathBuf;

use aya::maps::MapError;
use aya::pin::PinError;

use crate::{Capability, MissingCapabilities};

/// Why an operation on the fence failed.
#[derive(Debug, thiserror::Error)]
pub enum FenceError {
    #[error(
        "there is no BPF file system on {}; run `mount -t bpf bpf /sys/fs/bpf` in the host's \
         mount namespace, and use `nsenter --net` instead of `ip netns exec`, which hides the \
         mount; give a container `-v /sys/fs/bpf:/sys/fs/bpf`", path.display()
    )]
    NotMounted { path: PathBuf },

    #[error(
        "/sys/fs/bpf was mounted in this container or mount namespace, so killing the \
         container would remove the fence; two directors could then serve the same VIP; mount \
         the host's /sys/fs/bpf with `-v /sys/fs/bpf:/sys/fs/bpf` or a hostPath volume"
    )]
    PrivateMount,

    #[error(
        "this process runs in a time namespace with a CLOCK_BOOTTIME offset, so the fence's \
         deadlines would be wrong; start it without the offset"
    )]
    TimeNamespace,

    #[error(
        "the fence cannot cover {interface}, because it has an `ingress` qdisc and {reason}; \
         remove its rate limit, move its filters to a clsact qdisc with a priority above 1, or \
         use Linux 6.6 or later"
    )]
    IngressQdisc { interface: String, reason: String },

    #[error(
        "{} is not on a BPF file system; choose a directory below /sys/fs/bpf", path.display()
    )]
    NotBpffs { path: PathBuf },

    #[error(
        "the name of {} contains a dot, which the BPF file system does not allow; rename it",
        path.display()
    )]
    DottedName { path: PathBuf },

    #[error("this process may not load the fence; {0}")]
    Capabilities(MissingCapabilities),

    #[error(
        "an unprivileged container (a user namespace) may not load the fence; use a virtual \
         machine or a privileged container"
    )]
    UserNamespace,

    #[error(
        "a seccomp filter denies the bpf() call that loads the fence; allow it in the profile, or \
         add CAP_SYS_ADMIN to the container, as Debian 12's Docker and Podman require"
    )]
    Seccomp,

    #[error(
        "the kernel refused the fence: {0}; it needs the BPF features of Linux 5.10, and before 5.11 `ulimit -l unlimited`"
    )]
    Load(#[source] Box<dyn std::error::Error + Send + Sync>),

    #[error(
        "{} is not a map of the fence ({reason}); stop the program that uses it, remove its \
         directory, and start again", path.display()
    )]
    Foreign { path: PathBuf, reason: String },

    #[error("there is no fence at {}: {source}", path.display())]
    Absent { path: PathBuf, source: MapError },

    #[error("cannot attach the fence to {interface}: {source}")]
    Attach { interface: String, source: Box<dyn std::error::Error + Send + Sync> },

    #[error(
        "the fence supports at most {} VIPs, but {wanted} are configured; configure fewer VIPs",
        crate::layout::MAX_VIPS
    )]
    TooManyVips { wanted: usize },

    #[error("cannot {action} the fence's {map} map: {source}")]
    Map { action: &'static str, map: &'static str, source: MapError },

    #[error("cannot {action} {}: {source}", path.display())]
    Pin { action: &'static str, path: PathBuf, source: io::Error },

    #[error("cannot list the interfaces of this network namespace: {0}")]
    Interfaces(#[source] nix::Error),

    #[error("cannot list the tc filters of {interface}: {source}")]
    Filters { interface: String, source: io::Error },
}

impl FenceError {
    /// Whether the cause is that this host or container does not offer BPF.
    #[must_use]
    pub fn is_bpf_unavailable(&self) -> bool {
        matches!(
            self,
            Self::Load(_)
                | Self::Capabilities(_)
                | Self::UserNamespace
                | Self::Seccomp
                | Self::NotMounted { .. }
        )
    }

    pub(crate) fn attach(
        interface: &str,
        source: impl Into<Box<dyn std::error::Error + Send + Sync>>,
    ) -> Self {
        Self::Attach { interface: interface.to_owned(), source: source.into() }
    }

    pub(crate) fn load(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        let source = source.into();
        // Older verifiers accept the programs only from a process with this capability.
        let is_verifier = os_error(&*source) == Some(libc::EACCES);
        match Capability::require(&[Capability::PERFMON]) {
            Err(missing) if is_verifier => Self::Capabilities(missing),
            Ok(()) | Err(_) => Self::Load(source),
        }
    }
}

/// The errno of the failed system call, found in the chain of aya's wrapping errors.
pub(crate) fn os_error(error: &(dyn std::error::Error + 'static)) -> Option<i32> {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(io) = error.downcast_ref::<io::Error>()
            && let Some(code) = io.raw_os_error()
        {
            return Some(code);
        }
        next = error.source();
    }
    None
}

/// Converts aya's pin error to a plain I/O error.
pub(crate) fn pin_error(error: PinError) -> io::Error {
    match error {
        PinError::SyscallError(call) => call.io_error,
        other @ (PinError::NoFd { .. } | PinError::InvalidPinPath { .. }) => {
            io::Error::other(other)
        }
    }
}
