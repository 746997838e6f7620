//! Requests that change the IPVS table, and their encoding.

use std::fmt;
use std::net::SocketAddr;

use crate::attribute::Writer;
use crate::{Destination, Service, ServiceId, SyncDaemon, SyncState, Timeouts};

/// `IPVS_CMD_*`.
pub(crate) mod command {
    pub(crate) const NEW_SERVICE: u8 = 1;
    pub(crate) const SET_SERVICE: u8 = 2;
    pub(crate) const DEL_SERVICE: u8 = 3;
    pub(crate) const GET_SERVICE: u8 = 4;
    pub(crate) const NEW_DEST: u8 = 5;
    pub(crate) const SET_DEST: u8 = 6;
    pub(crate) const DEL_DEST: u8 = 7;
    pub(crate) const GET_DEST: u8 = 8;
    pub(crate) const NEW_DAEMON: u8 = 9;
    pub(crate) const DEL_DAEMON: u8 = 10;
    pub(crate) const GET_DAEMON: u8 = 11;
    pub(crate) const SET_CONFIG: u8 = 12;
    pub(crate) const GET_CONFIG: u8 = 13;
    pub(crate) const GET_INFO: u8 = 15;
    pub(crate) const FLUSH: u8 = 17;
}

/// `IPVS_CMD_ATTR_*`.
pub(crate) mod attr {
    pub(crate) const SERVICE: u16 = 1;
    pub(crate) const DEST: u16 = 2;
    pub(crate) const DAEMON: u16 = 3;
}

/// One change to the IPVS table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    AddService(Service),
    /// Updates a service's settings. Its ID and its destinations stay.
    SetService(Service),
    /// Deletes a service and its destinations.
    DeleteService(ServiceId),
    AddDestination(ServiceId, Destination),
    SetDestination(ServiceId, Destination),
    DeleteDestination(ServiceId, SocketAddr),
    /// Deletes every service of the network namespace.
    Flush,
    SetTimeouts(Timeouts),
    StartSync(SyncDaemon),
    StopSync(SyncState),
}

impl Request {
    /// Encodes the request as its command number and its attributes.
    pub(crate) fn write(&self) -> (u8, Writer) {
        let mut to = Writer::default();
        let id = |to: &mut Writer, id: &ServiceId| to.nested(attr::SERVICE, |to| id.write(to));
        let command = match self {
            Self::AddService(service) => {
                to.nested(attr::SERVICE, |to| service.write(to));
                command::NEW_SERVICE
            }
            Self::SetService(service) => {
                to.nested(attr::SERVICE, |to| service.write(to));
                command::SET_SERVICE
            }
            Self::DeleteService(service) => {
                id(&mut to, service);
                command::DEL_SERVICE
            }
            Self::AddDestination(service, destination) => {
                id(&mut to, service);
                to.nested(attr::DEST, |to| destination.write(to));
                command::NEW_DEST
            }
            Self::SetDestination(service, destination) => {
                id(&mut to, service);
                to.nested(attr::DEST, |to| destination.write(to));
                command::SET_DEST
            }
            Self::DeleteDestination(service, address) => {
                id(&mut to, service);
                to.nested(attr::DEST, |to| Destination::write_id(*address, to));
                command::DEL_DEST
            }
            Self::Flush => command::FLUSH,
            Self::SetTimeouts(timeouts) => {
                timeouts.write(&mut to);
                command::SET_CONFIG
            }
            Self::StartSync(daemon) => {
                to.nested(attr::DAEMON, |to| daemon.write(to));
                command::NEW_DAEMON
            }
            Self::StopSync(state) => {
                to.nested(attr::DAEMON, |to| state.write(to));
                command::DEL_DAEMON
            }
        };
        (command, to)
    }
}

/// Formats the request as the equivalent `ipvsadm` arguments, without their options.
impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddService(service) => write!(f, "-A {} -s {}", service.id, service.scheduler),
            Self::SetService(service) => write!(f, "-E {} -s {}", service.id, service.scheduler),
            Self::DeleteService(id) => write!(f, "-D {id}"),
            Self::AddDestination(id, destination) => {
                write!(f, "-a {id} -r {}", destination.address)
            }
            Self::SetDestination(id, destination) => {
                write!(f, "-e {id} -r {}", destination.address)
            }
            Self::DeleteDestination(id, address) => write!(f, "-d {id} -r {address}"),
            Self::Flush => f.write_str("-C"),
            Self::SetTimeouts(_) => f.write_str("--set"),
            Self::StartSync(daemon) => {
                write!(f, "--start-daemon {} --mcast-interface {}", daemon.state, daemon.interface)
            }
            Self::StopSync(state) => write!(f, "--stop-daemon {state}"),
        }
    }
}

impl fmt::Display for SyncState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Master => "master",
            Self::Backup => "backup",
        })
    }
}
