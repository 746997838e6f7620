//! Relates records to a director's services: which it learns, for how long, and what a takeover
//! does with each.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use leasehold_model::{Family, Forward, GroupId, Protocol};

use super::{Kind, Record, State};
use crate::service::{Ending, Key, Server, Service, SyncPace, Table, Tags};

/// Longer than conntrack keeps an unfinished handshake of ours. It may tell of that end much later.
const OPENING_FOR: Duration = Duration::from_secs(15);
/// A lost connection is remembered, since this holder may fail before its client is told.
const LOST_FOR: Duration = Duration::from_secs(60);
/// IPVS tells of a packet after its refresh period, and may then hold the message back for 3 s.
const SYNCED_WITHIN: Duration = Duration::from_secs(SyncPace::OURS.refresh_s as u64 + 3);

/// With NAT, IPVS shifts the sequence numbers of FTP's control connection. A record lacks the offset.
const FTP: u16 = 21;

/// What this director's kernel balances.
#[derive(Clone, Debug, Default)]
pub struct Scope {
    pub table: Arc<Table>,
    pub vips: Arc<BTreeMap<IpAddr, GroupId>>,
    /// The host's permanent addresses.
    pub own_addresses: BTreeSet<IpAddr>,
    pub backend: Backend,
    /// Something on this host keeps it from learning and writing any record.
    pub is_obstructed: bool,
}

#[derive(Clone, Debug)]
pub enum Backend {
    /// With the tags of the persistent services.
    Nftables(BTreeMap<Key, Tags>),
    Ipvs {
        /// Conntrack has an entry for each connection by NAT.
        tracks_nat: bool,
        timeouts: IpvsTimeouts,
    },
}

/// For how long IPVS keeps an entry without a packet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IpvsTimeouts {
    pub tcp: Duration,
    pub tcp_fin: Duration,
    pub udp: Duration,
}

/// What has told of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Conntrack,
    IpvsSync,
}

/// A record's service, which keeps its connections.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    pub key: Key,
    pub service: &'a Service,
}

/// What a new holder does with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Write,
    /// The connection is lost, and its client is told.
    Tell,
    Forget,
}

impl Default for Backend {
    fn default() -> Self {
        Self::Nftables(BTreeMap::new())
    }
}

impl Scope {
    /// The groups that have a service which keeps its connections.
    #[must_use]
    pub fn groups(&self) -> BTreeSet<GroupId> {
        self.table.values().filter(|it| it.keeps_connections).map(|it| it.group).collect()
    }

    /// Whether the store has all connections of this service. It has none of SCTP.
    #[must_use]
    pub fn learns(&self, key: &Key) -> bool {
        let is_kept = |it: &Service| it.keeps_connections && !key.has_sctp(it.port_set.as_ref());
        !self.is_obstructed && self.table.get(key).is_some_and(is_kept)
    }

