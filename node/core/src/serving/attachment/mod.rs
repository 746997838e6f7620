//! The last step of taking an instance in a cloud: read where its addresses are, attach them,
//! confirm that, and keep reading. Nothing is ever detached.
//!
//! No provider lets a call depend on an epoch, so a former holder's call can arrive late. The next
//! read finds that, and the holder attaches the addresses again.
//!
//! A standby reads too, and so knows whether it has access. Directors learn of a provider's outage,
//! and of its end, at different times. So that this moves no VIP, a holder that has the addresses
//! ranks lower only once every standby has tried too, and a standby that recovers ranks lower until
//! the holder has.

mod intervals;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::{AttachmentStatus, Backoff, BootNanos, Code, Condition, Epoch, Severity};

use crate::timers::{CLOUD_CONFIRMS_WITHIN, CLOUD_DOUBT_LASTS, CLOUD_FAILS_AFTER, HOLDER_RETRY};

pub use intervals::Intervals;

/// The first pause after a failure, or after a read that does not confirm yet.
const FIRST_RETRY: Duration = Duration::from_millis(250);

/// The first pause between reads while a late call is likely. It doubles up to the usual interval.
const FIRST_QUICK_READ: Duration = Duration::from_secs(1);

/// Members that return cause quick reads at most once in this many intervals.
const INTERVALS_PER_RETURN: u32 = 200;

/// An accepted call is repeated after this time, because a late call may have undone it.
const REPEAT_AFTER: Duration = Duration::from_secs(3);

/// See [`AttachmentStatus::is_settled`].
const SETTLES_AFTER: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Call {
    /// Asks where the addresses are.
    Read,
    /// Moves the addresses here.
    Attach,
    /// Tests the right to attach, as far as the provider allows that without a change.
    Test,
}

/// Where an instance's addresses are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Location {
    Here,
    PartlyHere,
    #[default]
    Elsewhere,
}

