//! `--fence address-lifetime`: fencing by address lifetimes, for kernels where BPF is unavailable.
//!
//! The kernel removes an address when its lifetime ends. It counts whole seconds and may be a
//! second late, so a lifetime must end well before its lease.
//!
//! This is weaker than the BPF fence, for three reasons. First, a lifetime counts from when it is
//! written, so a freeze between reading the clock and writing extends it. Second, lifetimes are
//! paused during a suspend, so a machine resumes with its addresses still bound. Third, packets
//! that are already queued are not dropped.

use std::time::Duration;

use anyhow::{anyhow, bail};
use leasehold_dataplane::fence::FenceError;
use leasehold_model::BootNanos;
use leasehold_raft::lease::Timing;

/// The longest delay before the kernel removes an expired address. Includes one extra second,
/// because the kernel counts whole seconds.
const LATE: Duration = Duration::from_secs(2);

/// The most that a lifetime loses by being rounded down to whole seconds.
const ROUNDING: Duration = Duration::from_secs(1);

/// How to give a cluster the timing that this kind of fence needs.
pub(crate) const SET_TIMING: &str =
    "put `timing = \"lifetime\"` under `[cluster]` in every host's cluster file";

/// Adds the way to run without BPF to `error`, if that would help.
pub fn suggest(error: FenceError) -> anyhow::Error {
    if !error.is_bpf_unavailable() {
        return error.into();
    }
    anyhow!(
        "{error}; or, for weaker protection without BPF, {SET_TIMING}, and \
         `LEASEHOLD_OPTS=\"--fence address-lifetime\"` into /etc/default/leasehold"
    )
}

fn least_ttl(timing: &Timing) -> Duration {
    timing.leader_loss() + timing.margin + LATE + ROUNDING
}

pub(crate) fn suits(timing: &Timing) -> bool {
    timing.ttl >= least_ttl(timing)
}

/// Rejects a ttl that is too short for address lifetimes. With such a ttl, a healthy holder's VIPs
/// would expire during a leader election.
pub(crate) fn check(timing: &Timing) -> anyhow::Result<()> {
    if !suits(timing) {
        let least = least_ttl(timing);
        let name = timing.name().map(|name| format!(" (profile {name})")).unwrap_or_default();
        bail!(
            "--fence address-lifetime removes an address up to {:?} before its lease ends, so it \
             needs a ttl of at least {least:?}, but this cluster's ttl is {:?}{name}; run \
             `leasehold timing lifetime` on a running member; if none has ever run, empty the \
             data directories, and {SET_TIMING} or use `leasehold init --profile lifetime`",
            timing.margin + LATE + ROUNDING,
            timing.ttl
        );
    }
    tracing::warn!(
        "fencing by address lifetime is weaker than the BPF fence: if this daemon freezes or this \
         host is suspended, two directors may serve the same VIP until the address expires; \
         use a kernel with BPF if possible"
    );
    Ok(())
}

/// The address lifetime for a lease that ends at `deadline`, in whole seconds. `None` if too little
/// time is left.
pub(crate) fn lifetime(deadline: BootNanos, now: BootNanos) -> Option<Duration> {
    let seconds = deadline.since(now).saturating_sub(LATE).as_secs();
    (seconds > 0).then(|| Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn a_lifetime_ends_two_seconds_before_its_lease_or_sooner() {
        let now = BootNanos(100 * SECOND);
        let ends = |ahead: u64| lifetime(BootNanos(100 * SECOND + ahead), now);
        assert_eq!(ends(5 * SECOND + SECOND / 2), Some(Duration::from_secs(3)));
        assert_eq!(ends(3 * SECOND), Some(Duration::from_secs(1)));
        assert_eq!(ends(3 * SECOND - 1), None);
        assert_eq!(lifetime(BootNanos(0), now), None);
    }

    #[test]
    fn the_loss_of_a_leader_must_not_cost_a_holder_its_addresses() {
        use leasehold_raft::lease::Profile;
        for profile in Profile::ALL {
            let timing = Timing::profile(profile);
            // A renewal has just been confirmed, and the next renewal is delayed by the loss of the
            // leader.
            let deadline = timing.holder_deadline(BootNanos(100 * SECOND));
            let bound = lifetime(deadline, BootNanos(100 * SECOND));
            let survives = bound.is_some_and(|bound| bound >= timing.leader_loss());
            assert_eq!(survives, profile == Profile::Lifetime, "{profile}");
            assert_eq!(check(&timing).is_ok(), survives, "{profile}");
        }
        let refused = check(&Timing::profile(Profile::Wan)).unwrap_err().to_string();
        assert!(refused.contains("(profile wan)") && refused.contains("8.9s"), "{refused}");
    }

    #[test]
    fn a_ttl_just_below_the_minimum_is_refused() {
        use leasehold_raft::lease::Profile;
        let mut timing = Timing::profile(Profile::Lifetime);
        timing.ttl = timing.leader_loss() + timing.margin + LATE + ROUNDING;
        assert!(check(&timing).is_ok());
        timing.ttl -= Duration::from_nanos(1);
        assert!(check(&timing).is_err());
    }
}
