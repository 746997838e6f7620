//! Load balancing by NAT for kernels without IPVS. It keeps the services in one nftables table.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use leasehold_dataplane_core::service::{
    Change, Key, Load, Loads, Ruleset, Service, Table, Tags, counted_server, refused, unservable,
};
use leasehold_model::{BootNanos, PortSet, Problem, Rest};

use crate::balancer::pass::{DesiredServices, Failures, PassResult};
use crate::balancer::tables::{BALANCER, NftError, OwnTable, Rule, list_chains, nft};
use crate::connections::stale_flows::StaleFlows;
use crate::fence::boot_now;
use crate::host::sysctl::lacks_conntrack_events;

/// How long to wait before retrying a refused service.
const REFUSED_FOR: Duration = Duration::from_secs(60);

/// The most `nft` runs used to find refused services. This finds about three among a thousand.
const TRIES: usize = 40;

/// The whole table is read for its counters and for outside changes: for 1 % of the time, unless the
/// counters would then get older than 15 s.
const READING_REST: Rest = Rest::new(100, Duration::from_secs(15));

/// The nftables backend of this network namespace.
#[derive(Debug)]
pub struct Nftables {
    table: OwnTable,
    ruleset: Ruleset,
    reading_due: Instant,
    reading_took: Duration,
    /// The services that caused the kernel to refuse the whole table.
    refused: BTreeMap<Key, Refused>,
    stale_flows: StaleFlows,
    /// No connection is learnt, whatever the services say.
    is_obstructed: bool,
    /// Each real server's connections, over all rules that it has had.
    connections: BTreeMap<(Key, SocketAddr), u64>,
    /// By a rule's handle: the packets that `connections` includes.
    counted: BTreeMap<u64, u64>,
    counted_at: BootNanos,
    /// Whether a failed partial change was logged. Every later change may fail in the same way.
    has_logged_rewrite: bool,
}

/// Services to put in, or to remove.
type Changes = Vec<(Key, Option<Service>)>;

#[derive(Debug)]
struct Refused {
    service: Service,
    why: String,
    at: Instant,
}

/// Why no connection is learnt from conntrack.
#[must_use]
pub fn events_are_off() -> Problem {
    Problem::new("net.netfilter.nf_conntrack_events is 0", "set it to 1")
}

impl Nftables {
    /// # Errors
    /// If `nft` is missing, or the kernel has no nftables.
    pub fn open() -> Result<Self, NftError> {
        list_chains()?;
        Ok(Self {
            table: OwnTable::open(BALANCER)?,
            ruleset: Ruleset::default(),
            reading_due: Instant::now(),
            reading_took: Duration::ZERO,
            refused: BTreeMap::new(),
            stale_flows: StaleFlows::spawn().map_err(NftError::Run)?,
            is_obstructed: false,
            connections: BTreeMap::new(),
            counted: BTreeMap::new(),
            counted_at: boot_now(),
            has_logged_rewrite: false,
        })
    }

    /// Creates and updates services. An unwanted service, and one whose lease has ended, gets its
    /// packets until [`Nftables::remove_stale`].
    pub(crate) fn apply(&mut self, desired: &DesiredServices<'_>) -> Result<PassResult, NftError> {
        self.refused.retain(|key, refused| {
            desired.table.get(key) == Some(&refused.service) && refused.at.elapsed() < REFUSED_FOR
        });
        let mut changes = self.changes(desired.table);
        changes.retain(|(key, service)| !self.is_given_up(key, service.as_ref()));
        if changes.is_empty() {
            self.read()?;
        }
        self.put(changes)?;
        let mut failures = Failures::new();
        for (key, service) in desired.table {
            if let Some(why) = unservable(key, service) {
                failures.insert(*key, why.to_string());
            } else if let Some(refused) = self.refused.get(key) {
                failures.insert(*key, refused.why.clone());
            }
        }
        Ok(PassResult {
            failures,
            loads: self.loads(desired.table),
            ended: self.stale_flows.take_ended(),
            has_others: false,
        })
    }

    /// Updates only these services. Returns false if any of them is not served as wanted.
    pub(crate) fn amend(&mut self, some: &Table) -> bool {
        let mut changes = self.changes(some);
        changes.retain(|(key, service)| !self.is_given_up(key, service.as_ref()));
        self.put(changes).is_ok()
            && some.iter().all(|(key, service)| self.ruleset.services().get(key) == Some(service))
    }

    /// Removes all services that are not in `table`, and ends those that it has for a standby.
    pub(crate) fn remove_stale(&mut self, table: &Table) -> Result<(), NftError> {
        let mut changes = self.changes(table);
        let stale = self.ruleset.services().keys().filter(|key| !table.contains_key(key));
        changes.extend(stale.map(|key| (*key, None)));
        self.put(changes)
    }

    /// Whether another program has removed or replaced the table. This is quick.
    pub(crate) fn is_disturbed(&mut self) -> bool {
        self.table.verify_quickly()
    }

    /// Whether the table was written anew since the last call, after another program's change.
    pub(crate) fn take_repair(&mut self) -> bool {
        self.table.take_repair()
    }

    /// The ports of all services in the table, also of those on standby.
    #[must_use]
    pub fn ports(&self) -> Vec<PortSet> {
        self.ruleset.services().iter().filter_map(|(key, service)| service.ports(*key)).collect()
    }

    /// The tags of the services with persistence.
    #[must_use]
    pub fn tags(&self) -> &BTreeMap<Key, Tags> {
        self.ruleset.tags()
    }

