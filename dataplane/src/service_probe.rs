//! Programs services in a network namespace that is thrown away afterwards.
//!
//! That shows whether this machine has the modules and programs that they need, and touches neither
//! its traffic nor services that keepalived or an operator has made.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use leasehold_dataplane_core::service::{Drains, Table};
use leasehold_model::Dataplane;
use nix::sched::{CloneFlags, unshare};

use crate::fence::boot_now;
use crate::{Balancer, BalancerError, DesiredServices, Failures};

/// The services of `table` that can't be programmed here.
///
/// # Errors
/// Where this process may not make a namespace, as in many containers.
pub fn rehearse(choice: Dataplane, mut table: Table) -> io::Result<Failures> {
    // The namespace ends with the thread.
    let thread = std::thread::Builder::new().name("rehearsal".to_owned()).spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET)?;
        let outcome = program(choice, &mut table);
        Ok(outcome
            .unwrap_or_else(|error| table.keys().map(|key| (*key, error.to_string())).collect()))
    })?;
    thread.join().map_err(|_| io::Error::other("the rehearsal panicked"))?
}

fn program(choice: Dataplane, table: &mut Table) -> Result<Failures, BalancerError> {
    let mut balancer = Balancer::open(choice)?;
    if matches!(balancer, Balancer::Ipvs(_)) {
        // IPVS takes no real server in a namespace without routes, and needs no module for one.
        table.values_mut().for_each(|service| service.servers.clear());
    }
    let wishes = DesiredServices {
        table,
        owned: &BTreeSet::new(),
        sync: None,
        end_sync: false,
        timeouts: None,
        drain_for: Duration::ZERO,
    };
    Ok(balancer.put(&wishes, &mut Drains::default(), boot_now())?.failures)
}
