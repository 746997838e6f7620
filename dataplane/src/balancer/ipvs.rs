//! The IPVS backend: turns desired services into kernel requests, and reads the actual ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use leasehold_dataplane_core::connection::IpvsTimeouts;
use leasehold_dataplane_core::service::{
    Drains, Existing, ExistingServer, Key, Load, Loads, Op, Put, Removals, Server, Settings,
    Stickiness, Table, Traffic, amend, diff,
};
use leasehold_ipvs::{
    Checksum, Client, Destination, DestinationStatus, Encapsulation, Error, Flags, Persistence,
    Refusal, Request, Service, ServiceId, ServiceStatus, Stats, Timeouts,
};
use leasehold_model::{
    BootNanos, Family, Forward, GroupId, LvsTimeouts, Problem, Protocol, SchedulerFlags, Tunnel,
    TunnelChecksum, TunnelKind,
};

use crate::balancer::expiry;
use crate::balancer::pass::{DesiredServices, Failures, PassResult};
use crate::balancer::service_record::{Owned, ServiceRecord};
use crate::balancer::sync_daemons::{self, Master};
use crate::connections::ipvs_listing::Listing;

const KERNEL_TCP_TIMEOUT_S: u32 = 15 * 60;
/// Linux sends its first keepalive after two hours, and gives up 11 minutes later.
const RAISED_TCP_TIMEOUT_S: u32 = 135 * 60;

/// The address of the service that makes IPVS tell of its newest connection, and of its flows. Every
/// service at this address is ours.
pub(crate) const FILLER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 88, 48, 1));

fn is_filler(key: Key) -> bool {
    matches!(key, Key::Address { address: FILLER, .. })
}

/// The IPVS backend of this network namespace.
#[derive(Debug)]
pub struct Ipvs {
    client: Client,
    /// The last error from setting the timeouts, kept so that it is logged only once.
    timeouts_error: Option<String>,
    /// Services that are confirmed to be gone from the kernel, and have not been added again.
    absent: BTreeSet<Key>,
    removals: Removals,
    listing: Listing,
    master: Master,
}

impl Ipvs {
    /// # Errors
    /// If this kernel has no IPVS.
    pub fn open() -> Result<Self, Error> {
        Ok(Self {
            client: Client::open()?,
            timeouts_error: None,
            absent: BTreeSet::new(),
            removals: Removals::default(),
            listing: Listing::default(),
            master: Master::default(),
        })
    }

    /// Sets the sysctls that move clients off the real servers of `table`. Call it before each pass.
    ///
    /// `expire_nodest_conn` is needed for the services of the groups in `expiring`. `record` must list
    /// our services. Returns a warning for each sysctl that is needed but off.
    ///
    /// # Errors
    /// If the kernel cannot be reached.
    pub fn set_expiry(
        &mut self,
        table: &Table,
        expiring: &BTreeSet<GroupId>,
        record: &mut ServiceRecord,
    ) -> Result<Vec<String>, Error> {
        let mut others = self.client.services()?;
        others.retain(|status| {
            let key = key(status.service.id);
            !record.keys().contains(&key) && !is_filler(key)
        });
        let mut warnings = Vec::from_iter(expiry::reconcile_quiescent_template(
            table.values().any(|service| service.settings.persistence.is_some()),
            others.iter().any(|status| status.service.persistence.is_some()),
            record,
        ));
        // That sysctl decides whether a failed server must be removed.
        self.removals.sysctls = expiry::read();
        let served = || table.iter().filter(|(_, service)| expiring.contains(&service.group));
        let obstacle = served().find(|(key, service)| self.removals.forbids_expiry(**key, service));
        let is_needed = served().next().is_some() && obstacle.is_none();
        warnings.extend(expiry::reconcile_nodest_conn(is_needed, !others.is_empty(), record));
        warnings.extend(obstacle.map(|(key, _)| {
            format!(
                "expire_nodest_conn is not switched on while a real server of {key} is down, \
                 because its connections would end; meanwhile the clients of a dead real server \
                 are not reset"
            )
        }));
        Ok(warnings)
    }

