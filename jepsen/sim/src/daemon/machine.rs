//! The simulated machine on which Leasehold's lease loop runs: a fence, and a task that binds VIPs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{BootNanos, Cause, MemberReport, Role, Zoned};
use leasehold_node_core::host::serving::{PassOutcome, Serving};
use leasehold_node_core::lease::member::{Desired, Fencing, KernelCommand, Member, Settings};
use leasehold_node_core::lease::renewals::Liveness;
use leasehold_node_core::lease::report::Fact;
use leasehold_node_lease::holding::{self, Host, Inputs, Order};
use leasehold_node_lease::{Outages, ReportSender, ToLeader, ToVoters};
use leasehold_raft::clock::boot_now;
use leasehold_raft::lease::Closed;
use leasehold_raft::node::RaftNode;
use leasehold_raft::state::State;
use tokio::sync::{mpsc, watch};

use super::{Parts, Socket, report, stop};
use crate::plant::Plant;

const INTERFACE: &str = "eth0";
const ORDERS_MAX: usize = 8;

struct Machine {
    parts: Parts,
    desired: watch::Sender<Desired>,
}

pub(super) async fn run(
    parts: Parts,
    raft: RaftNode,
    to_leader: ToLeader,
    to_voters: ToVoters<Socket>,
    liveness: watch::Sender<Liveness>,
    report: ReportSender,
) {
    let is_director = parts.role() == Role::Director;
    let settings = Settings {
        node: parts.node,
        name: parts.name.clone(),
        incarnation: parts.life.1,
        timing: parts.timing,
        fencing: if is_director { Fencing::Program } else { Fencing::Nothing },
    };
    let left = parts.world.lock().kernels[parts.host()].vips.clone();
    let adopted = left.into_iter().map(|(vip, group)| (Zoned::new(vip, INTERFACE), group));
    let member = Member::new(settings, adopted.collect());
    let (own_report, (orderer, orders)) = (report.subscribe(), mpsc::channel(ORDERS_MAX));
    let (desired, done) = (watch::Sender::default(), watch::Sender::default());
    let programmed = done.subscribe();
    let (ready, services_ready) = watch::channel(0);
    let binder = Binder {
        desired: desired.subscribe(),
        services_ready,
        done,
        report: report.clone(),
        orders: orderer.clone(),
    };
    tokio::spawn(bind(parts.clone(), binder));
    if parts.world.lock().tests_placement {
        if is_director {
            let desired = desired.subscribe();
            tokio::spawn(report::run(
                parts.clone(),
                report.clone(),
                orderer.clone(),
                desired,
                ready,
            ));
        }
        tokio::spawn(super::client_probes::run(
            parts.clone(),
            raft.state(),
            liveness.subscribe(),
            report.clone(),
        ));
    }
    if is_director && parts.world.lock().cloud.is_some() {
        let (desired, liveness) = (desired.subscribe(), liveness.subscribe());
        tokio::spawn(super::attachments::run(parts.clone(), desired, liveness, report.clone()));
    }
    if is_director && parts.world.lock().keepalived.is_some() {
        tokio::spawn(super::migration::run(parts.clone(), raft.clone()));
    }
    tokio::spawn(stop::on_signal(parts.clone(), raft.clone(), report.clone(), orderer.clone()));
    let mut state = raft.state();
    if parts.plant == Some(Plant::MovedAddressEarly) {
        state = forged(state, |state| state.retiring.clear());
    } else if parts.plant == Some(Plant::RevocationIgnored) {
        state = forged(state, |state| {
            state.revocations.iter_mut().for_each(|all| all.of_leases.clear())
        });
    }
    let leadership = raft.leadership();
    // No simulated configuration has connection sync.
    let handed_over = watch::channel(0).1;
    let inputs = Inputs {
        state,
        leadership,
        won_spare: raft.won_spare(),
        own_report,
        orders,
        programmed,
        handed_over,
        to_leader,
        to_voters,
        liveness,
        outages: Outages::new((raft.node(), parts.life.1), [].into()),
    };
    holding::run(member, &mut Machine { parts, desired }, inputs).await;
}

pub(super) fn first_report(role: Role) -> MemberReport {
    let (interfaces_up, without_neighbours) = interfaces(true);
    match role {
        Role::Director => {
            MemberReport { interfaces_up, without_neighbours, ..MemberReport::default() }
        }
        Role::Witness => MemberReport::default(),
    }
}

/// The interfaces that are up, and those without neighbours.
pub(super) fn interfaces(has_link: bool) -> (BTreeSet<String>, BTreeSet<String>) {
    let up = has_link.then_some(INTERFACE).into_iter().chain(["lo"]);
    (up.map(str::to_owned).collect(), ["lo".to_owned()].into())
}

