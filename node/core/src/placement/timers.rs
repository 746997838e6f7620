//! Every fixed time that affects who holds a VIP. The manual and the specification show the values.

use std::time::Duration;

use leasehold_model::Backoff;

/// The longest wait for directors to check a new configuration. Without a limit, a hanging check
/// could keep a VIP down, or on the worse director.
pub const CHECKED_WITHIN: Duration = Duration::from_secs(3);

/// In a preflight: the time for reading tracked files, the time in which checks are started, and
/// the time after which a check has failed.
pub const PREFLIGHT_FILES_WITHIN: Duration = Duration::from_secs(2);
pub const PREFLIGHT_STARTS_WITHIN: Duration = Duration::from_secs(4);
pub const PREFLIGHT_CHECK_WITHIN: Duration = Duration::from_secs(10);

/// The longest wait for a director's preflight. It exceeds the sum of the three times above.
pub const PREFLIGHT_WITHIN: Duration = Duration::from_secs(20);

/// The longest waits for the next holder's copy of the connections: of a `move`, a `drain` or a stop,
/// and of a move that nobody waits for.
pub const COPIED_FOR_MOVE_WITHIN: Duration = Duration::from_secs(2);
pub const COPIED_FOR_FAILBACK_WITHIN: Duration = Duration::from_secs(30);

/// How long a director must have been eligible before groups move to it just to balance the load.
/// The delay keeps VIPs away from a flapping director.
pub const BALANCE_AFTER: Duration = Duration::from_secs(10);

/// How much later than on the holder an endpoint's failure can show on another director: a default
/// interval, and a report.
pub const FAILURE_SHOWS_WITHIN: Duration = Duration::from_millis(750);

/// How much later than elsewhere its recovery can show on the holder: a default timeout, and a report.
pub const RECOVERY_SHOWS_WITHIN: Duration = Duration::from_millis(1250);

/// How long a group stays free after it was yielded to a foreign master. The leader learns of that
/// master only from a director's next report.
pub const YIELD_SETTLES: Duration = Duration::from_secs(1);

/// How often the VIPs of a free instance that yields are probed, and how long a reply may take.
pub const YIELD_PROBE_INTERVAL: Duration = Duration::from_millis(500);
pub const YIELD_REPLY_WITHIN: Duration = Duration::from_millis(100);

/// After this many advert intervals, a foreign backup of any priority has replaced a dead master.
pub const FOREIGN_ELECTION_INTERVALS: u32 = 4;

/// Within this many ttls, a leader ends the lease of a holder that has stopped long ago.
pub const STALE_LEASE_TTLS: u32 = 10;

/// How long a director waits for its real server checks to match those of a director that serves
/// the instance. If the results differ for longer, the waiting director may be right.
pub const AGREES_WITHIN: Duration = Duration::from_secs(30);

/// The interval between two hellos.
pub const HELLO_INTERVAL: Duration = Duration::from_millis(400);

/// The number of consecutive hellos after which a director counts as reachable again, and the
/// [least](failures_to_blame) number of missed ones after which it counts as lost.
pub const HELLO_ROUNDS: u32 = 5;

/// How long a new guess about a holder's routes or firewall can move its VIPs.
pub const NEW_FAULT_FOR: Duration = Duration::from_secs(5);

/// The interval between two probes of a VIP that does not answer. Other probes take every second round.
pub const CLIENT_ROUND: Duration = Duration::from_millis(500);

/// The [least](failures_to_blame) number of consecutive failed probes after which a member reports a VIP.
pub const CLIENT_FAILURES: u32 = 8;

/// How long a client check must pass on a holder before the earlier failures are forgotten.
pub const CLIENT_STEADY_AFTER: Duration = Duration::from_secs(60);

/// When they are forgotten if no member can run the check.
pub const CLIENT_UNCHECKED_FOR: Duration = Duration::from_secs(600);

/// The waits after rounds in which a client check has failed on every director.
pub const CLIENT_ROUND_WAIT: Backoff =
    Backoff::new(Duration::from_secs(10), Duration::from_secs(300));

/// The waits before health or tracking gives a group back to a director that failed the client check
/// in spite of them. The first outlasts [`CLIENT_STEADY_AFTER`].
pub const CLIENT_RETURN_WAIT: Backoff =
    Backoff::new(Duration::from_secs(120), Duration::from_secs(3600));

/// How long calls to a cloud provider must fail before that is a condition.
pub const CLOUD_FAILS_AFTER: Duration = Duration::from_secs(3);

/// The same for a new holder that meets a lock or a rate limit.
pub const CLOUD_BUSY_FAILS_AFTER: Duration = Duration::from_secs(8);