    /// See [`crate::Balancer::amend`]. The sysctls are taken to be as in the last pass.
    pub(crate) fn amend(&mut self, desired: &Table, programmed: &Table) -> bool {
        amend(desired, programmed, &self.removals)
            .is_some_and(|ops| self.execute(&ops).is_ok_and(|failures| failures.is_empty()))
    }

    pub(crate) async fn listing_finished(&self) {
        self.listing.finished.notified().await;
    }

    /// Creates and updates services: see [`crate::Balancer::apply`].
    pub(crate) fn apply(
        &mut self,
        desired: &DesiredServices<'_>,
        drains: &mut Drains,
        now: BootNanos,
    ) -> Result<PassResult, Error> {
        self.absent.retain(|key| !desired.table.contains_key(key));
        self.try_timeouts(desired.timeouts);
        let there = self.client.services()?;
        let is_ours = |key| {
            desired.table.contains_key(&key) || desired.owned.contains(&key) || is_filler(key)
        };
        let has_others = !there.iter().all(|status| is_ours(key(status.service.id)));
        let before = self.read_of(there, |key| desired.table.contains_key(key))?;
        self.removals.sysctls = expiry::read();
        let ended = self.listing.take_result().map_or_else(Vec::new, |listed| {
            self.removals.handle_flows(desired.table, &listed.servers, &listed.flows)
        });
        let to_list = self.removals.update(desired.table, &before);
        let ops = diff(desired.table, &before, &self.removals, drains, now, desired.drain_for);
        let mut failures = self.execute(&ops)?;
        if !failures.is_empty() {
            // A dump is not atomic: during a concurrent change, a service may be listed twice or
            // not at all. A request may have failed only for that reason, so reread and retry.
            let now_there = self.read(|key| failures.contains_key(key))?;
            let table = desired.table.iter().filter(|(key, _)| failures.contains_key(*key));
            let table = table.map(|(key, service)| (*key, service.clone())).collect();
            let mut fresh = Drains::default();
            let ops = diff(&table, &now_there, &self.removals, &mut fresh, now, desired.drain_for);
            failures = self.execute(&ops)?;
        }
        let by_server = before.iter().flat_map(|(key, service)| {
            service.servers.iter().map(|server| ((*key, server.address), server.load))
        });
        let loads = Loads {
            by_server: by_server.collect(),
            has_traffic: true,
            read_at: crate::fence::boot_now(),
            ..Loads::default()
        };
        self.listing.start(to_list, desired.flows);
        Ok(PassResult { failures, loads, ended, has_others })
    }

    /// Removes unwanted services: see [`crate::Balancer::remove_stale`].
    pub(crate) fn remove_stale(
        &mut self,
        table: &Table,
        owned: &BTreeSet<Key>,
    ) -> Result<Failures, Error> {
        let there = self.client.services()?.into_iter().map(|status| key(status.service.id));
        let there: BTreeSet<Key> = there.collect();
        // A dump may miss a service during a concurrent change: only the kernel's reply to a delete
        // request proves that the service is gone.
        let may_be = |key: &&Key| there.contains(*key) || !self.absent.contains(*key);
        let gone = owned.iter().filter(|key| !table.contains_key(*key)).filter(may_be);
        let gone: Vec<Key> = gone.copied().collect();
        let requests: Vec<Request> =
            gone.iter().map(|key| Request::DeleteService(id(*key))).collect();
        self.absent.retain(|key| owned.contains(key));
        let mut failures = Failures::new();
        for refusal in self.send(&requests)? {
            if !is_absence(&refusal) {
                failures.insert(gone[refusal.index], refusal.to_string());
            }
        }
        self.absent.extend(gone.into_iter().filter(|key| !failures.contains_key(key)));
        Ok(failures)
    }