impl Host for Machine {
    fn execute(&mut self, command: KernelCommand) {
        let (host, plant) = (self.parts.host(), self.parts.plant);
        let mut world = self.parts.world.lock();
        match command {
            KernelCommand::Fence(vips) => {
                world.set_vips(host, vips.iter().map(|(vip, slot)| (vip.address, *slot)).collect());
            }
            KernelCommand::Open(leases) => {
                for (group, mut lease) in leases {
                    if plant == Some(Plant::DeadlineFromReceipt) {
                        lease.until = self.parts.timing.holder_deadline(boot_now());
                    }
                    world.open_until(host, (group, lease.epoch), lease.until);
                }
            }
            KernelCommand::Close { why: Closed::Expired, .. }
                if plant == Some(Plant::FenceSkipped) => {}
            KernelCommand::Close { group, why, .. } => {
                world.close(host, group, &format!("{why:?}"))
            }
            KernelCommand::Show(_) | KernelCommand::HandOver(_) => {}
            KernelCommand::Bind(desired) => drop(self.desired.send_replace(desired)),
        }
    }

    fn heartbeat(&mut self, member: &Member, leading: bool) -> BootNanos {
        let mut world = self.parts.world.lock();
        world.kernels[self.parts.host()].leads = leading;
        world.shares.extend(member.state().shares.values().flat_map(|all| all.values()));
        boot_now().after(member.timing().renew_interval)
    }

    fn was_suspended(&mut self) -> bool {
        false
    }

    async fn sleep_until(&mut self, due: BootNanos) {
        tokio::time::sleep(due.since(boot_now())).await;
    }

    fn woke_late(&mut self, _: Duration) {}
}

/// The channels of the task that binds VIPs.
struct Binder {
    desired: watch::Receiver<Desired>,
    /// The last serial whose services are programmed or refused.
    services_ready: watch::Receiver<u64>,
    done: watch::Sender<u64>,
    report: ReportSender,
    orders: mpsc::Sender<Order>,
}

/// Runs the product's [`Serving`] on the simulated kernel. A pass may be delayed, and is applied only
/// if all its addresses are behind the fence.
async fn bind(
    parts: Parts,
    Binder { mut desired, mut services_ready, done, report, orders }: Binder,
) {
    let (host, mut serving) = (parts.host(), Serving::new());
    loop {
        let has_services = !serving.desired().state.config.virtual_servers.is_empty();
        let due = if has_services { serving.poll_timeout() } else { None };
        let pause = due.unwrap_or_default().since(boot_now());
        tokio::select! {
            biased;
            changed = desired.changed() => if changed.is_err() { return },
            Ok(()) = services_ready.changed(), if due.is_some() => {}
            () = async { tokio::time::sleep(pause).await }, if due.is_some() => {}
        }
        let latest = desired.borrow_and_update().clone();
        let serial = latest.serial;
        serving.handle_services_ready(*services_ready.borrow_and_update());
        serving.handle_desired(latest, parts.timing.ttl, boot_now());
        let late = serving.handle_timeout(boot_now());
        if !late.is_empty() {
            report.send(Fact::ServicesLate(late));
        }
        if parts.plant != Some(Plant::BoundWithoutServices) {
            for group in serving.give_way(&report.borrow()) {
                let _ = orders.try_send(Order::Surrender(group, Cause::Unserviceable));
            }
        }
        let pass = serving.begin_pass();
        let takes = parts.world.lock().kernels[host].binds_in;
        if !takes.is_zero() {
            tokio::time::sleep(takes).await;
        }
        let mut world = parts.world.lock();
        let fenced = &world.kernels[host].vips;
        if pass.bindings.iter().all(|vip| fenced.get(&vip.address) == Some(&vip.group)) {
            let wanted = pass.bindings.iter().map(|binding| binding.address);
            world.bind(host, pass.vips.iter().map(|vip| vip.address), wanted);
            serving.end_pass(&pass, PassOutcome::Applied { newly_bound: &[] }, boot_now());
            done.send_replace(serial);
        }
    }
}

/// Alters each state before the member sees it.
fn forged(
    mut state: watch::Receiver<Arc<State>>,
    alter: fn(&mut State),
) -> watch::Receiver<Arc<State>> {
    let (forge, forged) = watch::channel(Arc::default());
    state.mark_changed();
    tokio::spawn(async move {
        while state.changed().await.is_ok() {
            let mut applied = State::clone(&state.borrow_and_update());
            alter(&mut applied);
            forge.send_replace(Arc::new(applied));
        }
    });
    forged
}
