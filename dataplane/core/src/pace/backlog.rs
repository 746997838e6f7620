//! The frames of one sender that wait for their turns.

use std::collections::{BTreeMap, VecDeque};

use leasehold_model::BootNanos;

use super::{Lane, Purpose, Turn};

/// Holds each frame once for each purpose, so it stays bounded however slow the pace is.
#[derive(Debug)]
pub struct Backlog<Frame> {
    queues: BTreeMap<(Purpose, Lane), Queue<Frame>>,
    ask_again_at: Option<BootNanos>,
}

#[derive(Debug)]
struct Queue<Frame> {
    order: VecDeque<Frame>,
    copies: BTreeMap<Frame, u32>,
}

impl<Frame> Default for Backlog<Frame> {
    fn default() -> Self {
        Self { queues: BTreeMap::new(), ask_again_at: None }
    }
}

impl<Frame: Clone + Ord> Backlog<Frame> {
    /// Adds `copies` of a frame, less those that still wait. Call [`take`](Self::take) afterwards.
    pub fn push(&mut self, lane: Lane, purpose: Purpose, frame: Frame, copies: u32) {
        let empty = || Queue { order: VecDeque::new(), copies: BTreeMap::new() };
        let queue = self.queues.entry((purpose, lane)).or_insert_with(empty);
        if !queue.copies.contains_key(&frame) {
            queue.order.push_back(frame.clone());
        }
        let waiting = queue.copies.entry(frame).or_default();
        *waiting = copies.max(*waiting);
    }

    /// The frames to send now. Those that are no longer wanted are dropped, and take no turn.
    pub fn take(
        &mut self,
        mut request: impl FnMut(&Lane, Purpose) -> Turn,
        is_wanted: impl Fn(Purpose, &Frame) -> bool,
    ) -> Vec<Frame> {
        let mut taken = Vec::new();
        let mut waits = Vec::new();
        self.queues.retain(|(purpose, lane), queue| {
            while let Some(frame) = queue.order.pop_front() {
                if !is_wanted(*purpose, &frame) {
                    queue.copies.remove(&frame);
                    continue;
                }
                if let Turn::AskAgainAt(at) = request(lane, *purpose) {
                    queue.order.push_front(frame);
                    waits.push(at);
                    return true;
                }
                if let Some(copies @ 2..) = queue.copies.remove(&frame) {
                    queue.copies.insert(frame.clone(), copies - 1);
                    queue.order.push_back(frame.clone());
                }
                taken.push(frame);
            }
            false
        });
        self.ask_again_at = waits.into_iter().min();
        taken
    }

    /// When to call [`take`](Self::take) again.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<BootNanos> {
        self.ask_again_at
    }
}