    /// Runs our master sync daemon, and returns where it sends from. Call it before a pass, since the
    /// kernel refuses a real server of another address family while a sync daemon runs.
    ///
    /// # Errors
    /// If something keeps IPVS from telling of its connections.
    pub fn run_sync(&mut self, record: &mut ServiceRecord) -> Result<SocketAddr, Problem> {
        self.master.run(&mut self.client, record).inspect_err(|_| self.stop_sync(record))
    }

    /// Stops our sync daemons, and leaves another program's alone.
    pub fn stop_sync(&mut self, record: &mut ServiceRecord) {
        sync_daemons::end(&mut self.client, record);
    }

    /// Stops our sync daemons, and restores the timeout.
    pub fn restore_settings(&mut self, record: &mut ServiceRecord) {
        self.stop_sync(record);
        self.raise_tcp_timeout(false, record);
    }

    /// Raises the kernel's default timeout of idle TCP connections if that `is_wanted`, and restores it
    /// otherwise. An operator's own value stays. Returns the timeouts.
    pub fn raise_tcp_timeout(
        &mut self,
        is_wanted: bool,
        record: &mut ServiceRecord,
    ) -> IpvsTimeouts {
        let mut timeouts = self.client.timeouts().unwrap_or_default();
        let change = match (is_wanted, timeouts.tcp) {
            (true, Some(KERNEL_TCP_TIMEOUT_S)) => Some(RAISED_TCP_TIMEOUT_S),
            (false, Some(RAISED_TCP_TIMEOUT_S)) if record.has(Owned::TcpTimeout) => {
                Some(KERNEL_TCP_TIMEOUT_S)
            }
            _ => None,
        };
        if change.is_some() {
            record.note_or_warn(Owned::TcpTimeout, true);
            match self
                .request(Request::SetTimeouts(Timeouts { tcp: change, ..Timeouts::default() }))
            {
                Ok(()) => timeouts.tcp = change,
                Err(error) => tracing::debug!(%error, "cannot change IPVS's TCP timeout"),
            }
        }
        if record.has(Owned::TcpTimeout) && timeouts.tcp != Some(RAISED_TCP_TIMEOUT_S) {
            record.note_or_warn(Owned::TcpTimeout, false);
        }
        let [tcp, tcp_fin, udp] = [timeouts.tcp, timeouts.tcp_fin, timeouts.udp]
            .map(|seconds| Duration::from_secs(seconds.unwrap_or(KERNEL_TCP_TIMEOUT_S).into()));
        IpvsTimeouts { tcp, tcp_fin, udp }
    }

    /// Reads from the kernel the services for which `wanted` is true.
    pub(crate) fn read(
        &mut self,
        wanted: impl Fn(&Key) -> bool,
    ) -> Result<BTreeMap<Key, Existing>, Error> {
        let there = self.client.services()?;
        self.read_of(there, wanted)
    }

    fn read_of(
        &mut self,
        there: Vec<ServiceStatus>,
        wanted: impl Fn(&Key) -> bool,
    ) -> Result<BTreeMap<Key, Existing>, Error> {
        let mut found = BTreeMap::new();
        for status in there {
            let key = key(status.service.id);
            if wanted(&key) {
                let servers = self.client.destinations(&status.service.id)?;
                let servers = servers.iter().map(existing_server).collect();
                found.insert(key, Existing { settings: settings(&status.service), servers });
            }
        }
        Ok(found)
    }

    /// The IPVS client, for callers that also need services we did not configure.
    pub fn client(&mut self) -> &mut Client {
        &mut self.client
    }

    pub(crate) fn execute(&mut self, ops: &[Op]) -> Result<Failures, Error> {
        if ops.is_empty() {
            return Ok(Failures::new());
        }
        let requests: Vec<Request> = ops.iter().map(request).collect();
        let mut failures = Failures::new();
        for refusal in self.send(&requests)? {
            // Keep the first error: if a service is refused, its real servers fail as a result.
            failures.entry(ops[refusal.index].key()).or_insert_with(|| refusal.to_string());
        }
        Ok(failures)
    }

