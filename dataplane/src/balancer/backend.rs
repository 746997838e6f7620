//! One interface to the kernel's load balancers, IPVS and nftables.

use std::collections::BTreeSet;
use std::path::Path;

use leasehold_dataplane_core::service::{Drains, Key, Table};
use leasehold_ipvs as kernel;
use leasehold_model::{BootNanos, Dataplane};

use crate::balancer::expiry;
use crate::balancer::ipvs::Ipvs;
use crate::balancer::ipvs_sysctl::IpvsSysctl;
use crate::balancer::nftables::Nftables;
use crate::balancer::pass::{DesiredServices, Failures, PassResult};
use crate::balancer::service_record::{Owned, ServiceRecord};
use crate::balancer::tables::{self, NftError};
use crate::host::firewall::has_conntrack;
use crate::host::ipvs_module;

/// Why services can't be programmed.
#[derive(Debug, thiserror::Error)]
pub enum BalancerError {
    #[error(transparent)]
    Ipvs(#[from] kernel::Error),
    #[error("cannot remove service {0} from IPVS: {1}")]
    Left(Key, String),
    #[error("cannot access the record of programmed services: {0}")]
    Record(#[source] std::io::Error),
    #[error(transparent)]
    Nftables(#[from] NftError),
}

/// The balancer of this network namespace.
#[derive(Debug)]
pub enum Balancer {
    Ipvs(Box<Ipvs>),
    Nftables(Box<Nftables>),
}

/// Removes the services and the sync daemon that a dead daemon listed in its [`ServiceRecord`].
///
/// # Errors
/// If the kernel cannot be reached. Anything that the kernel refuses to remove stays in the record.
pub fn clear(record: &Path) -> Result<(), BalancerError> {
    let mut record = ServiceRecord::open(record).map_err(BalancerError::Record)?;
    if record.is_empty() {
        return Ok(());
    }
    expiry::restore(&mut record);
    let left = match Ipvs::open() {
        Ok(mut ipvs) => {
            ipvs.restore_settings(&mut record);
            ipvs.remove_stale(&Table::new(), record.keys())?
        }
        Err(kernel::Error::NoIpvs) => Failures::new(),
        Err(error) => return Err(error.into()),
    };
    for (key, why) in &left {
        tracing::warn!("cannot remove service {key}: {why}");
    }
    IpvsSysctl::restore(&[], &mut record);
    clear_tables(&mut record);
    if let Err(error) = record.write(left.into_keys().collect()) {
        tracing::warn!(%error, "cannot update the record of programmed services");
    }
    Ok(())
}

/// Removes our nftables tables. The `record` does not know those from a saved ruleset, but any that
/// translate need conntrack. Without either, the kernel need not load nftables just to answer.
pub fn clear_tables(record: &mut ServiceRecord) {
    if record.has(Owned::Tables) || has_conntrack() {
        tables::delete_all();
    }
    if record.has(Owned::Tables) {
        record.note_or_warn(Owned::Tables, false);
    }
}

fn clear_balancer_table() {
    if has_conntrack() {
        tables::delete(&[tables::BALANCER]);
    }
}

impl Balancer {
    /// Opens the configured balancer (IPVS or nftables), and removes our services from the other
    /// balancer.
    ///
    /// # Errors
    /// If this kernel lacks that balancer.
    pub fn open_alone(
        choice: Dataplane,
        record: &mut ServiceRecord,
    ) -> Result<Self, BalancerError> {
        let opened = Self::open(choice)?;
        match &opened {
            Self::Ipvs(_) => clear_balancer_table(),
            // Only if IPVS is already loaded: do not load it just to clean up.
            Self::Nftables(_) if ipvs_module::is_loaded() => {
                let mut ipvs = Ipvs::open()?;
                ipvs.restore_settings(record);
                let left = ipvs.remove_stale(&Table::new(), record.keys())?;
                if let Some((key, why)) = left.into_iter().next() {
                    return Err(BalancerError::Left(key, why));
                }
            }
            Self::Nftables(_) => {}
        }
        Ok(opened)
    }

    /// Opens the balancer that the configuration asks for.
    ///
    /// # Errors
    /// If this kernel lacks that balancer.
    pub fn open(choice: Dataplane) -> Result<Self, BalancerError> {
        match choice {
            Dataplane::Ipvs => Ok(Self::Ipvs(Ipvs::open()?.into())),
            Dataplane::Nftables => Ok(Self::Nftables(Nftables::open()?.into())),
            Dataplane::Auto => match Ipvs::open() {
                Ok(ipvs) => Ok(Self::Ipvs(ipvs.into())),
                Err(kernel::Error::NoIpvs) => Ok(Self::Nftables(Nftables::open()?.into())),
                Err(error) => Err(error.into()),
            },
        }
    }

    /// Creates missing services and updates changed services. Removes no service.
    ///
    /// # Errors
    /// If the kernel cannot be reached. Refused requests are returned as failures instead.
    pub fn apply(
        &mut self,
        desired: &DesiredServices<'_>,
        drains: &mut Drains,
        now: BootNanos,
    ) -> Result<PassResult, BalancerError> {
        match self {
            Self::Ipvs(ipvs) => Ok(ipvs.apply(desired, drains, now)?),
            Self::Nftables(nftables) => Ok(nftables.apply(desired)?),
        }
    }

    /// Waits until [`apply`](Self::apply) has connections to end, or has ended connections to return.
    /// Cancelling this loses nothing.
    pub async fn needs_pass(&self) {
        match self {
            Self::Ipvs(ipvs) => ipvs.listing_finished().await,
            Self::Nftables(nftables) => nftables.connections_ended().await,
        }
    }

    /// Sends only what differs between the real servers of `desired` and `programmed`, without reading
    /// the kernel. Returns false if that is not enough, or a request failed. The caller must then call
    /// [`apply`](Self::apply).
    pub fn amend(&mut self, desired: &Table, programmed: &Table) -> bool {
        match self {
            Self::Ipvs(ipvs) => ipvs.amend(desired, programmed),
            Self::Nftables(nftables) => nftables.amend(desired),
        }
    }

    /// Call this after a change of the nftables ruleset. Returns whether [`apply`](Self::apply) must
    /// repair the services.
    pub fn handle_ruleset_change(&mut self) -> bool {
        match self {
            Self::Ipvs(_) => {
                // A saved ruleset may have brought it back.
                clear_balancer_table();
                false
            }
            Self::Nftables(nftables) => nftables.is_disturbed(),
        }
    }

    /// Whether another program's change of the nftables table was undone since the last call.
    pub fn take_repair(&mut self) -> bool {
        match self {
            Self::Ipvs(_) => false,
            Self::Nftables(nftables) => nftables.take_repair(),
        }
    }

    /// Removes the services in `owned` that are not in `table`.
    ///
    /// # Errors
    /// If the kernel cannot be reached. Refused requests are returned as failures instead.
    pub fn remove_stale(
        &mut self,
        table: &Table,
        owned: &BTreeSet<Key>,
    ) -> Result<Failures, BalancerError> {
        match self {
            Self::Ipvs(ipvs) => Ok(ipvs.remove_stale(table, owned)?),
            Self::Nftables(nftables) => {
                nftables.remove_stale(table)?;
                Ok(Failures::new())
            }
        }
    }
}
