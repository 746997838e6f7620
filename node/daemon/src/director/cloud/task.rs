//! Makes the calls that one instance's [`Attachment`] asks for.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use leasehold_dataplane::fence::boot_now;
use leasehold_model::{BootNanos, Code, Epoch, NodeId};
use leasehold_node_core::host::serving::attachment::{Attachment, Call, Intervals, Outcome};
use leasehold_raft::state::EventKind;
use tokio::sync::watch;
use tokio::time::sleep;

use super::provider::{Permit, Provider};
use super::{Inputs, Statuses};

/// Each pause is longer by up to this time, so that tasks and directors do not call in step.
const JITTER: Duration = Duration::from_millis(100);

/// How often to look at a lease whose deadline has passed. Its renewal wakes nobody.
const EXPIRED_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// What depends on the other instances, and changes without a restart of the task.
pub(super) struct Context {
    pub(super) intervals: Intervals,
    pub(super) vips_of_interface: Vec<IpAddr>,
}

pub(super) struct Task {
    pub(super) instance: String,
    pub(super) inputs: Inputs,
    pub(super) context: watch::Receiver<Context>,
    pub(super) statuses: watch::Sender<Statuses>,
    pub(super) attachment: Attachment,
    pub(super) failed_members: BTreeSet<NodeId>,
}

impl Task {
    pub(super) async fn run(mut self, mut provider: Provider) {
        let mut vips = self.context.borrow().vips_of_interface.clone();
        let mut last_outcome: Option<(Option<Epoch>, BootNanos)> = None;
        loop {
            let permit = self.permit();
            let lease = permit.as_ref().map(|permit| permit.epoch);
            self.update(lease);
            if vips != self.context.borrow().vips_of_interface {
                vips.clone_from(&self.context.borrow().vips_of_interface);
                self.attachment.repeat_test(boot_now());
            }
            let (call, at) = self.attachment.next_call();
            let begun = boot_now();
            if begun < at {
                let mut liveness = self.inputs.liveness.clone();
                let mut context = self.context.clone();
                tokio::select! {
                    () = self.lease_differs_from(lease) => {}
                    Ok(()) = liveness.changed() => {}
                    Ok(()) = context.changed() => {}
                    () = sleep(at.since(begun) + JITTER.mul_f32(rand::random())) => {}
                }
                continue;
            }
            let result = tokio::select! {
                biased;
                () = self.lease_differs_from(lease) => continue,
                result = provider.call(call, permit.as_ref(), &vips) => result,
            };
            let outcome = result.unwrap_or_else(Outcome::Failed);
            log(&self.instance, call, &outcome);
            // If the process was frozen, the outcome says nothing about the time of the lease.
            if self.permit().map(|permit| permit.epoch) == lease {
                let previous =
                    last_outcome.filter(|(under, _)| *under == lease).map_or(begun, |(_, at)| at);
                self.handle_outcome(call, outcome, begun, previous);
                last_outcome = Some((lease, boot_now()));
            }
        }
    }

    /// `previous` is the end of the call before this one.
    fn handle_outcome(
        &mut self,
        call: Call,
        outcome: Outcome,
        begun: BootNanos,
        previous: BootNanos,
    ) {
        let before = self.attachment.status();
        let now = boot_now();
        let is_lost = self.attachment.handle_outcome(call, outcome, begun, now);
        let Some(group) = self.inputs.state.borrow().groups.get(&self.instance).copied() else {
            return;
        };
        let after = self.attachment.status();
        if is_lost {
            self.inputs.outages.note(move |times, _| times.handle_detached(group, now));
            self.report_repair();
        } else if after.epoch.is_some_and(|epoch| after.confirms(epoch) && !before.confirms(epoch))
        {
            // The addresses have arrived at some time between the two calls.
            let arrived = previous.after(now.since(previous) / 2);
            self.inputs.outages.note(move |times, _| times.handle_ready(group, arrived));
        }
    }

    fn permit(&self) -> Option<Permit> {
        let group = *self.inputs.state.borrow().groups.get(&self.instance)?;
        Permit::new(&self.inputs.holding, group)
    }

    async fn lease_differs_from(&mut self, lease: Option<Epoch>) {
        while self.permit().map(|permit| permit.epoch) == lease {
            let group = self.inputs.state.borrow().groups.get(&self.instance).copied();
            let is_open =
                group.is_some_and(|group| self.inputs.holding.open.borrow().contains_key(&group));
            tokio::select! {
                Ok(()) = self.inputs.holding.changed() => {}
                Ok(()) = self.inputs.state.changed() => {}
                () = sleep(EXPIRED_POLL_INTERVAL), if is_open && lease.is_none() => {}
                else => std::future::pending().await,
            }
        }
    }

    /// Passes the latest inputs to the attachment, and publishes its status.
    fn update(&mut self, lease: Option<Epoch>) {
        let now = boot_now();
        self.attachment.handle_intervals(self.context.borrow_and_update().intervals, now);
        self.attachment.handle_lease(lease, now);
        let failed = self.inputs.liveness.borrow_and_update().failed.keys().copied().collect();
        if !self.failed_members.is_subset(&failed) {
            self.attachment.handle_member_back(now);
        }
        self.failed_members = failed;

        let status = (self.attachment.status(), self.attachment.condition());
        if self.statuses.borrow().get(&self.instance) == Some(&status) {
            return;
        }
        if let Some(failure) = status.1.as_ref().filter(|found| found.code == Code::CloudFailed) {
            tracing::warn!(instance = %self.instance, "{}", failure.text());
        }
        self.statuses.send_modify(|all| drop(all.insert(self.instance.clone(), status)));
    }

    fn report_repair(&self) {
        let repair = format!(
            "something else moved a cloud address of {} away, so it is attached again",
            self.instance
        );
        tracing::warn!("{repair}");
        self.inputs.reporter.report(|node| EventKind::Repaired { node, repair });
    }
}

fn log(instance: &str, call: Call, outcome: &Outcome) {
    match (call, outcome) {
        (Call::Attach, Outcome::Failed(why)) => {
            tracing::info!(%instance, "could not attach the addresses: {why}")
        }
        (Call::Attach, Outcome::Accepted) => {
            tracing::info!(%instance, "the provider has accepted the call to attach")
        }
        _ => tracing::debug!(%instance, ?call, ?outcome, "called the provider"),
    }
}