/// How long reads must miss a confirmed address before it counts as taken away.
pub const CLOUD_LOST_AFTER: Duration = Duration::from_secs(1);

/// How long a new holder waits for proof that an address which the provider lists has arrived.
pub const CLOUD_ARRIVES_WITHIN: Duration = Duration::from_secs(5);

/// How long a provider may take to show an address that it has agreed to attach.
pub const CLOUD_CONFIRMS_WITHIN: Duration = Duration::from_secs(30);

/// How long a failure to attach addresses still counts against a standby, once it may try again.
pub const CLOUD_DOUBT_LASTS: Duration = Duration::from_secs(600);

/// The pauses between failed bind probes.
pub const BIND_RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// The pauses before a director tries again what passed its probe, but failed under a lease. They
/// are long, because each attempt may cost clients an outage.
pub const HOLDER_RETRY: Backoff = Backoff::new(Duration::from_secs(60), Duration::from_secs(3600));

/// How often a failed service probe is repeated, in case the missing module or program was
/// installed.
pub const SERVICE_PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// How often sysctls and firewall rules are read. Their changes cause no event.
pub const SETTINGS_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often a director looks for other nodes' fences, and for other machines that use its VIPs.
pub const SCAN_INTERVAL: Duration = Duration::from_secs(5);

/// The minimum time between two reports that an instance's services are late. If all directors are
/// slow, frequent reports would move the VIPs from one director to the next for ever.
pub const LATE_REPORT_INTERVAL: Duration = Duration::from_secs(600);

/// The minimum time between two reports of real servers or of foreign routers. Other machines cause
/// these changes, and could otherwise keep the leader busy.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// Two displacements of the fence within this time are a condition, which ends this long after the
/// last displacement.
pub const DISPLACEMENT_LASTS: Duration = Duration::from_secs(60);

/// A packet that the fence drops because its mark was erased is a condition for this long.
pub const ERASED_MARK_LASTS: Duration = Duration::from_secs(60);

/// How often a director that misses a machine looks for another history there.
pub const STATEMENT_INTERVAL: Duration = Duration::from_millis(400);

/// How long a statement from another history may decide a fork.
pub const STATEMENT_FRESH_FOR: Duration = Duration::from_secs(1);

/// How long a fork is reported after the last statement of the other side.
pub const RIVAL_LISTED_FOR: Duration = Duration::from_secs(5);

/// The time for a call of `systemctl`. A mask reloads systemd, which is slow on a small machine.
pub const SYSTEMCTL_WITHIN: Duration = Duration::from_secs(60);

/// When a switch is given up once keepalived is disabled, if the directors stop it, and if the
/// operator does.
pub const SWITCH_WITHIN: Duration = Duration::from_secs(20);
pub const SWITCH_BY_HAND_WITHIN: Duration = Duration::from_secs(600);

/// How long notifications wait for keepalived to exit after the takeover.
pub const KEEPALIVED_EXITS_WITHIN: Duration = Duration::from_secs(10);

/// How long a stop waits for the votes to move, unless the ttl is long.
pub const GIVE_UP_VOTE_WITHIN: Duration = Duration::from_secs(20);

/// How long a pair waits before it replaces a spare that has left while both directors were well. The
/// time grows with each such arming.
pub const ARM_AFTER: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(40));

/// How long after the last arming that time is back at its first value.
pub const ARMINGS_FORGOTTEN_AFTER: Duration = Duration::from_secs(120);

/// The pauses after failed attempts to open a record.
pub const OPEN_RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(20));

/// When a failed deletion is repeated, and by when an abandoned `open` is taken to have arrived.
pub const DELETE_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// How long a pair must have been armed before a director that has failed takes anything back by
/// preference, and how long after its return that wait ends in any case.
pub const FAILBACK_ARMED_FOR: Duration = Duration::from_secs(60);
pub const FAILBACK_WITHIN: Duration = Duration::from_secs(120);

/// The time for resolving a name on the way to the arbiter. Each dead DNS server costs 5 s.
pub const ARBITER_RESOLVED_WITHIN: Duration = Duration::from_secs(15);

/// How often each director reads the spare's record, and how soon it repeats a failed read.
pub const ARBITER_READ_INTERVAL: Duration = Duration::from_secs(5);
pub const ARBITER_RETRY_AFTER: Duration = Duration::from_secs(1);

/// The time for a read of the record. A slower arbiter counts as failing.
pub const ARBITER_CALL_WITHIN: Duration = Duration::from_secs(3);

/// The time for a call that writes, that tests the store, or that may need a new connection.
pub const SLOW_ARBITER_CALL_WITHIN: Duration = Duration::from_secs(8);

