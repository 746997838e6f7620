//! The sysctls that tell the kernel when to sync a connection. They affect the whole network
//! namespace.

use std::{fs, io};

use leasehold_dataplane_core::service::SyncPace;

const THRESHOLD: &str = "/proc/sys/net/ipv4/vs/sync_threshold";
const REFRESH: &str = "/proc/sys/net/ipv4/vs/sync_refresh_period";
const PORTS: &str = "/proc/sys/net/ipv4/vs/sync_ports";

/// Sets our pace while we sync, and the kernel's afterwards.
pub(crate) fn reconcile(syncs: bool) -> io::Result<()> {
    let Some(SyncPace { threshold, period, refresh_s }) = read()?.change(syncs) else {
        return Ok(());
    };
    fs::write(REFRESH, refresh_s.to_string())?;
    fs::write(THRESHOLD, format!("{threshold} {period}"))
}

pub(crate) fn read() -> io::Result<SyncPace> {
    let ([threshold, period], [refresh_s]) = (numbers(THRESHOLD)?, numbers(REFRESH)?);
    Ok(SyncPace { threshold, period, refresh_s })
}

/// The number of UDP ports over which the kernel spreads its sync.
pub(crate) fn ports() -> io::Result<usize> {
    numbers(PORTS).map(|[ports]| ports)
}

fn numbers<const N: usize>(path: &str) -> io::Result<[usize; N]> {
    let text = fs::read_to_string(path)?;
    let all: Option<Vec<_>> = text.split_whitespace().map(|word| word.parse().ok()).collect();
    let invalid = || io::Error::new(io::ErrorKind::InvalidData, format!("{path} is {text:?}"));
    all.and_then(|all| all.try_into().ok()).ok_or_else(invalid)
}