impl Location {
    #[must_use]
    pub fn of(missing: usize, total: usize) -> Self {
        match missing {
            0 => Self::Here,
            _ if missing < total => Self::PartlyHere,
            _ => Self::Elsewhere,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The result of [`Call::Read`], and the number of pages that it took.
    Read {
        location: Location,
        pages: u32,
    },
    Done,
    Failed(String),
}

/// Consecutive failures of one kind of call.
#[derive(Debug)]
struct Failure {
    why: String,
    count: u32,
    first: BootNanos,
    last: BootNanos,
    longest_call: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Accepted {
    first: BootNanos,
    last: BootNanos,
}

/// The state of one instance on one director. One call runs at a time.
#[derive(Debug, Default)]
pub struct Attachment {
    intervals: Intervals,
    pages: u32,
    /// The result of the last read.
    location: Location,
    lease: Option<Epoch>,
    status: AttachmentStatus,
    read_at: BootNanos,
    test_at: BootNanos,
    must_attach: bool,
    /// When the provider accepted the calls that are not confirmed yet.
    accepted: Option<Accepted>,
    unconfirmed_reads: u32,
    confirmed_at: BootNanos,
    quick_reads: u32,
    ignores_returns_until: BootNanos,
    failures: BTreeMap<Call, Failure>,
    /// How many leases in a row have ended while attaching failed.
    failed_leases: u32,
    /// Until when those failures count against this director.
    doubted_until: Option<BootNanos>,
    recovering_until: Option<BootNanos>,
}

impl Attachment {
    /// Continues after a restart, or with new settings. The addresses are still where they were.
    #[must_use]
    pub fn resume(status: AttachmentStatus) -> Self {
        Self { status: AttachmentStatus { is_tested: false, ..status }, ..Self::default() }
    }

    pub fn handle_intervals(&mut self, intervals: Intervals, now: BootNanos) {
        self.intervals = intervals;
        self.read_at = self.read_at.min(now.after(self.interval_of(Call::Read)));
        self.test_at = self.test_at.min(now.after(self.interval_of(Call::Test)));
    }

    /// `lease` is set while the group's lease is open and its VIPs are bound. If it changes, the
    /// caller must abandon the running call.
    pub fn handle_lease(&mut self, lease: Option<Epoch>, now: BootNanos) {
        if std::mem::replace(&mut self.lease, lease) == lease {
            return;
        }
        (self.must_attach, self.accepted, self.unconfirmed_reads) = (false, None, 0);
        if let Some(epoch) = lease {
            self.recovering_until = None;
            if !self.status.confirms(epoch) {
                (self.read_at, self.quick_reads) = (now, 0);
            }
            self.handle_intervals(self.intervals, now);
        } else if self.failures.get(&Call::Attach).is_some_and(Failure::is_lasting) {
            self.failed_leases = self.failed_leases.saturating_add(1);
            self.doubted_until = Some(now.after(self.attach_pause() + CLOUD_DOUBT_LASTS));
        } else {
            self.failures.remove(&Call::Attach);
        }
    }

    /// A member is heard again. If it was frozen, it may now finish a call.
    pub fn handle_member_back(&mut self, now: BootNanos) {
        if self.is_attached() && now >= self.ignores_returns_until {
            self.ignores_returns_until =
                now.after(self.interval_of(Call::Read) * INTERVALS_PER_RETURN);
            (self.read_at, self.quick_reads) = (self.read_at.min(now.after(FIRST_QUICK_READ)), 0);
        }
    }

    /// The next call, and when to begin it.
    #[must_use]
    pub fn next_call(&self) -> (Call, BootNanos) {
        let is_attaching = self.lease.is_some() && !self.is_attached();
        let may_test = !is_attaching && !self.failures.contains_key(&Call::Read);
        if self.must_attach {
            (Call::Attach, BootNanos::default())
        } else if may_test && self.test_at < self.read_at {
            (Call::Test, self.test_at)
        } else {
            (Call::Read, self.read_at)
        }
    }

    /// Returns whether the call found that the holder has lost its confirmed addresses.
    pub fn handle_outcome(
        &mut self,
        call: Call,
        outcome: Outcome,
        begun: BootNanos,
        now: BootNanos,
    ) -> bool {
        let was_attached = self.is_attached();
        self.must_attach = false;
        self.recovering_until.take_if(|until| *until <= now);
        self.doubted_until.take_if(|until| *until <= now);
        match outcome {
            Outcome::Failed(why) => self.record_failure(call, why, now.since(begun), now),
            Outcome::Read { location, pages } => {
                (self.location, self.pages) = (location, pages);
                self.end_failure(Call::Read, now);
                match self.lease {
                    Some(epoch) if location == Location::Here => self.confirm(epoch, now),
                    Some(_) => self.handle_missing(now),
                    None => self.handle_standby_read(now),
                }
            }
            Outcome::Done if call == Call::Attach => self.handle_accepted(now),
            Outcome::Done => {
                self.end_failure(call, now);
                (self.status.is_tested, self.test_at) = (true, now.after(self.interval_of(call)));
            }
        }
        self.status.is_settled =
            self.is_attached() && now.since(self.confirmed_at) >= SETTLES_AFTER;
        was_attached && !self.is_attached()
    }

    #[must_use]
    pub fn status(&self) -> AttachmentStatus {
        self.status
    }

    /// The leader raises the severity of a failure if another director has the addresses.
    #[must_use]
    pub fn condition(&self) -> Option<Condition> {
        let Some(failure) = self.failures.values().find(|failure| failure.is_lasting()) else {
            return self.doubt();
        };
        let may_be_common = self.is_attached() && failure.age() < self.all_try_within(failure);
        let severity = if may_be_common { Severity::Warning } else { Severity::Suspect };
        Some(Condition::new(Code::CloudFailed, &failure.why).with_severity(severity))
    }

    /// Whether the addresses are confirmed under the current lease.
    #[must_use]
    pub fn is_attached(&self) -> bool {
        self.lease.is_some_and(|epoch| self.status.confirms(epoch))
    }

    /// Why a standby whose calls pass may be no better than the holder.
    fn doubt(&self) -> Option<Condition> {
        let unattached = |why| Condition::new(Code::CloudAttachFailed, why);
        match (self.failed_leases, self.doubted_until, self.recovering_until) {
            _ if self.lease.is_some() => None,
            (2.., Some(_), _) => Some(
                unattached("it has failed to attach the addresses twice, so it is passed over")
                    .with_severity(Severity::Suspect),
            ),
            (.., Some(_)) => Some(Condition::new(
                Code::CloudRecovered,
                "it has just regained its access to the provider",
            )),
            (1, Some(_), None) => {
                Some(unattached("it failed to attach the addresses when it last held the instance"))
            }
            (2.., None, None) => Some(
                unattached("it has failed to attach the addresses twice, so it does not preempt")
                    .with_severity(Severity::Notice),
            ),
            (0 | 1, _, None) => None,
        }
    }

    /// Only a holder can try to attach, and each failed try is an outage.
    fn attach_pause(&self) -> Duration {
        HOLDER_RETRY.delay(self.failed_leases.saturating_sub(1))
    }

    fn interval_of(&self, call: Call) -> Duration {
        let is_holders = self.lease.is_some() && call != Call::Test;
        (if is_holders { self.intervals.read } else { self.intervals.test }) * self.pages.max(1)
    }

    /// The time within which every director reports a fault like this, or its end.
    fn all_try_within(&self, failure: &Failure) -> Duration {
        self.interval_of(Call::Test) + (CLOUD_FAILS_AFTER + failure.longest_call) * 2
    }

    fn confirm(&mut self, epoch: Epoch, now: BootNanos) {
        if !self.is_attached() {
            self.confirmed_at = now;
        }
        (self.status.epoch, self.status.is_confirmed) = (Some(epoch), true);
        (self.accepted, self.unconfirmed_reads, self.failed_leases) = (None, 0, 0);
        self.failures.remove(&Call::Attach);
        let pauses = Backoff::new(FIRST_QUICK_READ, self.interval_of(Call::Read));
        self.read_at = now.after(pauses.delay(self.quick_reads));
        self.quick_reads = self.quick_reads.saturating_add(1);
    }

    fn handle_missing(&mut self, now: BootNanos) {
        self.record_unconfirmed(now);
        self.must_attach = self.accepted.is_none_or(|at| now.since(at.last) >= REPEAT_AFTER);
        let pauses = Backoff::new(FIRST_RETRY, self.interval_of(Call::Read));
        self.read_at = now.after(pauses.delay(self.unconfirmed_reads));
        self.unconfirmed_reads = self.unconfirmed_reads.saturating_add(1);
    }

    fn handle_accepted(&mut self, now: BootNanos) {
        let first = self.accepted.map_or(now, |accepted| accepted.first);
        self.accepted = Some(Accepted { first, last: now });
        self.record_unconfirmed(now);
        if self.may_arrive(now) {
            self.failures.remove(&Call::Attach);
        } else {
            let why = "the provider accepts the call, but does not attach the addresses; check \
                       whether another program moves them";
            self.record_failure(Call::Attach, why.to_owned(), Duration::ZERO, now);
        }
        self.read_at = now;
    }

    fn handle_standby_read(&mut self, now: BootNanos) {
        if self.location != Location::Here || self.status.epoch.is_none() {
            self.record_unconfirmed(now);
        }
        self.read_at = now.after(self.interval_of(Call::Read));
        let pause = self.attach_pause();
        self.failures
            .retain(|call, failure| *call != Call::Attach || now.since(failure.last) < pause);
    }

    /// Whether an accepted call may still take effect.
    fn may_arrive(&self, now: BootNanos) -> bool {
        self.accepted.is_some_and(|at| now.since(at.first) < CLOUD_CONFIRMS_WITHIN)
    }

    fn record_unconfirmed(&mut self, now: BootNanos) {
        let epoch = match self.location {
            Location::Here | Location::PartlyHere => {
                Some(self.lease.or(self.status.epoch).unwrap_or_default())
            }
            Location::Elsewhere => self.lease.filter(|_| self.may_arrive(now)),
        };
        self.status =
            AttachmentStatus { epoch, is_confirmed: false, is_settled: false, ..self.status };
    }

    fn record_failure(&mut self, call: Call, why: String, took: Duration, now: BootNanos) {
        let (count, first, longest_call) = match self.failures.get(&call) {
            Some(known) => {
                (known.count.saturating_add(1), known.first, known.longest_call.max(took))
            }
            None => (1, now, took),
        };
        self.failures.insert(call, Failure { why, count, first, last: now, longest_call });
        let retry_at =
            now.after(Backoff::new(FIRST_RETRY, self.interval_of(call)).delay(count - 1));
        match call {
            // A call may take effect although it fails, so a read comes before the next try.
            Call::Read | Call::Attach => self.read_at = retry_at,
            Call::Test => self.test_at = retry_at,
        }
    }

    fn end_failure(&mut self, call: Call, now: BootNanos) {
        let ended = self.failures.remove(&call).filter(Failure::is_lasting);
        if let Some(failure) = ended.filter(|_| self.lease.is_none()) {
            self.recovering_until = Some(now.after(self.all_try_within(&failure)));
        }
    }
}

impl Failure {
    fn age(&self) -> Duration {
        self.last.since(self.first)
    }

    fn is_lasting(&self) -> bool {
        self.age() >= CLOUD_FAILS_AFTER
    }
}
