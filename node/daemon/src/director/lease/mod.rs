//! The thread that owns this node's leases and every write to the fence.
//!
//! This thread only renews, opens and closes leases. It never touches the disk, writes a log file,
//! runs a script, resolves a name or forks, and never waits for a thread that does. The `kernel`
//! thread binds the addresses, but only the fence decides whether they carry traffic.

mod lateness;
mod suspend;

use std::convert::Infallible;
use std::time::Duration;

use leasehold_dataplane::fence::{FenceError, Gate, boot_now};
use leasehold_model::{BootNanos, GroupId};
use leasehold_node_core::lease::member::{
    Desired, Fencing, Handover, KernelCommand, Member, OpenLease, OpenLeases, Settings,
};
use leasehold_node_lease::holding::{self, Host, Inputs};
use tokio::sync::watch;

use crate::director::adverts::Farewells;
use crate::director::guard;
use crate::director::guard::pipe::GuardPipe;
use crate::member::datagrams::Sockets;
use crate::support::priority;
use crate::support::timer::Timer;

pub(crate) use lateness::{BUCKETS_US, Lateness};
pub(crate) use suspend::Suspends;

/// How long a stop waits for the kernel thread to unbind. The fence is closed by then.
const UNBIND_WITHIN: Duration = Duration::from_secs(2);

/// The real [`Host`] of the lease loop: the fence, the guard, and channels to other threads.
pub(crate) struct Machine {
    pub(crate) settings: Settings,
    /// `None` on a witness, and with `--fence address-lifetime`.
    pub(crate) gate: Option<Gate>,
    pub(crate) guard: GuardPipe,
    /// The adverts of priority 0 that the guard sends if the daemon dies.
    pub(crate) farewells: watch::Receiver<Farewells>,
    pub(crate) desired: watch::Sender<Desired>,
    pub(crate) handover: watch::Sender<Handover>,
    pub(crate) open: watch::Sender<OpenLeases>,
    pub(crate) lateness: watch::Sender<Lateness>,
    pub(crate) suspends: Suspends,
    pub(crate) load: priority::Load,
    /// Opened at the first sleep, because it belongs to the runtime that opens it.
    pub(crate) timer: Option<Timer>,
}

/// Runs until it is ordered to stop.
pub(crate) async fn run(mut machine: Machine, inputs: Inputs<Sockets>) {
    priority::make_real_time(priority::Rank::Lease);
    let adopted =
        machine.gate.as_ref().map(|gate| gate.vips().unwrap_or_else(|error| fatal(&error)));
    let member = Member::new(machine.settings.clone(), adopted.unwrap_or_default());
    let mut programmed = inputs.programmed.clone();
    let Some(serial) = holding::run(member, &mut machine, inputs).await else { return };
    let unbound = tokio::time::timeout(UNBIND_WITHIN, programmed.wait_for(|done| *done >= serial));
    let is_clean = machine.settings.fencing == Fencing::Nothing
        || tokio::select! {
            unbound = unbound => matches!(unbound, Ok(Ok(_))),
            never = machine.keep_beating() => match never {},
        };
    if is_clean {
        machine.guard.goodbye();
    } else {
        tracing::warn!("some VIPs may still be bound, so the guard will unbind them");
    }
}

impl Host for Machine {
    fn execute(&mut self, command: KernelCommand) {
        match command {
            KernelCommand::Fence(vips) => self.write(|gate| gate.set_vips(&vips)),
            KernelCommand::Open(leases) => {
                let deadlines = leases.iter().map(|(group, lease)| (*group, lease.until));
                self.write(|gate| gate.open_each(deadlines));
            }
            KernelCommand::Close { group, .. } => self.write(|gate| gate.close(group)),
            KernelCommand::Show(open) => self.show(open),
            KernelCommand::Bind(desired) => drop(self.desired.send_replace(desired)),
            KernelCommand::HandOver(handover) => drop(self.handover.send_replace(handover)),
        }
    }

    fn heartbeat(&mut self, member: &Member, leading: bool) -> BootNanos {
        self.settings.timing = *member.timing();
        self.guard.handle_timing(member.timing());
        self.load.poll();
        let every = guard::heartbeat_interval(member.timing());
        self.guard.update_cleanup(member.state(), member.fenced(), leading);
        if self.farewells.has_changed().unwrap_or(false) {
            let farewells = self.farewells.borrow_and_update().clone();
            self.guard.update_farewells(farewells);
        }
        self.guard.beat(boot_now(), every / 2);
        self.guard.last_beat().max(boot_now().before(every)).after(every)
    }

    fn was_suspended(&mut self) -> bool {
        let slept = self.suspends.check();
        slept.inspect(|slept| tracing::warn!(?slept, "this host was suspended")).is_some()
    }

    async fn sleep_until(&mut self, due: BootNanos) {
        self.timer.get_or_insert_with(Timer::new).at(due).await;
    }

    fn woke_late(&mut self, late: Duration) {
        self.lateness.send_modify(|all| all.count(late, boot_now()));
    }
}

impl Machine {
    /// Sends heartbeats to the guard during a stop. Unbinding may take longer than a ttl, and the
    /// guard must not mistake that for a hang.
    async fn keep_beating(&mut self) -> Infallible {
        loop {
            self.guard.beat(boot_now(), Duration::ZERO);
            tokio::time::sleep(self.settings.timing.renew_interval).await;
        }
    }

    /// Publishes the open leases. A later deadline wakes no reader, unless the kernel thread must
    /// turn it into address lifetimes.
    fn show(&self, open: OpenLeases) {
        let name = |(group, lease): (&GroupId, &OpenLease)| (*group, lease.epoch);
        self.open.send_if_modified(|shown| {
            let is_same = shown.iter().map(name).eq(open.iter().map(name));
            *shown = open;
            !is_same || self.settings.fencing == Fencing::Lifetime
        });
    }

    fn write(&mut self, write: impl FnOnce(&mut Gate) -> Result<(), FenceError>) {
        if let Some(gate) = &mut self.gate {
            write(gate).unwrap_or_else(|error| fatal(&error));
        }
    }
}

/// Aborts the process after a failed write to the fence, because the fence can't be trusted any
/// more. The fence then closes at its deadlines, and the guard releases this node's leases.
fn fatal(error: &FenceError) -> ! {
    tracing::error!(
        %error,
        "can't write to the fence; exiting so that the guard can release the leases"
    );
    crate::support::log::flush();
    std::process::abort();
}
