//! A relay that delays, duplicates, reorders and drops frames between two ports of a bridge.
//!
//! The relay replaces netem, which not every kernel has. The bridge blocks the frames that enter at
//! one port. A thread reads each frame at that port, delays it, and sends it out of another port.
//! Frames keep the sender's offload header for checksums and segmentation, so the receiver gets the
//! same frames as without the relay.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use leasehold_random::Random;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{MsgFlags, recv, send};

use crate::fault::Cut;
use crate::observer::{link_address, packet_socket};
use crate::sys::{PacketOption, turn_on};
use crate::{Host, LabError, Mac, Result, now_ns};

/// The impairments that a relay applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Impairments {
    /// The minimum delay.
    pub delay: Duration,
    /// The maximum extra delay, random per frame. Frames are reordered if the jitter exceeds the
    /// time between two frames.
    pub jitter: Duration,
    /// The percentage of frames that are sent twice.
    pub repeated_percent: u8,
    /// The rate limit; frames that would queue for too long are dropped. 0: no limit.
    pub bytes_per_s: u64,
    /// The chance, per thousand, that a frame starts a burst of losses.
    pub burst_permille: u16,
    /// The mean number of frames lost in a burst, including the first.
    pub burst_frames: u16,
}

impl fmt::Display for Impairments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (least, most) = (self.delay.as_millis(), (self.delay + self.jitter).as_millis());
        let mut parts = Vec::new();
        if most > 0 {
            parts.push(format!("delay of {least} to {most} ms"));
        }
        if self.repeated_percent > 0 {
            parts.push(format!("{} % of frames sent twice", self.repeated_percent));
        }
        if self.bytes_per_s > 0 {
            parts.push(format!("at most {} bytes/s", self.bytes_per_s));
        }
        if self.burst_permille > 0 {
            let (rate, length) = (self.burst_permille, self.burst_frames);
            parts.push(format!("{rate} in 1000 frames start a burst of about {length} losses"));
        }
        f.write_str(&parts.join(", "))
    }
}

/// One direction of a simulated link, which computes each frame's arrival time.
#[derive(Debug)]
struct Line {
    impairments: Impairments,
    random: Random,
    /// The time at which all queued bytes will have been sent at the rate limit.
    free_ns: u64,
    losing: bool,
}

impl Line {
    fn new(impairments: Impairments, seed: u64) -> Line {
        Line { impairments, random: Random::new(seed), free_ns: 0, losing: false }
    }

    /// How many copies of the next frame to send: 1 or 2.
    fn copies(&mut self) -> usize {
        1 + usize::from(self.random.in_range(0, 100) < self.impairments.repeated_percent.into())
    }

    /// The arrival time of a frame of this length, or `None` if the frame is lost.
    fn pass(&mut self, now_ns: u64, bytes: usize) -> Option<u64> {
        if self.loses() {
            return None;
        }
        let mut through_ns = now_ns;
        // Without a rate limit the division gives `None`, and the frame is not queued.
        let takes_ns = (bytes as u64 * 1_000_000_000).checked_div(self.impairments.bytes_per_s);
        if let Some(takes_ns) = takes_ns {
            let queued_ns = self.free_ns.saturating_sub(now_ns);
            if queued_ns > QUEUE_NS {
                return None;
            }
            self.free_ns = now_ns + queued_ns + takes_ns;
            through_ns = self.free_ns;
        }
        let jitter_ns = self.impairments.jitter.as_nanos() as u64;
        Some(
            through_ns
                + self.impairments.delay.as_nanos() as u64
                + self.random.in_range(0, jitter_ns + 1),
        )
    }

    /// Gilbert's loss model: the link switches at random between a good and a lossy state.
    fn loses(&mut self) -> bool {
        let ends = self.losing
            && self.random.in_range(0, self.impairments.burst_frames.max(1).into()) == 0;
        if ends {
            self.losing = false;
        } else if !self.losing && self.impairments.burst_permille > 0 {
            self.losing = self.random.in_range(0, 1000) < self.impairments.burst_permille.into();
        }
        self.losing
    }
}

/// An output port, and the MAC address of the host behind it.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) port: String,
    pub(crate) mac: Mac,
}

