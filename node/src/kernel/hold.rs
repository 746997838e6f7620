//! New addresses wait for their services, or clients would be refused.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_dataplane::plan::Binding;
use leasehold_model::{GroupId, Zoned};
use leasehold_node_core::member::Desired;
use tokio::time::Instant;

use super::KernelThread;

/// How long a new address waits for its services.
const SERVICES_WITHIN: Duration = Duration::from_secs(1);

/// New addresses that wait for their services.
pub(super) struct Hold {
    /// Not longer than until here.
    pub(super) until: Instant,
    /// The wishes that first had all of them.
    serial: u64,
    vips: BTreeSet<Zoned>,
}

impl KernelThread {
    /// A new address waits until its services are in the kernel, or clients would be refused. It
    /// does not wait for ever: a VIP that serves in part is better than none, and another director
    /// that does better gets it.
    pub(super) fn hold_back(&mut self, desired: &mut Desired) {
        if desired.state.config.virtual_servers.is_empty() {
            self.hold = None;
            return;
        }
        let new = |one: &Binding| !self.bound.contains(&one.vip());
        let news: BTreeSet<Zoned> =
            desired.bindings.iter().filter(|one| new(one)).map(Binding::vip).collect();
        let hold = match self.hold.take() {
            Some(hold) if news.is_subset(&hold.vips) => hold,
            earlier => Hold {
                until: earlier.map_or_else(|| Instant::now() + SERVICES_WITHIN, |one| one.until),
                serial: desired.serial,
                vips: news.clone(),
            },
        };
        // Newer wishes for what is behind them may come for ever: these were put once.
        if news.is_empty() || *self.services_ready.borrow_and_update() >= hold.serial {
            return;
        }
        if Instant::now() < hold.until {
            desired.bindings.retain(|one| !new(one));
            self.hold = Some(hold);
            return;
        }
        tracing::error!("virtual servers are not in the kernel yet: their VIPs do not wait longer");
        let groups: BTreeSet<GroupId> =
            desired.bindings.iter().filter(|one| new(one)).map(|one| one.group).collect();
        let late = desired.state.groups.iter().filter(|(_, group)| groups.contains(group));
        let why = "its virtual servers are not in the kernel yet";
        let late: Vec<_> = late.map(|(name, _)| (name.clone(), why.to_owned())).collect();
        // The thread that is late withdraws this when it comes round.
        self.eligibility.send_if_modified(|one| {
            let before = one.impaired.len();
            one.impaired.extend(late);
            one.impaired.len() != before
        });
    }
}
