//! The service probe: programs services in a temporary network namespace.
//!
//! The probe shows whether this machine has the modules and programs that the services need. It
//! affects neither the machine's traffic nor services that keepalived or an operator created.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use leasehold_dataplane_core::service::{Drains, Table};
use leasehold_model::Dataplane;
use nix::sched::{CloneFlags, unshare};

use crate::balancer::backend::{Balancer, BalancerError};
use crate::balancer::pass::{DesiredServices, Failures};
use crate::fence::boot_now;

/// The services of `table` that can't be programmed here.
///
/// # Errors
/// If this process may not create a network namespace, as in many containers.
pub fn probe_services(choice: Dataplane, mut table: Table) -> io::Result<Failures> {
    // The namespace ends with the thread.
    let thread = std::thread::Builder::new().name("service-probe".to_owned()).spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET)?;
        let outcome = program(choice, &mut table);
        Ok(outcome
            .unwrap_or_else(|error| table.keys().map(|key| (*key, error.to_string())).collect()))
    })?;
    thread.join().map_err(|_| io::Error::other("the service probe panicked"))?
}

fn program(choice: Dataplane, table: &mut Table) -> Result<Failures, BalancerError> {
    let mut balancer = Balancer::open(choice)?;
    if matches!(balancer, Balancer::Ipvs(_)) {
        // IPVS rejects real servers in a namespace without routes, and real servers need no module.
        table.values_mut().for_each(|service| service.servers.clear());
    }
    let desired = DesiredServices {
        table,
        owned: &BTreeSet::new(),
        flows: None,
        timeouts: None,
        drain_for: Duration::ZERO,
    };
    Ok(balancer.apply(&desired, &mut Drains::default(), boot_now())?.failures)
}