/// A running relay. Dropping it stops the relay and discards the queued frames.
#[derive(Debug)]
pub struct Relay {
    cuts: Vec<Cut>,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    stopping: AtomicBool,
    passed: AtomicU64,
    refused: AtomicU64,
}

/// `ETH_P_ALL`: receive frames of every protocol.
const ETHERTYPE_ALL: u16 = 0x0003;

/// The length of the offload header (`virtio_net_hdr`) before each frame.
const OFFLOAD_HEADER: usize = 10;

/// A buffer size that fits an unsegmented (GSO) frame and its offload header.
const FRAME_MAX: usize = 66 << 10;

/// The most frames to queue. Further frames are dropped, as in a switch.
const WAITING_MAX: usize = 4096;

/// The longest queueing delay under the rate limit, typical of a switch with deep buffers.
const QUEUE_NS: u64 = 200_000_000;

/// How often the thread checks whether to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Relay {
    pub(crate) fn start(
        bridge: &Host,
        from: String,
        to: Vec<Route>,
        cuts: Vec<Cut>,
        impairments: Impairments,
        seed: u64,
    ) -> Result<Relay> {
        let shared = Arc::new(Shared::default());
        let (ready, started) = mpsc::sync_channel(1);
        let (inside, host) = (Arc::clone(&shared), bridge.clone());
        let thread = std::thread::spawn(move || {
            match host
                .move_this_thread()
                .and_then(|()| Forwarder::open(&from, &to, impairments, seed))
            {
                Err(error) => {
                    let _ = ready.send(Err(error));
                }
                Ok(mut passing) => {
                    let _ = ready.send(Ok(()));
                    passing.run(&inside);
                }
            }
        });
        started.recv().map_err(|_| {
            LabError::Argument("the relay thread exited during startup".to_owned())
        })??;
        Ok(Relay { cuts, shared, thread: Some(thread) })
    }

    /// Drops all queued and future frames, until the relay is bypassed.
    pub fn halt(&self) {
        self.shared.stopping.store(true, Ordering::Relaxed);
    }

    pub(crate) fn cuts(&self) -> &[Cut] {
        &self.cuts
    }

    /// The number of forwarded frames, including duplicates.
    pub fn passed(&self) -> u64 {
        self.shared.passed.load(Ordering::Relaxed)
    }

    /// Frames lost to simulated loss, a full queue or a failed send.
    pub fn refused(&self) -> u64 {
        self.shared.refused.load(Ordering::Relaxed)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.shared.stopping.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread has no result to report.
            let _ = thread.join();
        }
    }
}

/// A queued frame: its send time, its sequence number, its output port's index, and its bytes.
type Waiting = (u64, u64, usize, Vec<u8>);

struct Forwarder {
    source: OwnedFd,
    targets: Vec<(Mac, OwnedFd)>,
    line: Line,
    /// The queued frames, ordered by send time and then by arrival.
    waiting: BinaryHeap<Reverse<Waiting>>,
    arrived: u64,
}

impl Forwarder {
    /// Opens sockets in the namespace of the calling thread.
    fn open(from: &str, to: &[Route], impairments: Impairments, seed: u64) -> Result<Forwarder> {
        let source = socket(from, ETHERTYPE_ALL)?;
        let target = |route: &Route| Ok((route.mac, socket(&route.port, 0)?));
        let targets = to.iter().map(target).collect::<Result<_>>()?;
        let line = Line::new(impairments, seed);
        Ok(Forwarder { source, targets, line, waiting: BinaryHeap::new(), arrived: 0 })
    }

    fn run(&mut self, shared: &Shared) {
        let mut buffer = vec![0_u8; FRAME_MAX];
        while !shared.stopping.load(Ordering::Relaxed) {
            let now = now_ns();
            let next = self.waiting.peek().map(|Reverse((at, ..))| at.saturating_sub(now));
            let wait = next.map_or(POLL_INTERVAL, Duration::from_nanos).min(POLL_INTERVAL);
            // Round to the nearest millisecond: truncating would make short waits spin more.
            let wait = PollTimeout::try_from(wait + Duration::from_micros(500));
            let mut fds = [PollFd::new(self.source.as_fd(), PollFlags::POLLIN)];
            // Ignore errors and interruptions: the loop polls again.
            let _ = poll(&mut fds, wait.unwrap_or(PollTimeout::ZERO));
            while let Ok(length) =
                recv(self.source.as_raw_fd(), &mut buffer, MsgFlags::MSG_DONTWAIT)
            {
                self.take(&buffer[..length], shared);
            }
            self.send_due(shared);
        }
    }

