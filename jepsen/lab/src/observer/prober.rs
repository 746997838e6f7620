//! The observer's thread: on each tick it sends probes and collects the replies so far.

use std::net::IpAddr;
use std::sync::atomic::Ordering;

use nix::sys::time::TimeSpec;
use nix::time::{ClockId, ClockNanosleepFlags, clock_nanosleep};

use super::observation::{Announcement, Observation, Reply};
use super::{Settings, Shared};
use crate::{Result, now_ns};

/// A probing method: ARP and neighbour discovery, or ICMP echo.
pub(super) trait Medium: 'static {
    /// Probes `vip` and returns the send time; `None` if sending failed, as on a downed link.
    fn probe(&mut self, vip: IpAddr) -> Result<Option<u64>>;

    /// Appends the replies and announcements that have arrived since the last call.
    fn listen(&mut self, events: &mut Vec<(IpAddr, Event)>) -> Result<()>;

    /// How many frames the kernel dropped because they were not read in time.
    fn frames_lost(&self) -> u64;
}

/// A probe, reply or announcement for an address.
#[derive(Debug)]
pub(super) enum Event {
    Probed { sent_ns: u64 },
    Replied(Reply),
    Claimed(Announcement),
}

#[derive(Debug)]
pub(super) struct Prober<M> {
    settings: Settings,
    medium: M,
    /// The index of the next VIP to probe.
    next: usize,
    /// Events not yet written to the observation.
    unwritten: Vec<(IpAddr, Event)>,
}

impl<M: Medium> Prober<M> {
    pub(super) fn new(settings: Settings, medium: M) -> Prober<M> {
        Prober { settings, medium, next: 0, unwritten: Vec::new() }
    }

    pub(super) fn run(mut self, shared: &Shared) -> Result<()> {
        let interval_ns = self.settings.interval.as_nanos() as u64;
        let mut tick_ns = now_ns();
        while !shared.stopping.load(Ordering::Relaxed) {
            self.probe()?;
            self.medium.listen(&mut self.unwritten)?;
            // A slow reader may hold the lock; the next tick must not wait for it.
            if let Ok(mut seen) = shared.seen.try_lock() {
                self.write(&mut seen);
                shared.answered.notify_all();
            }
            // Skip missed ticks: a burst of late probes would add no information.
            tick_ns = (tick_ns + interval_ns).max(now_ns());
            sleep_until(tick_ns);
        }
        // Replies to the last probes may still be in flight.
        sleep_until(now_ns() + interval_ns);
        self.medium.listen(&mut self.unwritten)?;
        let mut seen = shared.seen();
        self.write(&mut seen);
        seen.ended_ns = now_ns();
        seen.frames_lost = self.medium.frames_lost();
        Ok(())
    }

    /// Sends this tick's probes.
    fn probe(&mut self) -> Result<()> {
        for _ in 0..self.settings.probes_per_tick.min(self.settings.vips.len()) {
            let vip = self.settings.vips[self.next];
            self.next = (self.next + 1) % self.settings.vips.len();
            if let Some(sent_ns) = self.medium.probe(vip)? {
                self.unwritten.push((vip, Event::Probed { sent_ns }));
            }
        }
        Ok(())
    }

    fn write(&mut self, seen: &mut Observation) {
        for (address, event) in self.unwritten.drain(..) {
            // Ignore addresses that are not observed.
            let Some(record) = seen.records.get_mut(&address) else { continue };
            match event {
                Event::Probed { sent_ns } => record.sent_ns.push(sent_ns),
                Event::Replied(answer) => record.replies.push(answer),
                Event::Claimed(claim) => record.claims.push(claim),
            }
        }
    }
}

/// Requests real-time priority, which keeps the ticks regular on a busy machine. Without that
/// priority, measurements are coarser but still correct, because actual send times are recorded.
pub(super) fn request_realtime_priority() {
    let thread = nix::unistd::gettid().to_string();
    let _ = crate::netns::run("chrt", &["-f", "-p", "1", &thread]);
}

pub(super) fn sleep_until(instant_ns: u64) {
    let instant =
        TimeSpec::new((instant_ns / 1_000_000_000) as i64, (instant_ns % 1_000_000_000) as i64);
    // If the sleep is interrupted, the tick comes early. The recorded times are still correct.
    let _ = clock_nanosleep(ClockId::CLOCK_BOOTTIME, ClockNanosleepFlags::TIMER_ABSTIME, &instant);
}
