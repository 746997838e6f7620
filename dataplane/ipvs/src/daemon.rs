//! Connection sync daemons, and the timeouts of idle connections.

use std::net::IpAddr;

use crate::Error;
use crate::attribute::{self, Attribute, Writer};
use crate::service::{Family, address};

/// `IPVS_DAEMON_ATTR_*`.
mod attr {
    pub(super) const STATE: u16 = 1;
    pub(super) const MCAST_IFN: u16 = 2;
    pub(super) const SYNC_ID: u16 = 3;
    pub(super) const SYNC_MAXLEN: u16 = 4;
    pub(super) const MCAST_GROUP: u16 = 5;
    pub(super) const MCAST_GROUP6: u16 = 6;
    pub(super) const MCAST_PORT: u16 = 7;
    pub(super) const MCAST_TTL: u16 = 8;
}

/// `IPVS_CMD_ATTR_TIMEOUT_*`.
mod timeout {
    pub(super) const TCP: u16 = 4;
    pub(super) const TCP_FIN: u16 = 5;
    pub(super) const UDP: u16 = 6;
}

/// A sync daemon's role. A network namespace may run one daemon of each role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SyncState {
    /// The daemon sends this director's connections to other directors.
    Master,
    /// The daemon receives other directors' connections.
    Backup,
}

/// A kernel thread that syncs connections between directors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncDaemon {
    pub state: SyncState,
    pub interface: String,
    /// 0 to 255. A backup accepts messages with its own ID, or all messages if its ID is 0.
    pub sync_id: u32,
    /// The maximum message size in bytes. `None`: derived from the interface's MTU.
    pub max_length: Option<u16>,
    /// The multicast group. `None`: 224.0.0.81.
    pub group: Option<IpAddr>,
    /// The UDP port. `None`: 8848.
    pub port: Option<u16>,
    /// The multicast TTL. `None`: 1.
    pub ttl: Option<u8>,
}

/// Idle connection timeouts in seconds. `None` leaves a timeout unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timeouts {
    pub tcp: Option<u32>,
    pub tcp_fin: Option<u32>,
    pub udp: Option<u32>,
}

impl SyncState {
    fn number(self) -> u32 {
        match self {
            Self::Master => 1,
            Self::Backup => 2,
        }
    }

    pub(crate) fn write(self, to: &mut Writer) {
        to.u32(attr::STATE, self.number());
    }
}

impl SyncDaemon {
    pub(crate) fn write(&self, to: &mut Writer) {
        self.state.write(to);
        to.string(attr::MCAST_IFN, &self.interface);
        to.u32(attr::SYNC_ID, self.sync_id);
        if let Some(length) = self.max_length {
            to.u16(attr::SYNC_MAXLEN, length);
        }
        match self.group {
            Some(IpAddr::V4(group)) => to.bytes(attr::MCAST_GROUP, &group.octets()),
            Some(IpAddr::V6(group)) => to.bytes(attr::MCAST_GROUP6, &group.octets()),
            None => {}
        }
        if let Some(port) = self.port {
            to.u16(attr::MCAST_PORT, port);
        }
        if let Some(ttl) = self.ttl {
            to.u8(attr::MCAST_TTL, ttl);
        }
    }

    /// Decodes the attributes inside `IPVS_CMD_ATTR_DAEMON`.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, Error> {
        let mut daemon = Self {
            state: SyncState::Backup,
            interface: String::new(),
            sync_id: 0,
            max_length: None,
            group: None,
            port: None,
            ttl: None,
        };
        let mut state = None;
        for attribute in attribute::read(bytes) {
            let attribute = attribute?;
            match attribute.kind {
                attr::STATE => state = Some(attribute.u32()?),
                attr::MCAST_IFN => daemon.interface = attribute.string(),
                attr::SYNC_ID => daemon.sync_id = attribute.u32()?,
                attr::SYNC_MAXLEN => daemon.max_length = Some(attribute.u16()?),
                attr::MCAST_GROUP => daemon.group = Some(address(Family::V4, attribute.value)?),
                attr::MCAST_GROUP6 => daemon.group = Some(address(Family::V6, attribute.value)?),
                attr::MCAST_PORT => daemon.port = Some(attribute.u16()?),
                attr::MCAST_TTL => daemon.ttl = Some(attribute.u8()?),
                _ => {}
            }
        }
        daemon.state = match state {
            Some(1) => SyncState::Master,
            Some(2) => SyncState::Backup,
            Some(_) | None => return Err(Error::Malformed("a sync daemon has an unknown state")),
        };
        Ok(daemon)
    }
}

impl Timeouts {
    pub(crate) fn write(&self, to: &mut Writer) {
        let all =
            [(timeout::TCP, self.tcp), (timeout::TCP_FIN, self.tcp_fin), (timeout::UDP, self.udp)];
        for (kind, seconds) in all {
            if let Some(seconds) = seconds {
                to.u32(kind, seconds);
            }
        }
    }

    pub(crate) fn take(&mut self, attribute: &Attribute<'_>) -> Result<(), Error> {
        match attribute.kind {
            timeout::TCP => self.tcp = Some(attribute.u32()?),
            timeout::TCP_FIN => self.tcp_fin = Some(attribute.u32()?),
            timeout::UDP => self.udp = Some(attribute.u32()?),
            _ => {}
        }
        Ok(())
    }
}
