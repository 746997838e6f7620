//! A director's fence, addresses and announcements together.
//!
//! It binds and unbinds VIPs but never opens the fence: the thread that owns the leases writes the
//! deadlines, through its own [`Gate`].

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use leasehold_dataplane_core::plan::{
    AddressOp, Binding, Bound, SourceTable, ahead_of_own, diff, lent,
};
use leasehold_model::Zoned;

use crate::address::Addresses;
use crate::announce::Announcer;
use crate::fence::{Attached, Fence, Gate, Home};
use crate::macvlan::Macvlans;
use crate::route::Routes;
use crate::sysctl;
use crate::{DataplaneError, Sources};

/// A director's kernel.
#[derive(Debug)]
pub struct Kernel {
    /// Absent with `fence = "address-lifetime"`.
    pub fence: Option<Fence>,
    pub addresses: Addresses,
    pub announcer: Announcer,
    /// Learns of each VIP before it is bound.
    pub sources: Sources,
    own: BTreeSet<IpAddr>,
    /// The interfaces that carry the addresses in `own`.
    addressed: BTreeSet<String>,
    /// Every address at the last read.
    present: BTreeSet<Zoned>,
    /// VIPs that are served by an address of the machine's own.
    lent: BTreeSet<Zoned>,
    /// VIPs still listed before the machine's own address even after being rebound.
    stubborn: BTreeSet<Zoned>,
}

/// What [`Kernel::reconcile`] had to put right.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub bound: Vec<Zoned>,
    pub unbound: Vec<Zoned>,
    /// VIPs rebound so that they are listed after the machine's own address.
    pub reordered: Vec<Zoned>,
    pub fence: Attached,
}

/// Rounds after which a remaining difference is an error. Unbinding an address may remove others of
/// its subnet, which takes a second round to see and a third to confirm.
const ROUNDS: usize = 3;

/// How long a reconcile attaches the fence, so that hundreds of interfaces let no address expire.
const ATTACHING_AT_MOST: Duration = Duration::from_millis(50);

