//! The test network: the guest, two more directors, and a client that records who replies for the
//! VIP.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use leasehold_lab::cluster::{Cluster, Plan};
use leasehold_lab::{Observation, Observer, Returns, find_binary};
use leasehold_tests::emulator;

use crate::guest::{self, Guest};

pub(crate) const VIP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 168, 1, 100));

/// A timeout that is long enough for an emulated reboot.
pub(crate) const LONG: Duration = Duration::from_secs(300);

/// The ttl of the profile `wan`. An emulated director needs a ttl this long.
pub(crate) const TTL: Duration = Duration::from_secs(6);

pub(crate) struct GuestWithPeers {
    pub(crate) guest: Guest,
    /// ds1 and ds2, which run natively.
    pub(crate) peers: Cluster,
}

impl GuestWithPeers {
    /// `folder` contains `debian.tar` and `leasehold.deb`.
    pub(crate) fn start(folder: &Path) -> Result<Self> {
        let plan = Plan::new(find_binary()?);
        let peers =
            Cluster::start(&Plan { directors: 2, profile: "wan", logs_grants: true, ..plan })?;
        let package = folder.join("leasehold.deb");
        Ok(Self { guest: Guest::boot(&folder.join("debian.tar"), &package, &peers.lan)?, peers })
    }

    pub(crate) fn show(&mut self, line: &str) -> Result<String> {
        self.guest.show(line)
    }

    pub(crate) fn expect(&mut self, line: &str, expected: &str) -> Result<()> {
        self.guest.expect(line, expected)
    }

    fn observe(&self) -> Result<Observer> {
        Ok(emulator::observe(&self.peers.client, VIP)?)
    }

    pub(crate) fn wait_until_guest_answers(&self) -> Result<()> {
        Ok(self.observe()?.wait_for(VIP, Some(guest::MAC), LONG).map(drop)?)
    }

    /// Runs `act` while the guest holds the VIP, then waits until the guest holds the VIP again.
    /// Fails if two directors replied for the VIP at once, or if the outage was longer than
    /// `limit`.
    pub(crate) fn judge(
        &mut self,
        what: &str,
        limit: Duration,
        act: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<Observation> {
        self.wait_until_guest_answers()?;
        let observer = self.observe()?;
        observer.wait_for(VIP, Some(guest::MAC), LONG)?;
        act(self)?;
        observer.wait_for(VIP, Some(guest::MAC), LONG)?;
        let seen = observer.stop()?;
        let outage = seen.outage(VIP, seen.started_ns).map_or(0, |outage| outage.length_ns);
        let outage = Duration::from_nanos(outage);
        let grants = self.peers.grants_with("VI_1", &[("ds3", guest::MAC)])?;
        let duplicates = seen.duplicates(VIP, Returns::Granted(&grants));
        println!(
            "== {what}: silent for {} ms, {} duplicates",
            outage.as_millis(),
            duplicates.len()
        );
        ensure!(duplicates.is_empty(), "{what}: {duplicates:?}");
        ensure!(outage <= limit, "{what}: {limit:?} of silence are allowed");
        Ok(seen)
    }
}