/// How often a director checks that its arbiter still takes writes, and the pauses after failed checks.
pub const ARBITER_CHECK_INTERVAL: Duration = Duration::from_secs(180);
pub const ARBITER_CHECK_RETRY: Backoff =
    Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// The time for a claim, which is worth waiting for, and the pauses before further claims.
pub const CLAIM_WITHIN: Duration = Duration::from_secs(15);
pub const CLAIM_RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));

/// How long Raft must be unable to commit, at least, before a director claims the spare vote.
pub const CLAIM_WITHOUT_COMMITS_AFTER: Duration = Duration::from_secs(2);

/// How many ttls longer the worse director waits before its claim.
pub const CLAIM_DELAY_TTLS: u32 = 2;

/// For how many ttls a winner keeps the spare vote. A grant that followed the change of the voters
/// would have to wait for that change to be cleared.
pub const WINNER_GRANTS_WITHIN_TTLS: u32 = 2;

/// How often a stopping member checks whether the quorum still needs it.
pub const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A holder that fails to act on a log entry keeps its lease for this many ttls.
pub const GRACE_TTLS: u32 = 4;

/// How long a new member may be out of contact before it counts as unreachable.
pub const JOINS_WITHIN: Duration = Duration::from_secs(30);

/// A starting member has at least this long to catch up with the log before it counts as stuck.
pub const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(10);

/// The shortest and the longest probation of a director that missed a grant, in ttls.
pub const PROBATION_TTLS: (u32, u32) = (8, 512);

/// How long a sign must last before it counts against a holder: its own time `least`, or the ttl if
/// that is longer.
///
/// The ttl is the operator's word on how long a machine may pause. To a holder, the pause of others
/// looks like a dead link, gateway or real server, and their last reports still look well. So every
/// timer that depends on another machine, and that can cost a holder its VIPs, follows this rule.
#[must_use]
pub fn time_to_blame(least: Duration, ttl: Duration) -> Duration {
    least.max(ttl)
}

/// [`time_to_blame`] for probes that are `interval` apart: how many must fail in a row, so that
/// this time lies between the first and the last.
#[must_use]
pub fn failures_to_blame(least: u32, interval: Duration, ttl: Duration) -> u32 {
    let time = time_to_blame(interval * least.saturating_sub(1), ttl);
    u32::try_from(time.as_nanos().div_ceil(interval.as_nanos()) + 1).unwrap_or(u32::MAX)
}

/// How long a new address waits for its services. On a busy machine `nft` can need a second.
#[must_use]
pub fn services_within(ttl: Duration) -> Duration {
    ttl.max(Duration::from_secs(1)) * 2
}

