//! Checks that a failed real server costs no new request, that a dead one's clients are told, and that
//! all other connections live.

use super::{Judged, Run, Violation, ms, plural};
use crate::history::{Fate, Nanos, RealServerFault, RealServerTrial};

const SECOND: Nanos = 1_000_000_000;
const TOLD_WITHIN: Nanos = 15 * SECOND;
const UDP_MOVES_WITHIN: Nanos = 4 * SECOND;

/// With direct routing, a closed port's refusals do not pass the director.
const DIRECT_REFUSALS_WITHIN: Nanos = 2 * SECOND;

/// What a busy host may add to each limit in a chaos run.
const BUSY_HOST: Nanos = 3 * SECOND;

pub(super) fn judge(run: &Run) -> Judged {
    let all = &run.observations.real_servers;
    let judged: Vec<&RealServerTrial> = all.iter().filter(|trial| !trial.has_vip_moved).collect();
    if all.is_empty() {
        return Judged::nothing("no real server failed");
    } else if judged.is_empty() {
        return Judged::nothing("the VIP moved during every fault of a real server");
    }
    let violations = judged.iter().flat_map(|trial| {
        let found = broken_promises(trial, false, BUSY_HOST);
        found.into_iter().map(|what| Violation::new(trial.at_ns, what))
    });
    let requests = judged.iter().map(|trial| trial.requests);
    let note = format!(
        "{}, and {} excused by a move; {}; longest wait: {}",
        plural(judged.len(), "fault"),
        all.len() - judged.len(),
        plural(requests.clone().map(|some| some.count).sum::<usize>(), "request"),
        ms(requests.map(|some| some.longest_wait_ns).max().unwrap_or(0))
    );
    Judged::by(violations.collect(), &[], vec![note])
}