    #[must_use]
    pub fn place(&self, record: &Record) -> Option<Place<'_>> {
        let address = record.vip.ip();
        let port = record.vip.port();
        let key = match record.kind {
            Kind::Tcp | Kind::Udp => {
                record.flow(Duration::ZERO).service(&self.table).or_else(|| self.marked(record))?
            }
            Kind::TcpTemplate | Kind::UdpTemplate => {
                Key::Address { protocol: record.kind.protocol(), address, port }
            }
            Kind::MarkTemplate => {
                Key::Fwmark { mark: mark_in(address), family: Family::of(address) }
            }
        };
        let service = self.table.get(&key).filter(|service| service.keeps_connections)?;
        Some(Place { key, service })
    }

    /// A record does not show an operator's firewall mark, so this goes by the real server.
    fn marked(&self, record: &Record) -> Option<Key> {
        let home = self.vips.get(&record.vip.ip());
        let mut marked = self.table.range(Key::Fwmark { mark: 0, family: Family::Inet }..);
        let found = marked.find(|&(&key, service)| {
            service.port_set.is_none()
                && home.is_none_or(|home| *home == service.group)
                && Place { key, service }.server(record).is_some()
        });
        found.map(|(key, _)| *key)
    }

    /// The record as it is stored, with its service. `None` if it is not learnt from this `source`.
    #[must_use]
    pub fn admit(&self, record: Record, source: Source) -> Option<(Record, Place<'_>)> {
        // Conntrack also has what ends on this host, and what DR passes on as it is.
        if self.is_obstructed || (source == Source::Conntrack && record.real == record.vip) {
            return None;
        }
        let place = self.place(&record)?;
        // Only conntrack knows the source after NAT, and it is quicker.
        if source == Source::IpvsSync && self.is_tracked(&record, place) {
            return None;
        }
        let real = record.real.ip();
        let ends_here = real.is_loopback()
            || self.own_addresses.contains(&real)
            || self.vips.contains_key(&real);
        let is_ftp = self.is_ipvs() && record.vip.port() == FTP && place.is_nat(&record);
        let is_portable = record.kind.is_template()
            || !(ends_here || is_ftp || self.is_own(&record))
                && self.has_portable_source(&record, place);
        Some((Record { is_portable, ..record }, place))
    }

    /// Whether a program on this host has opened the connection. Its entry goes on working here after
    /// a move, and would mislead any other director.
    #[must_use]
    pub fn is_own(&self, record: &Record) -> bool {
        !record.kind.is_template() && self.own_addresses.contains(&record.client.ip())
    }

    fn has_portable_source(&self, record: &Record, place: Place<'_>) -> bool {
        !record.has_source_nat() || self.vips.get(&record.source.ip()) == Some(&place.service.group)
    }

    /// The template that nftables has made for this new connection. IPVS tells of its own.
    #[must_use]
    pub fn template(&self, record: &Record, place: Place<'_>) -> Option<Record> {
        if self.is_ipvs() {
            return None;
        }
        let persistence = place.service.settings.persistence.as_ref()?;
        let (kind, vip) = match place.key {
            Key::Address { protocol: Protocol::Udp, address, port } => {
                (Kind::UdpTemplate, (address, port))
            }
            Key::Address { address, port, .. } => (Kind::TcpTemplate, (address, port)),
            Key::Fwmark { mark, family } => {
                (Kind::MarkTemplate, (mark_as_address(mark, family), 0))
            }
        };
        let client = network(record.client.ip(), persistence.prefix);
        Some(Record::new(kind, (client, 0).into(), vip.into(), place.server(record)?.address))
    }

    /// Whether conntrack has this record's connection.
    #[must_use]
    pub fn is_tracked(&self, record: &Record, place: Place<'_>) -> bool {
        !record.kind.is_template()
            && match self.backend {
                Backend::Nftables(_) => true,
                Backend::Ipvs { tracks_nat, .. } => tracks_nat && place.is_nat(record),
            }
    }

    #[must_use]
    pub fn uses_conntrack(&self) -> bool {
        !matches!(self.backend, Backend::Ipvs { tracks_nat: false, .. })
    }

    #[must_use]
    pub fn is_ipvs(&self) -> bool {
        matches!(self.backend, Backend::Ipvs { .. })
    }

    /// For how long the kernel keeps the record's entry without a packet. `None` if it tells of the end.
    #[must_use]
    pub fn timeout(&self, record: &Record, place: Place<'_>) -> Option<Duration> {
        if record.kind.is_template() {
            let persistence = place.service.settings.persistence.as_ref();
            return Some(Duration::from_secs(persistence.map_or(0, |it| it.timeout_s.into())));
        }
        match (record.state, &self.backend) {
            (State::Opening, _) => Some(OPENING_FOR),
            (State::Lost | State::Closed | State::TimeWait, _) => Some(LOST_FOR),
            (_, Backend::Ipvs { timeouts, .. }) if !self.is_tracked(record, place) => {
                Some(timeouts.of(record))
            }
            (State::Established | State::HalfClosed | State::MaybeClosed, _) => None,
        }
    }

    /// Whether the kernel has forgotten a record of which it has not told for this long.
    #[must_use]
    pub fn has_expired(&self, record: &Record, place: Place<'_>, idle: Duration) -> bool {
        let delay = if self.is_ipvs() { SYNCED_WITHIN } else { Duration::ZERO };
        self.timeout(record, place).is_some_and(|timeout| idle > timeout + delay)
    }

    /// Whether the record's entry must be deleted, so that its client gets another real server. IPVS
    /// does that by itself when a server is removed.
    #[must_use]
    pub fn is_stale(&self, record: &Record) -> bool {
        match self.place(record) {
            _ if self.is_ipvs() || record.state == State::Lost || record.kind.is_template() => {
                false
            }
            Some(place) => place.must_end(record),
            None => {
                record.kind == Kind::Udp
                    && record.flow(Duration::ZERO).service(&self.table).is_none()
            }
        }
    }

    #[must_use]
    pub fn fate(&self, record: &Record) -> Fate {
        let Some(place) = self.place(record) else { return Fate::Forget };
        let can_be_written = !self.is_obstructed
            && record.is_portable
            && record.state != State::Lost
            && self.has_portable_source(record, place)
            && (!record.has_source_nat() || self.is_tracked(record, place))
            // Conntrack needs no real server, so a removed one keeps its TCP connections.
            && (place.server(record).is_some() || (!self.is_ipvs() && record.kind == Kind::Tcp));
        match (can_be_written && !place.must_end(record), record.waiting_client()) {
            (true, _) => Fate::Write,
            (false, Some(_)) => Fate::Tell,
            (false, None) => Fate::Forget,
        }
    }
}