/// A director that is late again within [`LATE_REPORT_INTERVAL`] keeps its lease. If another director
/// could have served, its addresses wait this many times [`services_within`].
pub const SLOW_SERVICES_WAITS: u32 = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_ttl_adds_failures() {
        let hellos =
            |ms| failures_to_blame(HELLO_ROUNDS, HELLO_INTERVAL, Duration::from_millis(ms));
        assert_eq!([30, 560, 1600, 1601, 3000, 600_000].map(hellos), [5, 5, 5, 6, 9, 1501]);
    }

    #[test]
    fn the_manual_has_the_same_values() {
        let page = concat!(
            include_str!("../../../../docs/reference/placement.md"),
            include_str!("../../../../docs/reference/problems.md"),
            include_str!("../../../../docs/reference/cloud.md"),
            include_str!("../../../../docs/contributors/SPECIFICATION.md")
        );
        let s = |span: Duration| span.as_secs();
        let minutes = |span: Duration| span.as_secs() / 60;
        for text in [
            format!("at most {} s", s(CHECKED_WITHIN)),
            format!("admitted less than {} s ago", s(JOINS_WITHIN)),
            format!("eligible for {} s", s(BALANCE_AFTER)),
            format!("wait up to {} s for that copy", s(COPIED_FOR_MOVE_WITHIN)),
            format!("a balancing move up to {} s", s(COPIED_FOR_FAILBACK_WITHIN)),
            format!("{} ms after the holder's failure", FAILURE_SHOWS_WITHIN.as_millis()),
            format!("{} s after the other director's", RECOVERY_SHOWS_WITHIN.as_secs_f64()),
            format!("stays free for {} s", s(YIELD_SETTLES)),
            format!("two probes every {} ms", YIELD_PROBE_INTERVAL.as_millis()),
            format!("waits {} ms for an answer", YIELD_REPLY_WITHIN.as_millis()),
            format!("silent for {FOREIGN_ELECTION_INTERVALS} advert intervals"),
            format!("or after {} s", s(AGREES_WITHIN)),
            format!("That wait ends {} s after the move was due", s(AGREES_WITHIN)),
            format!("| lost link probes | {} s", s(HELLO_INTERVAL * HELLO_ROUNDS)),
            format!("{} s, doubling up to {} s", s(BIND_RETRY.first), s(BIND_RETRY.longest)),
            format!(
                "{} min, doubling up to {} min",
                minutes(HOLDER_RETRY.first),
                minutes(HOLDER_RETRY.longest)
            ),
            format!("every {} s", s(SERVICE_PROBE_INTERVAL)),
            format!("forwarding is off | {} s", s(SETTINGS_POLL_INTERVAL)),
            format!("another member's fence | {} s", s(SCAN_INTERVAL)),
            format!("once in {} min", minutes(LATE_REPORT_INTERVAL)),
            format!("twice in {} s", s(DISPLACEMENT_LASTS)),
            format!("in its first {} s", s(NEW_FAULT_FOR)),
            format!("{CLIENT_FAILURES} failed probes, {} ms apart", CLIENT_ROUND.as_millis()),
            format!("has passed for {} s", s(CLIENT_STEADY_AFTER)),
            format!("after {} min if no member", minutes(CLIENT_UNCHECKED_FOR)),
            format!(
                "{} s, doubling up to {} min",
                s(CLIENT_ROUND_WAIT.first),
                minutes(CLIENT_ROUND_WAIT.longest)
            ),
            format!(
                "{} min, doubling up to {} min",
                minutes(CLIENT_RETURN_WAIT.first),
                minutes(CLIENT_RETURN_WAIT.longest)
            ),
            format!("for another {} min", minutes(CLOUD_DOUBT_LASTS)),
            format!("have failed for {} s", s(CLOUD_FAILS_AFTER)),
            format!("is waited out for {} s", s(CLOUD_BUSY_FAILS_AFTER)),
            format!("missed it for {} s", s(CLOUD_LOST_AFTER)),
            format!("the API alone after {} s", s(CLOUD_ARRIVES_WITHIN)),
            format!("unconfirmed for {} s", s(CLOUD_CONFIRMS_WITHIN)),
            format!(
                "after {} s, or {} min by hand",
                s(SWITCH_WITHIN),
                minutes(SWITCH_BY_HAND_WITHIN)
            ),
            format!("Disabling may take {} s", s(SYSTEMCTL_WITHIN)),
            format!("keepalived has exited, or after {} s", s(KEEPALIVED_EXITS_WITHIN)),
            format!("{GRACE_TTLS} ttls without progress"),
            format!("{} ttls, doubling up to {}", PROBATION_TTLS.0, PROBATION_TTLS.1),
            format!("at least {} s", s(services_within(Duration::ZERO))),
            format!("at least {} s", s(services_within(Duration::ZERO) * SLOW_SERVICES_WAITS)),
        ] {
            assert!(page.contains(&text), "the rules of placement lack {text:?}");
        }
        let text = format!("given up after {} s", s(GIVE_UP_VOTE_WITHIN));
        assert!(
            include_str!("../../../../docs/reference/cluster-file.md").contains(&text),
            "{text}"
        );
    }

    #[test]
    fn the_specification_has_the_times_of_the_spare_vote() {
        let page = include_str!("../../../../docs/contributors/SPECIFICATION.md");
        let s = |span: Duration| span.as_secs();
        for text in [
            format!("in contact for {} s", s(ARM_AFTER.first)),
            format!(
                "up to {} s, and is reset {} s",
                s(ARM_AFTER.longest),
                s(ARMINGS_FORGOTTEN_AFTER)
            ),
            format!(
                "a new name after {} s, doubling up to {} s",
                s(OPEN_RETRY.first),
                s(OPEN_RETRY.longest)
            ),
            format!("again after {} s", s(DELETE_AGAIN_AFTER)),
            format!("has been armed for {} s", s(FAILBACK_ARMED_FOR)),
            format!("{} s after its return", s(FAILBACK_WITHIN)),
            format!("unable to commit for {} s", s(CLAIM_WITHOUT_COMMITS_AFTER)),
            format!("waits {CLAIM_DELAY_TTLS} ttls more"),
            format!("A claim may take {} s", s(CLAIM_WITHIN)),
            format!("repeated at least every {} s", s(CLAIM_RETRY.longest)),
            format!("{WINNER_GRANTS_WITHIN_TTLS} ttls after its win"),
            format!("reads the record every {} s", s(ARBITER_READ_INTERVAL)),
            format!("A read may take {} s", s(ARBITER_CALL_WITHIN)),
            format!("failed read is repeated after {} s", s(ARBITER_RETRY_AFTER)),
        ] {
            assert!(page.contains(&text), "the specification lacks {text:?}");
        }
    }
}
