//! What happens to a director in its life.

use super::{Clients, Failover, Site};
use crate::cluster::Fault;
use crate::{Result, Signal};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// For keepalived, a reload with a lower priority.
    Drain,
    /// The drain ends, and the VIP returns.
    Failback,
    /// The VIP leaves, and returns.
    Restart,
    Crash,
    PowerLoss,
}

impl Event {
    /// In this order, they can share a site.
    pub const ALL: [Event; 5] =
        [Event::Drain, Event::Failback, Event::Restart, Event::Crash, Event::PowerLoss];

    pub fn name(self) -> &'static str {
        match self {
            Event::Drain => "drain",
            Event::Failback => "failback",
            Event::Restart => "restart",
            Event::Crash => "crash",
            Event::PowerLoss => "power loss",
        }
    }

    pub fn is_planned(self) -> bool {
        !matches!(self, Event::Crash | Event::PowerLoss)
    }
}

impl Site {
    /// Lets the event happen to the first director, and waits for the takeover.
    pub fn go_through(&mut self, event: Event, clients: &[Clients]) -> Result<Failover> {
        match event {
            Event::Drain if self.is_leasehold() => self.fail(Fault::Drain, false, clients),
            Event::Drain => self.fail(Fault::Move, false, clients),
            Event::Failback => self.observe(Site::end_drain, false, clients),
            Event::Restart => self.fail(Fault::Terminate, true, clients),
            Event::Crash => self.fail(Fault::KillDaemon, false, clients),
            Event::PowerLoss => self.fail(Fault::PowerLoss, false, clients),
        }
    }

    fn end_drain(&self) -> Result<()> {
        if self.is_leasehold() {
            return Fault::Drain.heal(&self.cluster, 0);
        }
        let first = &self.cluster.nodes()[0];
        let file = first.data_dir.join("keepalived.conf");
        first.host.run("sed", &["-i", "s/priority 50/priority 150/", &file.to_string_lossy()])?;
        self.cluster.daemon(0)?.kill(Signal::SIGHUP)
    }
}
