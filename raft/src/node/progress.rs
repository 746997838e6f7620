//! Detects a leader whose log has stalled.
//!
//! Heartbeats need no disk, so a leader with a stalled disk could confirm its leadership for ever
//! and commit nothing. No VIP would move again. So if an entry stays unwritten or unapplied for
//! longer than an election timeout, the leader stops confirming and the policy picks another.

use std::future::Future;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Raft;
use super::settings::STORE_LIMIT;

/// What the oldest pending entry is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Stall {
    #[error("the leader's disk has not written a log entry in time")]
    Disk,
    #[error("no majority has stored a log entry in time; check the network and the other members")]
    Peers,
    #[error(
        "the leader has not applied a committed entry in time; check the load on the leader's \
         host"
    )]
    Applying,
}

/// The oldest entry that is known to be unwritten or unapplied: its index, and when it began to
/// wait.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OldestPending(Option<(u64, Instant)>);

impl OldestPending {
    /// The log ends at `last`, and is written and applied up to `done`.
    fn handle_progress(&mut self, last: Option<u64>, done: Option<u64>, now: Instant) {
        self.0 = match (self.0, last) {
            // The entry may also be gone, because a new leader can truncate this node's log.
            (Some((index, since)), Some(last)) if done < Some(index) && index <= last => {
                Some((index, since))
            }
            (_, Some(last)) if done < Some(last) => Some((last, now)),
            (Some(_) | None, Some(_) | None) => None,
        };
    }

    fn deadline(&self, limit: Duration) -> Option<Instant> {
        self.0.map(|(_, since)| since + limit)
    }

    fn cause(&self, on_disk: Option<u64>, committed: Option<u64>) -> Stall {
        match self.0.map(|(index, _)| index) {
            waiting if on_disk < waiting => Stall::Disk,
            waiting if committed < waiting => Stall::Peers,
            _ => Stall::Applying,
        }
    }

    fn is_overdue(&self, limit: Duration, now: Instant) -> bool {
        self.deadline(limit).is_some_and(|deadline| now >= deadline)
    }
}

/// Returns a receiver that reports whether the log is stalled, and the task that updates it.
pub(super) fn watch(
    raft: &Raft,
) -> (watch::Receiver<Option<Stall>>, impl Future<Output = ()> + Send + 'static + use<>) {
    let (stalled, seen) = watch::channel(None);
    (seen, follow(raft.clone(), STORE_LIMIT, stalled))
}

async fn follow(raft: Raft, limit: Duration, stalled: watch::Sender<Option<Stall>>) {
    let mut metrics = raft.data_metrics();
    let mut written = raft.watch_log_progress();
    let mut oldest = OldestPending::default();
    let mut on_disk = None;
    let mut led = None;
    loop {
        let [last, committed, applied] = {
            let metrics = metrics.borrow_and_update();
            [metrics.last_log, metrics.local_committed, metrics.last_applied]
                .map(|id| Some(id?.index))
        };
        // A write of only the vote carries no log id, so keep the previous index.
        if let Some(id) = written.get().and_then(|point| point.last_log_id) {
            on_disk = Some(id.index);
        }
        let now = Instant::now();
        // Only time spent waiting during this node's current leadership counts as a stall. Waiting
        // is normal on a follower, and just after an election.
        let term = leads(&raft);
        if term != led {
            led = term;
            oldest = OldestPending::default();
        }
        if led.is_some() {
            oldest.handle_progress(last, applied.min(on_disk), now);
        }
        let overdue = oldest.is_overdue(limit, now);
        let stall = overdue.then(|| oldest.cause(on_disk, committed));
        if stalled.send_if_modified(|is| std::mem::replace(is, stall) != stall)
            && let Some(why) = stall
        {
            tracing::error!("the Raft log is stalled: {why}");
        }
        let wake = if overdue { Some(now + limit) } else { oldest.deadline(limit) };
        tokio::select! {
            changed = metrics.changed() => if changed.is_err() { return },
            changed = written.changed() => if changed.is_err() { return },
            () = at(wake) => {}
        }
    }
}

/// The current term, if this node is the leader.
fn leads(raft: &Raft) -> Option<u64> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let leads = metrics.state == ServerState::Leader && metrics.current_leader == Some(metrics.id);
    leads.then_some(metrics.vote.leader_id.term)
}

async fn at(instant: Option<Instant>) {
    match instant {
        Some(instant) => tokio::time::sleep_until(instant).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_millis(100);

    #[test]
    fn an_entry_is_overdue_only_after_the_limit() {
        let start = Instant::now();
        let mut oldest = OldestPending::default();
        oldest.handle_progress(Some(5), Some(5), start);
        assert!(!oldest.is_overdue(LIMIT, start + LIMIT * 10));
        oldest.handle_progress(Some(6), Some(5), start);
        assert!(!oldest.is_overdue(LIMIT, start + LIMIT / 2));
        assert!(oldest.is_overdue(LIMIT, start + LIMIT));
    }

    #[test]
    fn a_log_that_moves_is_never_overdue() {
        let start = Instant::now();
        let mut oldest = OldestPending::default();
        for step in 0..100_u32 {
            let now = start + LIMIT / 2 * step;
            oldest.handle_progress(Some(u64::from(step) + 2), Some(u64::from(step)), now);
            assert!(!oldest.is_overdue(LIMIT, now), "at step {step}");
        }
    }

    #[test]
    fn a_truncated_entry_is_not_waited_for() {
        let start = Instant::now();
        let mut oldest = OldestPending::default();
        oldest.handle_progress(Some(9), Some(5), start);
        oldest.handle_progress(Some(6), Some(6), start + LIMIT);
        assert!(!oldest.is_overdue(LIMIT, start + LIMIT * 2));
    }

    #[test]
    fn the_disk_is_the_cause_only_for_an_unwritten_entry() {
        let oldest = OldestPending(Some((6, Instant::now())));
        assert_eq!(oldest.cause(Some(5), Some(6)), Stall::Disk);
        assert_eq!(oldest.cause(Some(6), Some(5)), Stall::Peers);
        assert_eq!(oldest.cause(Some(6), Some(6)), Stall::Applying);
    }

    #[test]
    fn newer_entries_do_not_hide_an_old_one() {
        let start = Instant::now();
        let mut oldest = OldestPending::default();
        oldest.handle_progress(Some(6), Some(5), start);
        oldest.handle_progress(Some(9), Some(5), start + LIMIT / 2);
        assert!(oldest.is_overdue(LIMIT, start + LIMIT));
    }
}
