//! The judge of alerts. It compares what the receiver has got with what the kernels serve: each
//! lasting outage is told, so is its end, and the messages are few.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_model::HealthVerdict;
use serde_json::json;

use super::{Checked, SECOND, Simulation};
use crate::daemon::OperatorRequest;
use crate::receiver::Received;
use crate::world::MachineFault;

/// From the end of the other faults. A slow receiver may first have to get earlier messages.
const TOLD_WITHIN: u64 = 60 * SECOND;
const SLOW_TOLD_WITHIN: u64 = 600 * SECOND;

/// A fault that keeps returning must stay away for 15 minutes, and alerts may be 5 minutes apart.
const END_TOLD_WITHIN: u64 = 1300 * SECOND;

/// No message may follow the end for this long.
const QUIET_FOR: u64 = 60 * SECOND;

/// The limits of one round. Each sender may repeat a message once if the reply is late, and the
/// faults replace the sender by restarts and elections.
const MESSAGES_MAX: usize = 16;
const COPIES_MAX: usize = 8;

/// The time that the receiver takes to reply, in seconds. The last is beyond the first limit.
const REPLIES_AFTER: [u64; 5] = [0, 0, 0, 6, 40];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outage {
    /// All hosts but this one are off.
    Alone(usize),
    /// No director reaches the clients, and the members keep their quorum.
    LinksDown,
}

impl Simulation {
    pub(super) fn test_alerts(&mut self) -> Checked {
        self.heal_and_judge(None)?;
        self.require_end()?;
        loop {
            self.judge_alerts_of_round()?;
            if self.now >= self.settings.span {
                return Ok(());
            }
        }
    }

    fn judge_alerts_of_round(&mut self) -> Checked {
        let first = self.received().len();
        let replies_after = self.random.pick(&REPLIES_AFTER);
        let host = self.random.below(self.hosts.len());
        // The only voter of a pair goes on serving alone.
        let outage = match self.random.one_in(2) && !self.settings.shape.is_pair() {
            true => Outage::Alone(host),
            false => Outage::LinksDown,
        };
        // A witness asks nobody else to send, and neither does a member that is alone.
        let is_cut = outage == Outage::LinksDown && host < self.settings.shape.directors;
        self.set_receiver(is_cut.then_some(host), replies_after);
        self.inject_for(2, 15)?;
        self.heal_and_judge(None)?;
        self.require_end()?;
        self.impose_outage(outage);
        self.inject_for(2, 15)?;
        self.heal();
        let limit = if replies_after > 0 { SLOW_TOLD_WITHIN } else { TOLD_WITHIN };
        self.require_outage_told(outage, limit)?;
        self.set_receiver(None, replies_after);
        self.forbid_early_end()?;
        self.inject_for(0, 10)?;
        self.heal_and_judge(None)?;
        self.require_end()?;
        self.require_few(first)
    }

    fn impose_outage(&mut self, outage: Outage) {
        for host in 0..self.hosts.len() {
            match outage {
                Outage::Alone(left) if host != left && !self.hosts[host].stays_off => {
                    self.power_off(host);
                }
                Outage::LinksDown if host < self.settings.shape.directors => {
                    self.site.world.lock().kernels[host].machine.fault =
                        Some(MachineFault::LinkDown);
                }
                Outage::Alone(_) | Outage::LinksDown => {}
            }
        }
    }

    fn require_outage_told(&mut self, outage: Outage, limit: u64) -> Checked {
        let since = self.now;
        // The heal has undone it.
        self.impose_outage(outage);
        while self.now - since < limit {
            self.wait(SECOND)?;
            if !self.down().is_empty() && self.latest_verdict() == HealthVerdict::Down {
                self.site.world.lock().note(0, "outage_told", &json!(format!("{outage:?}")));
                return Ok(());
            }
        }
        match &self.down()[..] {
            // A demotion has left the survivor a quorum.
            [] if outage != Outage::LinksDown => Ok(()),
            down => self.fail(format!("nobody was told that {down:?} are down, by {outage:?}")),
        }
    }

    /// The outage goes on under another leader.
    fn forbid_early_end(&mut self) -> Checked {
        let first = self.received().len();
        self.ask_leader(OperatorRequest::Transfer);
        let has_ended = self.wait_until(QUIET_FOR / 2, |this| this.down().is_empty())?;
        let mut later = self.received().into_iter().skip(first);
        match later.find(|message| message.verdict == HealthVerdict::Ok && !has_ended) {
            Some(message) => self.fail(format!("the outage lasts, but {:?} came", message.subject)),
            None => Ok(()),
        }
    }

    /// The last message must say that all is well, and stay the last.
    fn require_end(&mut self) -> Checked {
        let (since, mut count, mut changed) = (self.now, self.received().len(), self.now);
        while self.now - since < END_TOLD_WITHIN + SLOW_TOLD_WITHIN {
            self.operate(None);
            self.wait(SECOND)?;
            if std::mem::replace(&mut count, self.received().len()) != count {
                changed = self.now;
            }
            if self.latest_verdict() == HealthVerdict::Ok && self.now - changed >= QUIET_FOR {
                self.site.world.lock().note(0, "end_told", &json!(null));
                return Ok(());
            }
        }
        let last = self.received().pop().map(|message| message.subject);
        self.fail(format!("all is well, but the last alert is {last:?}"))
    }

    fn require_few(&self, first: usize) -> Checked {
        let mut copies = BTreeMap::new();
        for Received { id, subject, .. } in self.received().split_off(first) {
            copies.entry(id).or_insert((0, subject)).0 += 1;
        }
        match copies.values().max() {
            _ if copies.len() > MESSAGES_MAX => {
                self.fail(format!("one round has raised {} alerts", copies.len()))
            }
            Some((count, subject)) if *count > COPIES_MAX => {
                self.fail(format!("the receiver got {count} copies of {subject:?}"))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn set_receiver(&self, unreached_from: Option<usize>, replies_after: u64) {
        let mut world = self.site.world.lock();
        world.note(0, "receiver", &json!({"unreached": unreached_from, "slow": replies_after}));
        if let Some(receiver) = &mut world.receiver {
            receiver.unreached_from = unreached_from;
            receiver.replies_after = Duration::from_secs(replies_after);
        }
    }

    fn received(&self) -> Vec<Received> {
        self.site.world.lock().receiver.iter().flat_map(|own| own.messages.clone()).collect()
    }

    fn latest_verdict(&self) -> HealthVerdict {
        self.received().last().map_or(HealthVerdict::Ok, |message| message.verdict)
    }
}