impl Kernel {
    /// `fence` is absent if only the addresses' lifetimes end a lease.
    ///
    /// # Errors
    /// Where the kernel gives no netlink socket.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    pub fn open(fence: Option<Fence>) -> Result<Self, DataplaneError> {
        let addresses = Addresses::open()?;
        Ok(Self {
            fence,
            announcer: Announcer::new(addresses.handle().clone()),
            addresses,
            sources: Sources::default(),
            own: BTreeSet::new(),
            addressed: BTreeSet::new(),
            present: BTreeSet::new(),
            lent: BTreeSet::new(),
            stubborn: BTreeSet::new(),
        })
    }

    /// Attaches the fence, to every interface if an address is new, and prepares it for `bindings`.
    fn guard(&mut self, bindings: &[Binding]) -> Result<Attached, DataplaneError> {
        let Some(fence) = &mut self.fence else { return Ok(Attached::default()) };
        let binds = bindings.iter().any(|binding| !self.present.contains(&binding.vip()));
        let attached = fence.attach_within(ATTACHING_AT_MOST, binds)?;
        fence.end_transit(bindings.iter().map(Binding::vip))?;
        let gate = fence.gate()?;
        for one in bindings {
            if gate.group_of(one.vip())? != Some(one.group) {
                return Err(DataplaneError::Unfenced { address: one.address, group: one.group });
            }
        }
        Ok(attached)
    }

    /// Lets this machine forward packets to these VIPs while their fence is closed, and to no
    /// others. Leaves out those that were bound, by anybody, at the last reconcile.
    ///
    /// # Errors
    /// Where the kernel refuses a write.
    pub fn set_transit(
        &mut self,
        vips: impl Iterator<Item = (Zoned, Home)>,
    ) -> Result<(), DataplaneError> {
        let Some(fence) = &mut self.fence else { return Ok(()) };
        Ok(fence.set_transit(vips.filter(|(vip, _)| !self.present.contains(vip)))?)
    }

    /// Announces the VIPs. Call it once the fence is open, and whenever neighbours may be stale.
    ///
    /// # Errors
    /// The first failure; the others have been tried all the same.
    pub async fn announce(&self, bindings: &[Binding]) -> Result<(), DataplaneError> {
        let vips = bindings.iter().map(|one| (one.interface.as_str(), one.address));
        self.announcer.announce(vips).await
    }

    /// Renews the lifetimes of bound VIPs, and binds any that is missing. An address of the
    /// machine's own that serves in place of one stays as it is.
    ///
    /// # Errors
    /// The first failure; the others have been tried all the same.
    pub async fn refresh(
        &self,
        bindings: &[Binding],
        valid_for: Duration,
    ) -> Result<(), DataplaneError> {
        let ours = bindings.iter().filter(|one| !self.lent.contains(&one.vip()));
        self.addresses.renew(&ours.cloned().collect::<Vec<_>>(), valid_for).await
    }

    /// Reconciles the kernel: attaches the fence to every interface, binds `desired`, and unbinds
    /// the other VIPs in `owned`.
    ///
    /// # Errors
    /// If an address is not behind the fence, in which case none is bound; if the kernel refuses;
    /// or if something keeps undoing the changes.
    pub async fn reconcile(
        &mut self,
        desired: &[Binding],
        owned: &BTreeSet<Zoned>,
        valid_for: Duration,
    ) -> Result<Report, DataplaneError> {
        let fence = self.guard(desired)?;
        let report = self.converge(desired, owned, valid_for).await?;
        Ok(Report { fence, ..report })
    }

    /// Every address there is.
    ///
    /// Without a fence an address answers for as long as it is bound, so a VIP must then be unbound
    /// even if someone else configured it.
    ///
    /// # Errors
    /// Where the kernel does not say.
    pub async fn read(&mut self) -> Result<Vec<Bound>, DataplaneError> {
        let mut all = self.addresses.read().await?;
        self.present = all.iter().map(Bound::vip).collect();
        let own = all.iter().filter(|one| one.own && is_reachable(&one.address));
        self.own = own.clone().map(|one| one.address).collect();
        self.addressed = own.map(|one| one.interface.clone()).collect();
        all.iter_mut().for_each(|one| one.own &= self.fence.is_some());
        Ok(all)
    }

    /// This machine's own addresses at the last read, without loopback and link-local ones.
    #[must_use]
    pub fn own(&self) -> &BTreeSet<IpAddr> {
        &self.own
    }

    /// Whether one of [those](Self::own) is on `interface`.
    #[must_use]
    pub fn has_address_on(&self, interface: &str) -> bool {
        self.addressed.contains(interface)
    }

    async fn converge(
        &mut self,
        desired: &[Binding],
        owned: &BTreeSet<Zoned>,
        valid_for: Duration,
    ) -> Result<Report, DataplaneError> {
        let mut report = Report::default();
        for _ in 0..ROUNDS {
            let actual = self.read().await?;
            let there = actual.iter().filter(|one| owned.contains(&one.vip()));
            let there = there.map(|one| (one.address, &one.interface));
            let coming = desired.iter().map(|one| (one.address, &one.interface));
            self.sources.set(SourceTable::new(there.chain(coming), &actual));
            let mut ops = diff(desired, &actual, owned);
            self.lent = lent(desired, &actual);
            for op in &ops {
                match op {
                    AddressOp::Bind(binding) => report.bound.push(binding.vip()),
                    AddressOp::Unbind(bound) => report.unbound.push(bound.vip()),
                }
            }
            if ops.is_empty() {
                ops = self.put_in_order(desired, &actual, owned, &mut report);
            }
            if ops.is_empty() {
                return Ok(report);
            }
            // A VIP may expire on its own, and must not take its subnet's other addresses along.
            promote_secondaries(ops.iter().filter_map(|op| match op {
                AddressOp::Bind(binding) => Some(binding),
                AddressOp::Unbind(_) => None,
            }));
            self.addresses.apply(&ops, Some(valid_for)).await?;
        }
        let left = diff(desired, &self.read().await?, owned);
        match left.first() {
            None => Ok(report),
            Some(
                AddressOp::Bind(Binding { address, .. }) | AddressOp::Unbind(Bound { address, .. }),
            ) => Err(DataplaneError::NotBound { missing: left.len(), first: *address }),
        }
    }

    /// The operations that rebind VIPs after the machine's own address. They are tried once each
    /// time VIPs are found before it.
    fn put_in_order(
        &mut self,
        desired: &[Binding],
        actual: &[Bound],
        owned: &BTreeSet<Zoned>,
        report: &mut Report,
    ) -> Vec<AddressOp> {
        let ahead = ahead_of_own(desired, actual, owned);
        let names: BTreeSet<Zoned> = ahead.iter().map(|(_, one)| one.vip()).collect();
        // Do not rebind a VIP if unbinding it would remove the subnet's other addresses.
        let is_safe = promote_secondaries(ahead.iter().map(|(_, one)| one));
        if !is_safe || !report.reordered.is_empty() || names.is_subset(&self.stubborn) {
            self.stubborn = names;
            return Vec::new();
        }
        report.reordered.extend(names);
        let (gone, come): (Vec<_>, Vec<_>) = ahead.into_iter().unzip();
        let gone = gone.into_iter().map(AddressOp::Unbind);
        gone.chain(come.into_iter().map(AddressOp::Bind)).collect()
    }
}