    /// While a service or real server is removed or rebuilt, its connections must not expire.
    fn send(&mut self, requests: &[Request]) -> Result<Vec<Refusal>, Error> {
        let is_weight = |request: &Request| matches!(request, Request::SetDestination(..));
        if requests.iter().all(is_weight) {
            return self.client.apply(requests);
        }
        expiry::suspended(|| self.client.apply(requests))
    }

    /// Sets the timeouts. A refusal is logged and does not block the services.
    fn try_timeouts(&mut self, wanted: Option<LvsTimeouts>) {
        let why = self.set_timeouts(wanted).err().map(|error| error.to_string());
        if let Some(why) = why.as_ref().filter(|why| self.timeouts_error.as_ref() != Some(*why)) {
            tracing::error!("cannot set lvs_timeouts: {why}");
        }
        self.timeouts_error = why;
    }

    fn set_timeouts(&mut self, wanted: Option<LvsTimeouts>) -> Result<(), Error> {
        let Some(LvsTimeouts { tcp, tcpfin, udp }) = wanted else { return Ok(()) };
        // To the kernel, 0 means "leave unchanged".
        let [tcp, tcp_fin, udp] =
            [tcp, tcpfin, udp].map(|seconds| seconds.filter(|seconds| *seconds != 0));
        let wanted = Timeouts { tcp, tcp_fin, udp };
        let is = self.client.timeouts()?;
        let differs = |wanted: Option<u32>, is| wanted.is_some() && wanted != is;
        if differs(tcp, is.tcp) || differs(tcp_fin, is.tcp_fin) || differs(udp, is.udp) {
            self.request(Request::SetTimeouts(wanted))?;
        }
        Ok(())
    }

    fn request(&mut self, request: Request) -> Result<(), Error> {
        match self.client.apply(&[request])?.pop() {
            None => Ok(()),
            Some(refusal) => Err(Error::Refused(std::io::Error::other(refusal.to_string()))),
        }
    }
}

/// Whether a delete failed because the service, or its whole address family, does not exist.
fn is_absence(refusal: &Refusal) -> bool {
    [libc::ESRCH, libc::EAFNOSUPPORT].into_iter().any(|errno| refusal.errno() == Some(errno))
}

fn request(op: &Op) -> Request {
    match op {
        Op::Service(Put::New, key, settings) => Request::AddService(service(*key, settings)),
        Op::Service(Put::Changed, key, settings) => Request::SetService(service(*key, settings)),
        Op::Server(Put::New, key, server) => Request::AddDestination(id(*key), destination(server)),
        Op::Server(Put::Changed, key, server) => {
            Request::SetDestination(id(*key), destination(server))
        }
        Op::RemoveServer(key, address) => Request::DeleteDestination(id(*key), *address),
    }
}

/// Converts a service key to the kernel's service ID.
#[must_use]
pub fn id(key: Key) -> ServiceId {
    match key {
        Key::Address { protocol, address, port } => {
            let protocol = match protocol {
                Protocol::Tcp => leasehold_ipvs::Protocol::Tcp,
                Protocol::Udp => leasehold_ipvs::Protocol::Udp,
                Protocol::Sctp => leasehold_ipvs::Protocol::Sctp,
            };
            ServiceId::Address { protocol, address, port }
        }
        Key::Fwmark { mark, family } => {
            let family = match family {
                Family::Inet => leasehold_ipvs::Family::V4,
                Family::Inet6 => leasehold_ipvs::Family::V6,
            };
            ServiceId::Fwmark { mark, family }
        }
    }
}

/// Converts the kernel's service ID to a service key.
#[must_use]
pub fn key(id: ServiceId) -> Key {
    match id {
        ServiceId::Address { protocol: number, address, port } => {
            Key::Address { protocol: protocol(number), address, port }
        }
        ServiceId::Fwmark { mark, family } => {
            let family = match family {
                leasehold_ipvs::Family::V4 => Family::Inet,
                leasehold_ipvs::Family::V6 => Family::Inet6,
            };
            Key::Fwmark { mark, family }
        }
    }
}

