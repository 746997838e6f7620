//! Repeats each tickle for some seconds, since routers and clouds follow late, and bounds the rate.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use leasehold_dataplane_core::tickle::ClientConnection;
use leasehold_model::BootNanos;

/// The pause before each round. The first lets the announcement arrive, so that the client's answer
/// finds the new holder. Linux answers only one tickle in 500 ms.
const PAUSES_MS: [u64; 10] = [20, 580, 600, 800, 1000, 1000, 2000, 2000, 3000, 4000];

/// Together, these allow 20,000 connections a second.
const BURST: usize = 200;
const BURST_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub struct Rounds {
    /// The most connections that are being tickled.
    limit: usize,
    /// For each round, the connections that wait for it, in the order in which they are due.
    queues: [VecDeque<(BootNanos, ClientConnection)>; PAUSES_MS.len()],
    queued: BTreeSet<ClientConnection>,
    next_burst: BootNanos,
}

impl Rounds {
    #[must_use]
    pub fn new(limit: usize) -> Self {
        let (queues, queued, next_burst) = Default::default();
        Self { limit, queues, queued, next_burst }
    }

    pub fn add(&mut self, connections: Vec<ClientConnection>, now: BootNanos) {
        for connection in connections {
            if !self.queued.contains(&connection) && self.make_room() {
                self.queued.insert(connection);
                self.queue(0, connection, now);
            }
        }
    }

    /// For connections that an earlier holder has probably tickled. They neither delay nor displace
    /// a first tickle.
    pub(super) fn add_repeats(&mut self, connections: Vec<ClientConnection>, now: BootNanos) {
        for connection in connections {
            if self.queued.len() < self.limit && self.queued.insert(connection) {
                self.queue(1, connection, now);
            }
        }
    }

    /// Earlier rounds go first, so that no repeat delays another client's first tickle.
    pub fn take_due(&mut self, now: BootNanos) -> Vec<ClientConnection> {
        let mut due = Vec::new();
        if now < self.next_burst {
            return due;
        }
        self.next_burst = now.after(BURST_INTERVAL);
        for round in 0..PAUSES_MS.len() {
            while due.len() < BURST
                && let Some((_, connection)) = self.queues[round].pop_front_if(|(at, _)| *at <= now)
            {
                due.push(connection);
                self.queue(round + 1, connection, now);
            }
            if self.queues[round].is_empty() {
                self.queues[round].shrink_to_fit();
            }
        }
        due
    }

    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootNanos> {
        let (first, _) = self.queues.iter().filter_map(VecDeque::front).min()?;
        Some(self.next_burst.max(*first))
    }

    fn queue(&mut self, round: usize, connection: ClientConnection, now: BootNanos) {
        if let Some(pause) = PAUSES_MS.get(round) {
            self.queues[round].push_back((now.after(Duration::from_millis(*pause)), connection));
        } else {
            self.queued.remove(&connection);
        }
    }

    /// At the bound, drops the connection that has had the most tickles. False if none has had any.
    fn make_room(&mut self) -> bool {
        if self.queued.len() < self.limit {
            return true;
        }
        let dropped = self.queues[1..].iter_mut().rev().find_map(VecDeque::pop_front);
        dropped.is_some_and(|(_, connection)| self.queued.remove(&connection))
    }
}