    /// Says why conntrack tells of no connection, if that is so. Call it before each pass.
    pub fn check_events(&mut self) -> Option<Problem> {
        self.is_obstructed = lacks_conntrack_events();
        self.is_obstructed.then(events_are_off)
    }

    pub(crate) async fn connections_ended(&self) {
        self.stale_flows.has_ended.notified().await;
    }

    fn changes(&self, table: &Table) -> Changes {
        let change = |(key, service): (&Key, &Service)| {
            let is_served = unservable(key, service).is_none() && !self.refused.contains_key(key);
            let wanted = is_served.then_some(service);
            (self.ruleset.services().get(key) != wanted).then(|| (*key, wanted.cloned()))
        };
        table.iter().filter_map(change).collect()
    }

    fn is_given_up(&self, key: &Key, wanted: Option<&Service>) -> bool {
        wanted.is_some_and(|wanted| wanted.is_standby)
            && self.ruleset.services().get(key).is_some_and(|service| !service.is_standby)
    }

    fn served(&self) -> impl Iterator<Item = (&Key, &Service)> {
        self.ruleset.services().iter().filter(|(_, service)| !service.is_standby)
    }

    /// Makes the changes, and repairs a table that is not in place.
    fn put(&mut self, changes: Changes) -> Result<(), NftError> {
        let has_changes = !changes.is_empty();
        let has_served = self.served().next().is_some();
        let change = self.ruleset.update(changes);
        let is_done = !self.ruleset.services().is_empty()
            && self.table.is_in_place()
            && (change.is_empty() || self.change(&change, has_served));
        if !is_done {
            self.write()?;
        }
        if has_changes || !is_done {
            let served = self.served().map(|(key, service)| {
                let keeps_connections = service.keeps_connections && !self.is_obstructed;
                (*key, Service { keeps_connections, ..service.clone() })
            });
            self.stale_flows.handle_table(served.collect());
        }
        Ok(())
    }

    /// Returns false if the table must be written whole. That does not depend on its contents, so it
    /// may work where a change has failed.
    fn change(&mut self, change: &Change, has_counts: bool) -> bool {
        if has_counts {
            for chain in change.chains().into_keys() {
                self.count(self.table.rules(Some(chain)).unwrap_or_default());
            }
        }
        let Err(error) = self.table.change(change) else { return true };
        if !self.table.is_disturbed() && !std::mem::replace(&mut self.has_logged_rewrite, true) {
            tracing::info!(
                "writing the whole nftables table, because a partial change failed (this is logged \
                 only once): {error}"
            );
        }
        false
    }

    /// Replaces the kernel's table, omitting the services that the kernel refuses.
    fn write(&mut self) -> Result<(), NftError> {
        self.counted.clear();
        let why = match self.table.write(&self.ruleset.contents()) {
            Err(NftError::Refused(why)) => why,
            other => return other,
        };
        let found = refused(self.ruleset.services(), TRIES, |some| {
            match nft(&["--check", "-f", "-"], &Ruleset::of(some).contents().script(BALANCER)) {
                Ok(_) => Ok(None),
                Err(NftError::Refused(why)) => Ok(Some(why)),
                Err(error) => Err(error),
            }
        })?;
        if found.is_empty() {
            return Err(NftError::Refused(why));
        }
        let removals = found.keys().map(|key| (*key, None)).collect();
        for (key, why) in found {
            let service = self.ruleset.services()[&key].clone();
            let why = format!("nft refused the service: {why}");
            self.refused.insert(key, Refused { service, why, at: Instant::now() });
        }
        self.ruleset.update(removals);
        self.table.write(&self.ruleset.contents())
    }

    /// Verifies the table and adds up its counters, if that is due.
    fn read(&mut self) -> Result<(), NftError> {
        let begun = Instant::now();
        let is_needed = self.served().next().is_some() || self.table.needs_verifying();
        if begun < self.reading_due || !is_needed || !self.table.is_in_place() {
            return Ok(());
        }
        let rules = self.table.verify()?;
        if !self.table.is_disturbed() {
            // Only the rules that still exist are remembered.
            self.counted = self.count(rules).into_iter().collect();
            self.counted_at = boot_now();
        }
        // Go by the quicker of two readings, so that a single stall does not stop the counters.
        let before = std::mem::replace(&mut self.reading_took, begun.elapsed());
        self.reading_due = begun + READING_REST.after(before.min(self.reading_took));
        Ok(())
    }

    /// Adds the new connections of these rules. Returns the handle and packets of those that have any.
    fn count(&mut self, rules: Vec<Rule>) -> Vec<(u64, u64)> {
        let count = |Rule { handle, counter, .. }| {
            let (comment, packets) = counter.filter(|(_, packets)| *packets > 0)?;
            let before = self.counted.insert(handle, packets).unwrap_or(0);
            *self.connections.entry(counted_server(&comment)?).or_default() +=
                packets.saturating_sub(before);
            Some((handle, packets))
        };
        rules.into_iter().filter_map(count).collect()
    }

    /// Only the records know the open connections.
    fn loads(&mut self, table: &Table) -> Loads {
        let mut loads = Loads::default();
        for (key, service) in table.iter().filter(|(_, service)| !service.is_standby) {
            for server in service.servers.iter().map(|server| (*key, server.address)) {
                let mut load = Load::default();
                load.traffic.connections = self.connections.get(&server).copied().unwrap_or(0);
                loads.by_server.insert(server, load);
            }
        }
        self.connections.retain(|server, _| loads.by_server.contains_key(server));
        Loads { read_at: self.counted_at, ..loads }
    }
}