pub(crate) fn protocol(protocol: leasehold_ipvs::Protocol) -> Protocol {
    match protocol {
        leasehold_ipvs::Protocol::Tcp => Protocol::Tcp,
        leasehold_ipvs::Protocol::Udp => Protocol::Udp,
        leasehold_ipvs::Protocol::Sctp => Protocol::Sctp,
    }
}

fn service(key: Key, settings: &Settings) -> Service {
    let SchedulerFlags { flag_1, flag_2, flag_3 } = settings.flags;
    Service {
        id: id(key),
        scheduler: settings.scheduler.clone(),
        flags: Flags {
            one_packet: settings.one_packet,
            sched_1: flag_1,
            sched_2: flag_2,
            sched_3: flag_3,
        },
        persistence: settings.persistence.as_ref().map(|persistence| Persistence {
            timeout: persistence.timeout_s,
            prefix: persistence.prefix,
            engine: persistence.engine.clone(),
        }),
    }
}

fn settings(service: &Service) -> Settings {
    let Flags { one_packet, sched_1, sched_2, sched_3 } = service.flags;
    Settings {
        scheduler: service.scheduler.clone(),
        flags: SchedulerFlags { flag_1: sched_1, flag_2: sched_2, flag_3: sched_3 },
        one_packet,
        persistence: service.persistence.as_ref().map(|persistence| Stickiness {
            timeout_s: persistence.timeout,
            prefix: persistence.prefix,
            engine: persistence.engine.clone(),
        }),
    }
}

fn destination(server: &Server) -> Destination {
    let Server { address, forward, weight, upper, lower } = *server;
    Destination { address, forward: kernel_forward(forward), weight, upper, lower }
}

pub(crate) fn kernel_forward(forward: Forward) -> leasehold_ipvs::Forward {
    match forward {
        Forward::Nat => leasehold_ipvs::Forward::Masquerade,
        Forward::Dr => leasehold_ipvs::Forward::Direct,
        Forward::Tun(Tunnel { kind, checksum }) => {
            let kind = match kind {
                TunnelKind::Ipip => Encapsulation::Ipip,
                TunnelKind::Gue { port } => Encapsulation::Gue(port),
                TunnelKind::Gre => Encapsulation::Gre,
            };
            let checksum = match checksum {
                TunnelChecksum::Nocsum => Checksum::None,
                TunnelChecksum::Csum => Checksum::Full,
                TunnelChecksum::Remcsum => Checksum::Remote,
            };
            leasehold_ipvs::Forward::Tunnel(kind, checksum)
        }
    }
}

fn existing_server(status: &DestinationStatus) -> ExistingServer {
    let Destination { address, forward, weight, upper, lower } = status.destination;
    let Stats { connections, in_packets, out_packets, in_bytes, out_bytes, .. } = status.stats;
    let traffic = Traffic { connections, in_packets, out_packets, in_bytes, out_bytes };
    let load = Load { active: status.active, inactive: status.inactive, traffic };
    ExistingServer { address, forward: model_forward(forward), weight, upper, lower, load }
}

/// `None` for a forwarding method that can't be configured.
fn model_forward(forward: leasehold_ipvs::Forward) -> Option<Forward> {
    match forward {
        leasehold_ipvs::Forward::Masquerade => Some(Forward::Nat),
        leasehold_ipvs::Forward::Direct => Some(Forward::Dr),
        leasehold_ipvs::Forward::Tunnel(kind, checksum) => {
            let kind = match kind {
                Encapsulation::Ipip => TunnelKind::Ipip,
                Encapsulation::Gue(port) => TunnelKind::Gue { port },
                Encapsulation::Gre => TunnelKind::Gre,
            };
            let checksum = match checksum {
                Checksum::None => TunnelChecksum::Nocsum,
                Checksum::Full => TunnelChecksum::Csum,
                Checksum::Remote => TunnelChecksum::Remcsum,
            };
            Some(Forward::Tun(Tunnel { kind, checksum }))
        }
        leasehold_ipvs::Forward::Local
        | leasehold_ipvs::Forward::Bypass
        | leasehold_ipvs::Forward::Other { .. } => None,
    }
}
