//! The last step of taking an instance in a cloud: read where its addresses are, attach them,
//! confirm that, and keep reading. Nothing is ever detached.
//!
//! No provider lets a call depend on an epoch, so a former holder's call can arrive late. The next
//! reads find that, and the holder attaches the addresses again.

mod access;
mod call;
mod intervals;
mod phase;
#[cfg(test)]
mod tests;

use std::time::Duration;

use leasehold_model::{AttachmentStatus, Backoff, BootNanos, Condition, Epoch, Problem};

use access::Access;
pub use call::{Call, Fault, Location, Outcome};
pub use intervals::Intervals;
use phase::{Attached, Attaching, FIRST_QUICK_READ, FIRST_RETRY, Phase};

/// Members that return cause quick reads at most once in this many intervals.
const INTERVALS_PER_RETURN: u32 = 200;

/// See [`AttachmentStatus::is_settled`].
const SETTLES_AFTER: Duration = Duration::from_secs(5);

/// The state of one instance on one director. One call runs at a time.
#[derive(Debug, Default)]
pub struct Attachment {
    phase: Phase,
    access: Access,
    status: AttachmentStatus,
    intervals: Intervals,
    /// The number of requests that a read takes.
    pages: u32,
    read_at: BootNanos,
    test_at: BootNanos,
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
        if self.lease() == lease {
            return;
        }
        let Some(epoch) = lease else {
            self.phase = Phase::Standby;
            return self.access.handle_lease_end(now);
        };
        (self.phase, self.read_at) = match self.status.confirms(epoch) {
            true => (Phase::Attached(Attached::new(epoch, false, now)), self.read_at),
            false => (Phase::Attaching(Attaching::new(epoch, now)), now),
        };
        self.handle_intervals(self.intervals, now);
    }

    /// Something has changed on which the test depends.
    pub fn repeat_test(&mut self, now: BootNanos) {
        self.test_at = now;
    }

    /// A member is heard again. If it was frozen, it may now finish a call.
    pub fn handle_member_back(&mut self, now: BootNanos) {
        let quiet_until = now.after(self.interval_of(Call::Read) * INTERVALS_PER_RETURN);
        if let Phase::Attached(attached) = &mut self.phase
            && now >= attached.ignores_returns_until
        {
            (attached.ignores_returns_until, attached.quick_reads) = (quiet_until, 0);
            self.read_at = self.read_at.min(now.after(FIRST_QUICK_READ));
        }
    }

    /// Returns whether the holder has lost its confirmed addresses.
    pub fn handle_outcome(
        &mut self,
        call: Call,
        outcome: Outcome,
        begun: BootNanos,
        now: BootNanos,
    ) -> bool {
        if let (Phase::Attached(attached), Call::Attach) = (&mut self.phase, call) {
            (attached.has_called, attached.attach_at) = (true, None);
            return false;
        }
        if self.lease().is_none() && !matches!(outcome, Outcome::Failed(_)) {
            self.access.expire(now);
        }
        let has_read = matches!(outcome, Outcome::Read(..));
        match outcome {
            Outcome::Read(location, pages) => {
                self.pages = pages;
                self.access.handle_success(call, self.interval_of(Call::Test), now);
                self.handle_read(location, now);
            }
            Outcome::Accepted => self.handle_progress(true, now),
            Outcome::Queued => self.handle_progress(false, now),
            Outcome::Tested(warning) => {
                self.access.handle_success(call, self.interval_of(call), now);
                self.access.warning = warning;
                (self.status.is_tested, self.test_at) = (true, now.after(self.interval_of(call)));
            }
            Outcome::Failed(fault) => self.handle_failure(call, fault, now.since(begun), now),
        }
        let Phase::Attached(attached) = &self.phase else { return false };
        self.status.is_settled |= now.since(attached.since) >= SETTLES_AFTER;
        let epoch = attached.epoch;
        let is_lost = has_read && attached.is_lost(now);
        if is_lost {
            (self.phase, self.read_at) = (Phase::Attaching(Attaching::new(epoch, now)), now);
            self.set_status(Some(epoch), false);
        }
        is_lost
    }

    /// The next call, and when to begin it.
    #[must_use]
    pub fn next_call(&self) -> (Call, BootNanos) {
        let can_read = !self.access.failures.contains_key(&Call::Read);
        let other = match &self.phase {
            Phase::Attaching(attaching) => attaching.attach_at.map(|at| (Call::Attach, at)),
            Phase::Attached(Attached { attach_at: Some(at), .. }) => Some((Call::Attach, *at)),
            Phase::Standby | Phase::Attached(_) => can_read.then_some((Call::Test, self.test_at)),
        };
        other.filter(|(_, at)| *at < self.read_at).unwrap_or((Call::Read, self.read_at))
    }

    #[must_use]
    pub fn status(&self) -> AttachmentStatus {
        self.status
    }

    /// The leader raises the severity of a failure if another director has the addresses.
    #[must_use]
    pub fn condition(&self) -> Option<Condition> {
        self.access.condition(&self.phase, self.interval_of(Call::Test))
    }

    fn handle_read(&mut self, location: Location, now: BootNanos) {
        let interval = self.interval_of(Call::Read);
        let has_any = location != Location::Elsewhere;
        self.read_at = now.after(interval);
        match &mut self.phase {
            Phase::Standby => {
                if !location.has_all() || self.status.epoch.is_none() {
                    self.set_status(has_any.then(|| self.status.epoch.unwrap_or_default()), false);
                }
            }
            Phase::Attaching(attaching) if attaching.is_confirmed_by(location, now) => {
                let has_called = attaching.accepted.is_some();
                self.phase = Phase::Attached(Attached::new(attaching.epoch, has_called, now));
                self.set_status(self.lease(), true);
                self.access.failures.remove(&Call::Attach);
                self.access.failed_leases = 0;
                self.handle_read(location, now);
            }
            Phase::Attaching(attaching) => {
                attaching.attach_at = attaching.must_attach(location, now).then_some(now);
                if attaching.attach_at.is_none() {
                    self.read_at = attaching.retry_at(interval, now);
                }
                let epoch = (has_any || attaching.may_arrive(now)).then_some(attaching.epoch);
                self.set_status(epoch, false);
            }
            Phase::Attached(own) => {
                self.read_at = now.after(own.handle_read(location, interval, now))
            }
        }
    }

    fn handle_progress(&mut self, is_complete: bool, now: BootNanos) {
        let Phase::Attaching(attaching) = &mut self.phase else { return };
        // A call that has to be repeated proves nothing by being accepted.
        if attaching.accepted.is_none() {
            attaching.since = now;
            self.access.failures.retain(|call, _| *call == Call::Test);
        }
        attaching.attach_at = (!is_complete).then(|| now.after(FIRST_RETRY));
        if !is_complete {
            return;
        }
        (attaching.accepted, self.read_at) = (Some(now), now);
        if attaching.may_arrive(now) {
            return self.set_status(self.lease(), false);
        }
        let why = "the provider accepts the call, but does not attach the addresses";
        let fault = Fault::new(Problem::new(why, "check whether another program moves them"));
        self.access.handle_failure((Call::Attach, fault), &self.phase, Duration::ZERO, now);
    }

    fn handle_failure(&mut self, call: Call, fault: Fault, took: Duration, now: BootNanos) {
        let interval = self.interval_of(call);
        let is_busy = fault.is_busy;
        let retries = self.access.handle_failure((call, fault), &self.phase, took, now);
        let retry_at = now.after(Backoff::new(FIRST_RETRY, interval).delay(retries));
        match &mut self.phase {
            Phase::Standby | Phase::Attached(_) if call == Call::Test => self.test_at = retry_at,
            Phase::Standby | Phase::Attached(_) => self.read_at = retry_at,
            // The call may have taken effect, so a read comes before the next try.
            Phase::Attaching(own) if !is_busy => (own.attach_at, self.read_at) = (None, retry_at),
            // Under a rate limit, the next request that passes has to be the one that attaches.
            Phase::Attaching(own) if call == Call::Attach || own.accepted.is_none() => {
                own.attach_at = Some(own.retry_at(interval / 2, now));
                if call == Call::Read {
                    self.read_at = now.after(interval);
                }
            }
            Phase::Attaching(own) => self.read_at = own.retry_at(interval, now),
        }
    }

    fn set_status(&mut self, epoch: Option<Epoch>, is_confirmed: bool) {
        self.status = AttachmentStatus { epoch, is_confirmed, is_settled: false, ..self.status };
    }

    fn lease(&self) -> Option<Epoch> {
        match &self.phase {
            Phase::Standby => None,
            Phase::Attaching(attaching) => Some(attaching.epoch),
            Phase::Attached(attached) => Some(attached.epoch),
        }
    }

    fn interval_of(&self, call: Call) -> Duration {
        let is_holders = self.lease().is_some() && call != Call::Test;
        (if is_holders { self.intervals.read } else { self.intervals.test }) * self.pages.max(1)
    }
}