/// Enables `promote_secondaries` on the interfaces of the IPv4 bindings. False if any fails.
fn promote_secondaries<'a>(bindings: impl Iterator<Item = &'a Binding>) -> bool {
    let v4 = bindings.filter(|one| one.address.is_ipv4());
    let interfaces: BTreeSet<&str> = v4.map(|one| one.interface.as_str()).collect();
    // Collect first, so that one failure does not skip the remaining interfaces.
    let set: Vec<bool> = interfaces.into_iter().map(sysctl::promote_secondaries).collect();
    !set.contains(&false)
}

/// Whether the address is reachable from beyond its own link.
fn is_reachable(address: &IpAddr) -> bool {
    !address.is_loopback()
        && match address {
            IpAddr::V4(address) => !address.is_link_local(),
            IpAddr::V6(address) => !address.is_unicast_link_local(),
        }
}

/// What is left to do for a daemon that is gone: close its fence, then unbind its VIPs and remove
/// its routes, its rules and its macvlans.
///
/// The VIPs are those behind the fence that `gate` belongs to, and those in `vips`. One that
/// somebody else gave to this machine stays. The daemon must be gone for good: one that wakes would
/// open the fence again.
///
/// # Errors
/// Where the kernel refuses; all of it has been tried all the same.
///
/// # Panics
/// Outside a tokio runtime.
pub async fn strip(
    gate: Option<&mut Gate>,
    vips: &BTreeSet<IpAddr>,
) -> Result<BTreeSet<Zoned>, DataplaneError> {
    let mut owned = BTreeSet::new();
    let closed = match gate {
        None => Ok(()),
        Some(gate) => {
            let closed = gate.close_all();
            owned.extend(gate.vips().unwrap_or_default().into_keys());
            closed
        }
    };
    let routed = async { Routes::open()?.clear().await }.await;
    let addresses = Addresses::open()?;
    let actual = addresses.read().await?;
    owned.extend(actual.iter().filter(|one| vips.contains(&one.address)).map(Bound::vip));
    let stale = diff(&[], &actual, &owned);
    let unbound = addresses.apply(&stale, None).await;
    let cleared = Macvlans::new(addresses.handle().clone()).clear().await;
    unbound?;
    closed?;
    routed?;
    cleared?;
    Ok(owned)
}