    /// Queues a copy of the frame for each destination port, with the time to send it.
    fn take(&mut self, frame: &[u8], shared: &Shared) {
        let Some(destination) = frame.get(OFFLOAD_HEADER..OFFLOAD_HEADER + 6) else { return };
        let to_many = destination[0] & 1 == 1;
        for target in 0..self.targets.len() {
            if !to_many && self.targets[target].0.0 != destination {
                continue;
            }
            for _ in 0..self.line.copies() {
                if self.waiting.len() == WAITING_MAX {
                    shared.refused.fetch_add(1, Ordering::Relaxed);
                    return;
                }
                let Some(at) = self.line.pass(now_ns(), frame.len() - OFFLOAD_HEADER) else {
                    shared.refused.fetch_add(1, Ordering::Relaxed);
                    continue;
                };
                self.arrived += 1;
                self.waiting.push(Reverse((at, self.arrived, target, frame.to_vec())));
            }
        }
    }

    fn send_due(&mut self, shared: &Shared) {
        let now = now_ns();
        while self.waiting.peek().is_some_and(|Reverse((at, ..))| *at <= now) {
            let Some(Reverse((_, _, target, frame))) = self.waiting.pop() else { return };
            let sent = send(self.targets[target].1.as_raw_fd(), &frame, MsgFlags::MSG_DONTWAIT);
            let counter = if sent.is_ok() { &shared.passed } else { &shared.refused };
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn socket(interface: &str, ethertype: u16) -> Result<OwnedFd> {
    let socket = packet_socket(&link_address(interface)?, ethertype)?;
    for option in [PacketOption::VirtualHeader, PacketOption::IgnoreOutgoing] {
        turn_on(socket.as_fd(), option).map_err(LabError::system(format!("setting {option:?}")))?;
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    #[test]
    fn a_rate_limit_is_enforced_and_queue_overflow_is_dropped() {
        let mut line = Line::new(Impairments { bytes_per_s: 10_000, ..Impairments::default() }, 7);
        // Send 100 frames of 1,000 bytes in one second, which is ten times the rate limit.
        let all = (0..100).map(|nth| line.pass(nth * SECOND_NS / 100, 1000));
        let passed: Vec<u64> = all.flatten().collect();
        assert_eq!(passed[..3], [SECOND_NS / 10, SECOND_NS / 5, 3 * SECOND_NS / 10]);
        assert!((10..=13).contains(&passed.len()), "{passed:?}");
        assert!(passed.windows(2).all(|pair| pair[1] - pair[0] >= SECOND_NS / 10));
        assert_eq!(line.pass(9 * SECOND_NS, 1000), Some(9 * SECOND_NS + SECOND_NS / 10), "idle");
    }

    #[test]
    fn loss_bursts_have_the_configured_mean_length() {
        let impairments =
            Impairments { burst_permille: 10, burst_frames: 20, ..Impairments::default() };
        let mut line = Line::new(impairments, 7);
        let lost: Vec<bool> = (0..100_000).map(|now| line.pass(now, 60).is_none()).collect();
        let begun = lost.windows(2).filter(|pair| !pair[0] && pair[1]).count();
        let number = lost.iter().filter(|lost| **lost).count();
        assert!((600..1100).contains(&begun), "{begun} bursts");
        let mean = number as f64 / begun as f64;
        assert!((17.0..23.0).contains(&mean), "{mean} frames each");
    }

    #[test]
    fn a_line_without_impairments_changes_nothing() {
        let mut line = Line::new(Impairments::default(), 7);
        assert!((0..1000).all(|now| line.copies() == 1 && line.pass(now, 1500) == Some(now)));
    }
}