impl IpvsTimeouts {
    #[must_use]
    pub fn of(&self, record: &Record) -> Duration {
        match (record.kind, record.state) {
            (Kind::Udp, _) => self.udp,
            (_, State::Established) => self.tcp,
            (_, _) => self.tcp_fin,
        }
    }
}

impl<'a> Place<'a> {
    /// The record's real server. Its port need not match: with persistence or without a port of its
    /// own, a server gets the port that the client has used.
    #[must_use]
    pub fn server(self, record: &Record) -> Option<&'a Server> {
        let keeps_port = |server: &Server| {
            server.address.port() == 0 || !matches!(self.key, Key::Address { port: 1.., .. })
        };
        let of_host =
            || self.service.servers.iter().filter(|it| it.address.ip() == record.real.ip());
        of_host()
            .find(|it| it.address == record.real)
            .or_else(|| of_host().find(|it| keeps_port(it)))
    }

    /// Whether the record's real server is configured, and gets no new connections.
    #[must_use]
    pub fn is_quiescent(self, record: &Record) -> bool {
        self.ending(record).is_some()
    }

    /// Whether the record must leave its real server. A UDP client that keeps its port would stay
    /// with a removed server for ever.
    #[must_use]
    pub fn must_end(self, record: &Record) -> bool {
        match self.ending(record) {
            Some(Ending::Everything) => true,
            Some(Ending::UdpFlows) => record.kind == Kind::Udp,
            Some(Ending::Nothing) => false,
            None => record.kind == Kind::Udp && self.server(record).is_none(),
        }
    }

    fn ending(self, record: &Record) -> Option<Ending> {
        if self.service.quiescent.is_empty() {
            return None;
        }
        Some(self.service.quiescent.get(&self.server(record)?.address)?.ending)
    }

    /// A removed server is taken to have been like the others.
    fn is_nat(self, record: &Record) -> bool {
        let is_nat = |server: &Server| server.forward == Forward::Nat;
        self.server(record).map_or_else(|| self.service.servers.iter().all(is_nat), is_nat)
    }
}

fn mark_in(address: IpAddr) -> u32 {
    match address {
        IpAddr::V4(address) => address.to_bits(),
        IpAddr::V6(address) => (address.to_bits() >> 96) as u32,
    }
}

fn mark_as_address(mark: u32, family: Family) -> IpAddr {
    match family {
        Family::Inet => Ipv4Addr::from_bits(mark).into(),
        Family::Inet6 => Ipv6Addr::from_bits(u128::from(mark) << 96).into(),
    }
}

fn network(address: IpAddr, prefix: u8) -> IpAddr {
    let prefix = prefix.into();
    match address {
        IpAddr::V4(it) => {
            Ipv4Addr::from_bits(it.to_bits() & !u32::MAX.unbounded_shr(prefix)).into()
        }
        IpAddr::V6(it) => {
            Ipv6Addr::from_bits(it.to_bits() & !u128::MAX.unbounded_shr(prefix)).into()
        }
    }
}