/// Describes each promise that `trial` has broken, allowing `slack_ns` beyond each time limit.
pub(crate) fn broken_promises(
    trial: &RealServerTrial,
    is_direct: bool,
    slack_ns: Nanos,
) -> Vec<String> {
    let RealServerTrial { fault, at_ns, requests, .. } = *trial;
    let is_within = |time_ns: Nanos, limit_ns| time_ns.saturating_sub(at_ns) <= limit_ns + slack_ns;
    let (closes_port, ends_connections) = match fault {
        RealServerFault::Stop | RealServerFault::Restart => (true, true),
        RealServerFault::GracefulStop => (true, false),
        RealServerFault::PowerLoss => (false, true),
        RealServerFault::Pause => (false, false),
    };
    let mut found = Vec::new();
    let is_allowed =
        |last_ns| is_direct && closes_port && is_within(last_ns, DIRECT_REFUSALS_WITHIN);
    if !requests.last_failed_ns.is_none_or(is_allowed) {
        found.push(format!("{} of {} requests failed", requests.failed, requests.count));
    }
    if !trial.udp.is_some_and(|reply| is_within(reply.at_ns, UDP_MOVES_WITHIN)) {
        found.push(format!("the UDP flow had no reply for {}", ms(UDP_MOVES_WITHIN + slack_ns)));
    }
    let servers =
        [("failed", trial.connections, ends_connections), ("healthy", trial.bystanders, false)];
    for (server, fates, must_end) in servers {
        for (client, fate) in ["waiting", "sending", "downloading"].into_iter().zip(fates) {
            let what = match fate {
                Fate::Lived if !must_end => continue,
                Fate::Ended(time_ns) if must_end && is_within(time_ns, TOLD_WITHIN) => continue,
                Fate::Lived => "was still answered".to_owned(),
                Fate::Ended(time_ns) => {
                    format!("had an error after {}", ms(time_ns.saturating_sub(at_ns)))
                }
                Fate::Hung => format!("still hung after {}", ms(trial.watched_ns)),
            };
            found.push(format!("the {server} server's {client} client {what}"));
        }
    }
    found.iter().map(|what| format!("{}: {what}", fault.name())).collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::check::{Doubt, Verdict};
    use crate::history::RealServerFault::{GracefulStop, Pause, PowerLoss, Restart, Stop};
    use crate::history::{Observations, Requests, UdpReply};

    const FAULT_AT: Nanos = 100 * SECOND;

    fn trial(fault: RealServerFault, waiting: Fate, others: Fate) -> RealServerTrial {
        RealServerTrial {
            fault,
            at_ns: FAULT_AT,
            udp: Some(UdpReply { at_ns: FAULT_AT + SECOND, is_from_other_server: true }),
            connections: [waiting, others, others],
            ..RealServerTrial::default()
        }
    }

    fn ended(seconds: u64) -> Fate {
        Fate::Ended(FAULT_AT + seconds * SECOND)
    }

    fn failing_until(seconds: u64, trial: RealServerTrial) -> RealServerTrial {
        let last_failed_ns = Some(FAULT_AT + seconds * SECOND);
        let requests = Requests { count: 9, failed: 1, last_failed_ns, longest_wait_ns: 0 };
        RealServerTrial { requests, ..trial }
    }

    fn judged(real_servers: Vec<RealServerTrial>) -> Judged {
        let written = Observations { real_servers, ..Observations::default() };
        judge(&run(Vec::new(), Observations::from_lines(&written.to_lines()).unwrap()))
    }

    #[test]
    fn told_clients_of_a_dead_server_and_living_ones_of_a_paused_server_are_valid() {
        let ending = [Stop, Restart, PowerLoss].map(|fault| trial(fault, ended(18), ended(0)));
        let living = [GracefulStop, Pause].map(|fault| trial(fault, Fate::Lived, Fate::Lived));
        assert_eq!(judged([&ending[..], &living].concat()).verdict, Verdict::Valid);
    }

    #[test]
    fn each_broken_promise_is_a_violation() {
        let paused = || trial(Pause, Fate::Lived, Fate::Lived);
        let late = UdpReply { at_ns: FAULT_AT + 8 * SECOND, is_from_other_server: true };
        for (trial, text) in [
            (trial(PowerLoss, Fate::Hung, ended(13)), "waiting client still hung"),
            (trial(PowerLoss, ended(19), ended(13)), "error after 19000.0 ms"),
            (trial(Pause, ended(3), Fate::Lived), "failed server's waiting client had an error"),
            (trial(GracefulStop, Fate::Hung, Fate::Lived), "still hung"),
            (failing_until(0, paused()), "1 of 9 requests failed"),
            (RealServerTrial { udp: None, ..paused() }, "UDP"),
            (RealServerTrial { udp: Some(late), ..paused() }, "UDP"),
            (
                RealServerTrial { bystanders: [Fate::Lived, ended(1), Fate::Lived], ..paused() },
                "healthy server's sending client",
            ),
        ] {
            let judged = judged(vec![trial]);
            assert!(matches!(violations(&judged), [only] if only.what.contains(text)), "{text}");
        }
    }

    #[test]
    fn a_move_excuses_only_its_own_trial_and_is_never_valid() {
        let hung = trial(PowerLoss, Fate::Hung, ended(13));
        let moved = RealServerTrial { has_vip_moved: true, ..hung.clone() };
        let verdict = judged(vec![moved.clone()]).verdict;
        assert!(matches!(verdict, Verdict::Unknown(Doubt::NothingToJudge(_))));
        assert_eq!(violations(&judged(vec![moved, hung])).len(), 1);
    }

    #[test]
    fn direct_routing_may_lose_requests_only_briefly_and_only_to_a_closed_port() {
        let is_kept = |fault, seconds| {
            let trial = failing_until(seconds, trial(fault, ended(1), ended(1)));
            broken_promises(&trial, true, 0).is_empty()
        };
        assert!(is_kept(Stop, 1) && !is_kept(Stop, 3) && !is_kept(PowerLoss, 1));
    }
}
