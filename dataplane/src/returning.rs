//! `net.ipv4.vs.expire_quiescent_template`: whether persistent clients are moved off a real server
//! of weight 0.
//!
//! The sysctl applies to all services of the network namespace. The [`ServiceRecord`] notes any
//! change that we make, so that the sysctl is restored even if the daemon dies.

use std::io;

use leasehold_dataplane_core::service::{Returning, Table, returning};

use crate::sysctl::IpvsSwitch;
use crate::{Owned, ServiceRecord};

const SETTING: IpvsSwitch = IpvsSwitch(Owned::ExpireTemplates.name());

/// Sets the sysctl to the value that the services of `table` need, unless the change would affect
/// another program. `others` is true if another program has persistent services. Returns a warning
/// if the sysctl could not be set.
pub fn reconcile(table: &Table, others: bool, record: &mut ServiceRecord) -> Option<String> {
    // Without IPVS the sysctl does not exist.
    let is_on = SETTING.is_on().ok()?;
    let done = match returning(table, others, is_on, record.has(Owned::ExpireTemplates)) {
        Returning::Leave => return None,
        Returning::Shared => {
            Err(io::Error::other("another program also has persistent IPVS services"))
        }
        Returning::SwitchOn => {
            // Record the change first: an unrecorded change would never be undone.
            let done = record.note(Owned::ExpireTemplates, true).and_then(|()| SETTING.set(true));
            if done.is_err() {
                // If this write fails, the next pass reports it.
                let _ = record.note(Owned::ExpireTemplates, false);
            }
            done
        }
        Returning::Restore => {
            SETTING.set(false).and_then(|()| record.note(Owned::ExpireTemplates, false))
        }
    };
    let why = done.err()?;
    Some(format!(
        "{SETTING} was not changed: {why}; while this sysctl is 0, persistent clients keep \
         using drained real servers; set it to 1 if that suits all services on this machine"
    ))
}
